//! A builder for test clusters.

use crate::Cluster;

/// The configuration of a cluster that has not started yet.
#[derive(Debug, Clone)]
pub struct ClusterPlan {
    pub(crate) founders: u16,
    pub(crate) flags: Vec<String>,
    pub(crate) zones: Vec<String>,
    pub(crate) beside_another: bool,
    pub(crate) data_dirs: Vec<(String, std::path::PathBuf)>,
    pub(crate) own_network: bool,
    pub(crate) is_secured: bool,
    pub(crate) access: Vec<(String, String)>,
    pub(crate) is_advertised: bool,
    pub(crate) has_faults: bool,
    pub(crate) variables: Vec<(&'static str, String)>,
}

impl ClusterPlan {
    /// Plans a cluster of `founders` nodes, named `n1`, `n2` and so on.
    pub fn of(founders: u16) -> Self {
        Self {
            founders,
            flags: Vec::new(),
            zones: Vec::new(),
            beside_another: false,
            data_dirs: Vec::new(),
            own_network: false,
            is_secured: false,
            access: Vec::new(),
            is_advertised: false,
            has_faults: false,
            variables: Vec::new(),
        }
    }

    /// Passes `--name value` to every node.
    #[must_use]
    pub fn flag(mut self, name: &str, value: &str) -> Self {
        self.flags.extend([format!("--{name}"), value.to_owned()]);
        self
    }

    /// Sets each node's zone, in node order. If there are more zone entries than founders, the
    /// additional nodes join the cluster and become voters for their zones without delay.
    #[must_use]
    pub fn zones(mut self, zones: &[&str]) -> Self {
        self.zones = zones.iter().map(|zone| (*zone).to_owned()).collect();
        self.flag("learner-ttl", "0s")
    }

    /// Sets a variable in the environment of every node.
    #[must_use]
    pub fn variable(mut self, name: &'static str, value: &str) -> Self {
        self.variables.push((name, value.to_owned()));
        self
    }

    /// Stores the data of `node` in `directory`.
    #[must_use]
    pub fn data_dir(mut self, node: &str, directory: &std::path::Path) -> Self {
        self.data_dirs.push((node.to_owned(), directory.to_owned()));
        self
    }

    /// Starts the cluster without acquiring one of the slots that limit the number of concurrent
    /// clusters. Use this for a test's second cluster: waiting for a slot while holding one could
    /// deadlock.
    #[must_use]
    pub fn beside_another(mut self) -> Self {
        self.beside_another = true;
        self
    }

    /// Runs each node in a separate network namespace (see [`crate::Network`]).
    /// [`crate::Cluster::network`] returns `None` if that is not permitted.
    #[must_use]
    pub fn own_network(mut self) -> Self {
        self.own_network = true;
        self
    }

    /// Starts the nodes with TLS instead of `--insecure`. The harness authenticates as the client
    /// `harness`.
    #[must_use]
    pub fn secured(mut self) -> Self {
        self.is_secured = true;
        self
    }

    /// Sets the access rules of a [`Self::secured`] cluster, and files to write next to them. The
    /// default rules permit everything.
    #[must_use]
    pub fn access(mut self, rules: &str, beside: &[(&str, &str)]) -> Self {
        self.access = vec![("access.toml".to_owned(), rules.to_owned())];
        self.access.extend(beside.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())));
        self
    }

    /// Makes nodes advertise their device addresses. Otherwise devices use only their configured
    /// servers.
    #[must_use]
    pub fn advertised(mut self) -> Self {
        self.is_advertised = true;
        self
    }

    /// Uses nodes built with fault injection. See [`crate::Node::switch`].
    #[must_use]
    pub fn with_faults(mut self) -> Self {
        self.has_faults = true;
        self
    }

    /// Allocates directories and ports without starting any node.
    pub async fn prepare(self) -> anyhow::Result<Cluster> {
        Cluster::prepare(self).await
    }

    /// Starts all nodes and waits until they are ready.
    pub async fn start(self) -> anyhow::Result<Cluster> {
        let cluster = self.prepare().await?;
        cluster.nodes.iter().try_for_each(|node| node.start())?;
        cluster.settled(crate::FORM_TIMEOUT).await?;
        Ok(cluster)
    }
}
