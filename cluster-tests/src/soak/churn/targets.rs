//! The nodes of a soak test, with their clients and proxies.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use anyhow::Context;
use futures::{StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use rand::{Rng, rngs::StdRng};
use rollcall_agent::Access;
use rollcall_proto::client::Client;

use super::{
    devices, records,
    streams::{self, StreamAgent},
    tally::Tally,
};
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
    /// The MQTT listener of each running node, by name. Its port changes with each start.
    pub(super) mqtt_addresses: Mutex<BTreeMap<String, SocketAddr>>,
    pub(super) stream_agent: StreamAgent,
    slowdown: u32,
    pub(in crate::soak) tally: Tally,
}

impl Targets {
    /// Starts a proxy for each node of a secured cluster.
    pub(in crate::soak) async fn of(cluster: &Cluster, slowdown: u32) -> anyhow::Result<Self> {
        let mut proxies = Vec::new();
        let mut mqtt_addresses = BTreeMap::new();
        for node in &cluster.nodes {
            mqtt_addresses.insert(node.name.clone(), node.mqtt_socket().await?);
            proxies.push(Proxy::to(node.device_socket())?);
        }
        let access = cluster.certificates()?.access(Some("harness"))?;
        Ok(Self {
            nodes: cluster.nodes.clone(),
            access,
            proxies,
            mqtt_addresses: Mutex::new(mqtt_addresses),
            stream_agent: StreamAgent::of(cluster).await?,
            slowdown,
            tally: Tally::default(),
        })
    }

    /// Sleeps for `interval` times [`Soak::slowdown`](crate::soak::Soak::slowdown).
    pub(super) async fn pause(&self, interval: Duration) {
        tokio::time::sleep(interval * self.slowdown).await;
    }

    /// Returns the node that is never restarted.
    pub(in crate::soak) fn survivor(&self) -> &Arc<Node> {
        &self.nodes[0]
    }

    /// Returns a node, chosen round-robin by `number`.
    pub(super) fn node(&self, number: u64) -> &Node {
        &self.nodes[number as usize % self.nodes.len()]
    }

    /// Returns an API client for [`Self::node`].
    pub(super) fn api(&self, number: u64) -> anyhow::Result<Api> {
        self.node(number).api()
    }

    /// Returns the address of the MQTT listener of [`Self::node`].
    pub(super) fn mqtt_address(&self, number: u64) -> anyhow::Result<SocketAddr> {
        self.mqtt_addresses.lock().get(&self.node(number).name).copied().context("the node is restarting")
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
        // Do not wait out the resume window of the killed agent.
        devices::disconnect(self, streams::DEVICE, 0).await;
        let api = self.survivor().api()?;
        wait_until("all records are deleted", TIMEOUT, async || records::delete_all(&api).await).await
    }
}
