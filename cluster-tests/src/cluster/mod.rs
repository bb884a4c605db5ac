//! Test clusters of real node processes.
//!
//! A [`ClusterPlan`] configures a [`Cluster`], which allocates ports, directories and optionally
//! certificates and network namespaces. A passing test ends with [`Cluster::finish`]. Otherwise the
//! nodes' logs, data and metrics are kept for debugging.

pub mod binaries;
pub(crate) mod certificates;
pub(crate) mod node;
mod node_disk;
pub(crate) mod plan;
pub(crate) mod release;
pub mod runbook;
pub mod secured_cluster;
pub(crate) mod shared;
pub(crate) mod slot;

use std::{collections::BTreeSet, net::Ipv4Addr, sync::Arc, thread, time::Duration};

use anyhow::{Context, ensure};
use rollcall_agent::Access;
use rollcall_proto::api::{NodeRole, NodeState};
use rollcall_registry::faults::Failpoint;
use tokio::time::timeout;

use self::{
    binaries::{binaries, binaries_with_faults},
    node::NodePlan,
    slot::ClusterSlot,
};
use crate::{
    Addresses, Binaries, Certificates, ClusterPlan, Network, Node, Scratch, faults::switches::FaultFile,
    host::ports::PortBlock, limits, retry, wait::wait_until,
};

/// Sets the nodes' `--log-level`, as in `CLUSTER_TESTS_LOG=info,rollcall_registry=debug cargo test
/// …`.
const LOG_VARIABLE: &str = "CLUSTER_TESTS_LOG";

/// The default access rules of a secured cluster, which permit everything.
pub(crate) const ANYBODY_ANYTHING: &str = r#"
[[roles]]
name = "anybody"
members = ["anyone"]
allow = [{ may = ["invoke", "read", "watch", "administer", "attach"], namespaces = ["*"], groups = ["*"], actions = ["*"], devices = ["*"] }]
"#;

/// A cluster of local node processes. Dropping it kills the nodes, and keeps their logs and data
/// unless [`Cluster::finish`] was called.
#[derive(Debug)]
pub struct Cluster {
    /// The nodes, in creation order.
    pub nodes: Vec<Arc<Node>>,
    scratch: Scratch,
    ports: PortBlock,
    plan: ClusterPlan,
    binaries: Binaries,
    network: Option<Network>,
    certificates: Option<Certificates>,
    /// The number of `move_node` calls so far. Each one allocates new ports.
    moves: u16,
    _slot: Option<ClusterSlot>,
}

impl Cluster {
    /// Starts a cluster with default settings and waits until it is ready.
    pub async fn start(founders: u16) -> anyhow::Result<Self> {
        ClusterPlan::of(founders).start().await
    }

    pub(crate) async fn prepare(plan: ClusterPlan) -> anyhow::Result<Self> {
        let binaries =
            if plan.has_faults { binaries_with_faults().await? } else { binaries().await? }.clone();
        let cluster_slot = if plan.beside_another { None } else { Some(ClusterSlot::acquire().await?) };
        if cluster_slot.is_some() {
            retry::forget_stalls();
        }
        let scratch = Scratch::new("cluster")?;
        let certificates = match plan.is_secured {
            true => Some(Certificates::at(&scratch.directory("certificates")?)),
            false => None,
        };
        let mut cluster = Self {
            nodes: Vec::new(),
            scratch,
            certificates,
            ports: PortBlock::claim()?,
            network: if plan.own_network { Network::open()? } else { None },
            plan,
            binaries,
            moves: 0,
            _slot: cluster_slot,
        };
        if let Some(certificates) = &cluster.certificates {
            let names: Vec<String> = (1..=9)
                .map(|number| match &cluster.network {
                    Some(network) => format!("n{number}={}", network.address_of(number - 1)),
                    None => format!("n{number}"),
                })
                .collect();
            let names: Vec<&str> = names.iter().map(String::as_str).collect();
            certificates.renew(&names, &["harness"], 30).await?;
            cluster.write_rules()?;
        }
        for _ in 0..cluster.plan.zones.len().max(cluster.plan.founders.into()) {
            cluster.add_node()?;
        }
        Ok(cluster)
    }

    /// Adds a node without starting it. The first `ClusterPlan::founders` nodes bootstrap the
    /// cluster, and any further nodes join it.
    pub fn add_node(&mut self) -> anyhow::Result<Arc<Node>> {
        let number = u16::try_from(self.nodes.len())?;
        let name = format!("n{}", number + 1);
        let mut addresses = Addresses::of_node(&self.ports, number)?;
        let host = self.network.as_mut().map(Network::add_host).transpose()?;
        if let Some(host) = &host {
            addresses.host = host.address;
        }
        let mut flags = self.flags(number, &name)?;
        if self.plan.is_advertised {
            let Addresses { host, device, .. } = addresses;
            flags.extend(["--advertise-device-addr".to_owned(), format!("{host}:{device}")]);
        }
        let node = Node::new(
            NodePlan {
                name: &name,
                addresses,
                data_dir: self.data_dir(&name)?,
                flags,
                access: self.access()?,
                operator: self.certificates.as_ref().map(Certificates::operator_flags).unwrap_or_default(),
                logs: self.scratch.directory("logs")?,
                namespace: host.map(|host| host.namespace),
                bypass_address: self.network.as_ref().map(Network::bypass_address),
                faults: self.faults(&name)?,
                variables: self.plan.variables.clone(),
            },
            &self.binaries,
        );
        let node = Arc::new(node);
        self.nodes.push(node.clone());
        Ok(node)
    }

    /// Assigns new ports to a stopped node without starting it. The node keeps its identity: its
    /// name and data directory.
    pub fn move_node(&mut self, name: &str) -> anyhow::Result<Arc<Node>> {
        let at = self
            .nodes
            .iter()
            .position(|node| node.name == name)
            .with_context(|| format!("unknown node {name:?}"))?;
        ensure!(!self.nodes[at].is_running(), "{name} is still running");
        self.moves += 1;
        let port_index = u16::try_from(self.nodes.len())? + self.moves;
        let host = self.nodes[at].addresses.host;
        let addresses = Addresses { host, ..Addresses::of_node(&self.ports, port_index)? };
        let moved = Arc::new(self.nodes[at].moved_to(addresses));
        self.nodes[at] = moved.clone();
        Ok(moved)
    }

    fn data_dir(&self, name: &str) -> anyhow::Result<std::path::PathBuf> {
        let planned = self.plan.data_dirs.iter().find(|(node, _)| node == name);
        match planned {
            Some((_, directory)) => Ok(directory.clone()),
            None => self.scratch.directory("data").map(|directory| directory.join(name)),
        }
    }

    fn write_rules(&self) -> anyhow::Result<()> {
        let write = |name: &str, text: &str| std::fs::write(self.scratch.path().join(name), text);
        if self.plan.access.is_empty() {
            write("access.toml", ANYBODY_ANYTHING)?;
        }
        Ok(self.plan.access.iter().try_for_each(|(name, text)| write(name, text))?)
    }

    fn faults(&self, name: &str) -> anyhow::Result<Option<FaultFile>> {
        let file = || anyhow::Ok(FaultFile::new(self.scratch.directory("faults")?.join(name)));
        self.plan.has_faults.then(file).transpose()
    }

    /// Returns the harness's credentials, or `None` if the cluster does not use TLS.
    fn access(&self) -> anyhow::Result<Option<Access>> {
        self.certificates.as_ref().map(|certificates| certificates.access(Some("harness"))).transpose()
    }

    /// Returns the certificates. Fails if the cluster is not secured.
    pub fn certificates(&self) -> anyhow::Result<&Certificates> {
        self.certificates.as_ref().context("the cluster is not secured")
    }

    fn flags(&self, number: u16, name: &str) -> anyhow::Result<Vec<String>> {
        let mut flags = match &self.certificates {
            Some(certificates) => {
                let rules = self.scratch.path().join("access.toml").display().to_string();
                [certificates.flags(name), vec!["--access".to_owned(), rules]].concat()
            }
            None => vec!["--insecure".to_owned()],
        };
        flags.extend(["--join".to_owned(), self.founders()?]);
        if number < self.plan.founders {
            flags.extend(["--bootstrap-expect".to_owned(), self.plan.founders.to_string()]);
        }
        if let Some(zone) = self.plan.zones.get(usize::from(number)) {
            flags.extend(["--zone".to_owned(), zone.clone()]);
        }
        if let Ok(level) = std::env::var(LOG_VARIABLE) {
            flags.extend(["--log-level".to_owned(), level]);
        }
        flags.extend(self.plan.flags.iter().cloned());
        Ok(flags)
    }

    /// Returns the founders' peer addresses in the format of `--join`.
    pub fn founders(&self) -> anyhow::Result<String> {
        let addresses = (0..self.plan.founders).map(|number| Addresses::of_node(&self.ports, number));
        let host = |number| match &self.network {
            Some(network) => network.address_of(number),
            None => Ipv4Addr::LOCALHOST,
        };
        let peers: Vec<_> = addresses
            .zip(0..)
            .map(|(one, number)| one.map(|one| format!("{}:{}", host(number), one.peer)))
            .collect::<Result<_, _>>()?;
        Ok(peers.join(","))
    }

    /// Enables exactly the failpoints in `on`, on all nodes.
    pub async fn switch(&self, on: &[Failpoint]) -> anyhow::Result<()> {
        for node in &self.nodes {
            node.switch(on).await?;
        }
        Ok(())
    }

    pub fn node(&self, name: &str) -> anyhow::Result<Arc<Node>> {
        let found = self.nodes.iter().find(|node| node.name == name);
        found.cloned().with_context(|| format!("unknown node {name:?}"))
    }

    /// Returns the nodes that are running and not paused.
    pub fn running(&self) -> Vec<Arc<Node>> {
        self.nodes.iter().filter(|node| node.is_running()).cloned().collect()
    }

    /// Returns the device URLs of all nodes.
    pub fn device_urls(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.device_url()).collect()
    }

    /// Returns the cluster's virtual network, or `None` if the plan requests none or network
    /// namespaces are unavailable.
    pub fn network(&self) -> Option<&Network> {
        self.network.as_ref()
    }

    pub fn scratch(&self) -> &Scratch {
        &self.scratch
    }

    /// Waits until the running nodes agree on a running leader, and returns it.
    pub async fn leader(&self, max_wait: Duration) -> anyhow::Result<Arc<Node>> {
        let name =
            wait_until("the nodes agree on a leader", max_wait, async || self.agreed_leader().await).await?;
        self.node(&name)
    }

    /// Returns the leader and two running followers, in that order.
    pub async fn leader_and_two_others(&self) -> anyhow::Result<(Arc<Node>, Arc<Node>, Arc<Node>)> {
        let leader = self.leader(crate::HEAL_TIMEOUT).await?;
        let mut others = self.running().into_iter().filter(|node| node.name != leader.name);
        let (one, two) = (others.next(), others.next());
        Ok((leader, one.context("no follower is running")?, two.context("only one follower is running")?))
    }

    async fn agreed_leader(&self) -> anyhow::Result<String> {
        let mut seen = BTreeSet::new();
        for node in self.running() {
            let cluster = node.api()?.cluster().await?;
            ensure!(cluster.has_quorum, "{} reports no quorum: {cluster:?}", node.name);
            seen.insert(cluster.leader);
        }
        ensure!(seen.len() == 1, "nodes do not agree on one leader: {seen:?}");
        let leader = seen.pop_first().unwrap_or_default();
        ensure!(self.node(&leader)?.is_running(), "leader {leader} is not running");
        Ok(leader)
    }

    /// Waits until all running nodes are ready, agree on a leader and report exactly the running
    /// nodes as up.
    pub async fn settled(&self, max_wait: Duration) -> anyhow::Result<()> {
        wait_until("the cluster has settled", max_wait, async || {
            self.agreed_leader().await?;
            for node in self.running() {
                let (status, body) = node.get("/readyz").await?;
                ensure!(status == 200, "{} is not ready: {status} {body}", node.name);
                self.seen_up_from(&node).await?;
            }
            Ok(())
        })
        .await
        .map_err(|timed_out| match self.check_health() {
            Ok(()) => timed_out,
            Err(unhealthy) => unhealthy.context(timed_out),
        })
    }

    async fn seen_up_from(&self, node: &Node) -> anyhow::Result<()> {
        let nodes = node.api()?.nodes().await?;
        let up = nodes.iter().filter(|node| node.state() == NodeState::Up).map(|node| node.name.clone());
        let up: BTreeSet<_> = up.collect();
        let running: BTreeSet<_> = self.running().iter().map(|node| node.name.clone()).collect();
        ensure!(up == running, "{} reports {up:?} as up, but {running:?} are running", node.name);
        let leaders = nodes.iter().filter(|node| node.role() == NodeRole::Leader).count();
        ensure!(leaders == 1, "{} reports {leaders} leaders", node.name);
        // The leader raises the feature level shortly after the last node comes up.
        let allowed = nodes.iter().map(|node| node.feature_level).min().unwrap_or_default();
        let level = node.api()?.cluster().await?.feature_level;
        ensure!(
            level >= allowed,
            "{} reports feature level {level}, but all nodes support {allowed}",
            node.name
        );
        Ok(())
    }

    /// Waits until all running nodes reach the highest applied index observed at the start of the
    /// call.
    pub async fn caught_up(&self, max_wait: Duration) -> anyhow::Result<()> {
        let mut furthest = 0;
        for node in self.running() {
            let seen =
                wait_until("the node responds to GetCluster", max_wait, async || node.api()?.cluster().await)
                    .await?;
            furthest = furthest.max(seen.applied_index);
        }
        wait_until("all nodes have caught up", max_wait, async || {
            for node in self.running() {
                let applied = node.api()?.cluster().await?.applied_index;
                ensure!(applied >= furthest, "{} has applied {applied} of {furthest}", node.name);
            }
            Ok(())
        })
        .await
    }

    /// Fails if a node exited unexpectedly or panicked.
    pub fn check_health(&self) -> anyhow::Result<()> {
        self.nodes.iter().try_for_each(|node| node.check_health())
    }

    /// Ends a passing test: checks the nodes' health, kills them and removes their data.
    pub async fn finish(self) -> anyhow::Result<()> {
        self.check_health()?;
        for node in &self.nodes {
            if node.is_running() {
                node.kill9()?;
            }
        }
        self.scratch.discard()
    }

    /// Saves the metrics of each running node, or the error from scraping them.
    async fn keep_metrics(&self) {
        for node in self.running() {
            let page = match timeout(limits::REQUEST_TIMEOUT, node.metrics()).await {
                Ok(Ok(page)) => page,
                Ok(Err(error)) => format!("{error:#}\n"),
                Err(_) => "the metrics scrape timed out\n".to_owned(),
            };
            let file = self.scratch.path().join(format!("metrics-{}.txt", node.name));
            if let Err(error) = std::fs::write(&file, page) {
                eprintln!("cannot write {}: {error}", file.display());
            }
        }
    }

    /// Removes the data at process exit, unless a test fails. For shared clusters, which no
    /// test finishes.
    pub(crate) fn discard_at_exit(&self) {
        self.scratch.discard_at_exit();
    }
}

impl Drop for Cluster {
    /// If the test failed, saves the nodes' metrics next to their logs.
    fn drop(&mut self) {
        if self.scratch.is_discarded() {
            return;
        }
        if let Err(crash) = self.check_health() {
            retry::record_crash(&crash);
        }
        // Use a separate thread, because `block_on` panics on a runtime thread.
        thread::scope(|scope| {
            scope.spawn(|| {
                let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
                runtime.map(|runtime| runtime.block_on(self.keep_metrics()))
            });
        });
    }
}
