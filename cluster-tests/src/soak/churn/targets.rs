//! The nodes of a soak test, with their clients and proxies.

use std::sync::Arc;

use futures::{StreamExt, TryStreamExt, stream};
use rand::{Rng, rngs::StdRng};
use rollcall_agent::Access;
use rollcall_proto::client::Client;

use super::{records, tally::Tally};
use crate::{Api, Cluster, Node, Proxy, soak::TIMEOUT, wait_until};

/// The group of all long-lived devices.
pub(super) const GROUP: &str = "soak";
/// The concurrency of `fill_histories`.
const FILL_CONCURRENCY: usize = 64;

/// The nodes, their credentials and the event counters.
pub(in crate::soak) struct Targets {
    pub(super) nodes: Vec<Arc<Node>>,
    pub(super) access: Access,
    /// One proxy in front of each node's device listener, for resetting connections.
    pub(super) proxies: Vec<Proxy>,
    pub(in crate::soak) tally: Tally,
}

impl Targets {
    /// Starts a proxy for each node of a secured cluster.
    pub(in crate::soak) async fn of(cluster: &Cluster) -> anyhow::Result<Self> {
        let mut proxies = Vec::new();
        for node in &cluster.nodes {
            proxies.push(Proxy::to(node.device_socket())?);
        }
        let access = cluster.certificates()?.access(Some("harness"))?;
        Ok(Self { nodes: cluster.nodes.clone(), access, proxies, tally: Tally::default() })
    }

    /// Returns the node that is never restarted.
    pub(in crate::soak) fn survivor(&self) -> &Arc<Node> {
        &self.nodes[0]
    }

    /// Returns an API client for a node, chosen round-robin by `number`.
    pub(super) fn api(&self, number: u64) -> anyhow::Result<Api> {
        self.nodes[usize::try_from(number)? % self.nodes.len()].api()
    }

    /// Returns a client configured with all nodes.
    pub(super) fn client(&self) -> anyhow::Result<Client> {
        let nodes = self.nodes.iter().map(|node| node.api_url());
        Ok(Client::builder(nodes).access(self.access.clone()).build()?)
    }

    /// Returns the device URLs of all nodes, starting at a random one.
    pub(super) fn servers(&self, rng: &mut StdRng) -> Vec<String> {
        let mut servers: Vec<_> = self.nodes.iter().map(|node| node.device_url()).collect();
        let first = rng.random_range(0..servers.len());
        servers.rotate_left(first);
        servers
    }

    /// Like `servers`, but returns the proxies' URLs.
    pub(super) fn proxied_servers(&self, rng: &mut StdRng) -> Vec<String> {
        let mut servers: Vec<_> =
            self.proxies.iter().map(|proxy| proxy.url().replacen("http:", "https:", 1)).collect();
        let first = rng.random_range(0..servers.len());
        servers.rotate_left(first);
        servers
    }

    /// Creates and deletes records to fill the nodes' watch histories with `changes` changes.
    /// Otherwise these bounded buffers would keep growing for an hour, which would look like a
    /// leak.
    pub(in crate::soak) async fn fill_histories(&self, changes: usize) -> anyhow::Result<()> {
        let registry = self.survivor().api()?.registry;
        let record = |number: usize| {
            let registry = registry.clone();
            async move {
                // A busy node occasionally refuses a request.
                wait_until("a record is created and deleted", TIMEOUT, async || {
                    records::make_and_delete(registry.clone(), number as u64).await
                })
                .await
            }
        };
        // Each record causes two changes.
        stream::iter(0..changes / 2).map(record).buffer_unordered(FILL_CONCURRENCY).try_collect::<()>().await
    }

    /// Deletes the records left by the administrator task, which would never expire.
    pub(in crate::soak) async fn tidy_up(&self) -> anyhow::Result<()> {
        let api = self.survivor().api()?;
        wait_until("all records are deleted", TIMEOUT, async || records::delete_all(&api).await).await
    }
}
