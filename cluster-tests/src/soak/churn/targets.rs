//! The nodes of a soak, and the ways to reach them.

use std::sync::Arc;

use futures::{StreamExt, TryStreamExt, stream};
use rand::{Rng, rngs::StdRng};
use rollcall_agent::Access;
use rollcall_proto::client::Client;

use super::{records, tally::Tally};
use crate::{Api, Cluster, Node, Proxy, soak::TIMEOUT, wait_until};

/// The group of all devices that return.
pub(super) const GROUP: &str = "soak";
/// Changes that are under way at the same time while a history is filled.
const FILLING: usize = 64;

/// The nodes, the credentials for them, and the count of events.
pub(in crate::soak) struct Targets {
    pub(super) nodes: Vec<Arc<Node>>,
    pub(super) access: Access,
    /// One before each node's device listener, whose connections are reset now and then.
    pub(super) proxies: Vec<Proxy>,
    pub(in crate::soak) tally: Tally,
}

impl Targets {
    /// The nodes of a secured cluster.
    pub(in crate::soak) async fn of(cluster: &Cluster) -> anyhow::Result<Self> {
        let mut proxies = Vec::new();
        for node in &cluster.nodes {
            proxies.push(Proxy::to(node.device_socket())?);
        }
        let access = cluster.certificates()?.access(Some("harness"))?;
        Ok(Self { nodes: cluster.nodes.clone(), access, proxies, tally: Tally::default() })
    }

    /// The node that is never killed or stopped.
    pub(in crate::soak) fn survivor(&self) -> &Arc<Node> {
        &self.nodes[0]
    }

    /// The API of one node after the other.
    pub(super) fn api(&self, number: u64) -> anyhow::Result<Api> {
        self.nodes[usize::try_from(number)? % self.nodes.len()].api()
    }

    /// A client that calls through all nodes.
    pub(super) fn client(&self) -> anyhow::Result<Client> {
        let nodes = self.nodes.iter().map(|node| node.api_url());
        Ok(Client::builder(nodes).access(self.access.clone()).build()?)
    }

    /// The device URLs of all nodes, beginning at a random one.
    pub(super) fn servers(&self, rng: &mut StdRng) -> Vec<String> {
        let mut servers: Vec<_> = self.nodes.iter().map(|node| node.device_url()).collect();
        let first = rng.random_range(0..servers.len());
        servers.rotate_left(first);
        servers
    }

    /// The same through the proxies.
    pub(super) fn proxied_servers(&self, rng: &mut StdRng) -> Vec<String> {
        let mut servers: Vec<_> =
            self.proxies.iter().map(|proxy| proxy.url().replacen("http:", "https:", 1)).collect();
        let first = rng.random_range(0..servers.len());
        servers.rotate_left(first);
        servers
    }

    /// Makes and deletes records until every node has seen so many changes: it keeps the last ones for watchers, and would
    /// be an hour about filling that by itself.
    pub(in crate::soak) async fn fill_histories(&self, changes: usize) -> anyhow::Result<()> {
        let registry = self.survivor().api()?.registry;
        let record = |number: usize| {
            let registry = registry.clone();
            async move {
                // A node that is busy refuses one now and then.
                wait_until("a record is made and deleted", TIMEOUT, async || {
                    records::make_and_delete(registry.clone(), number as u64).await
                })
                .await
            }
        };
        // Each record is two changes.
        stream::iter(0..changes / 2).map(record).buffer_unordered(FILLING).try_collect::<()>().await
    }

    /// Deletes the records that administrators have left: they would stay for ever.
    pub(in crate::soak) async fn tidy_up(&self) -> anyhow::Result<()> {
        let api = self.survivor().api()?;
        wait_until("no record is left", TIMEOUT, async || records::delete_all(&api).await).await
    }
}
