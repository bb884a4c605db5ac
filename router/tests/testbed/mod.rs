//! An in-process cluster for the router's tests.
//!
//! Each node has a real router and a replica of the registry's state machine. A shared in-memory
//! log takes the place of Raft. Links between nodes pass through TCP proxies, so that tests can cut
//! or stall them, and devices are mock agents.

#![allow(dead_code, reason = "each test binary uses a part of it")]

pub(crate) mod agent;
pub(crate) mod pending_call;
pub(crate) mod registrar;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use rollcall_registry::{
    ApplyObserver, Registrar,
    commands::{Command, Expect, FoundCluster, FoundingMember, NodeDown, NodeDownReason, NodeUp, PutDevice},
    model::{
        feature_level::FeatureLevel,
        ids::{
            BootCounter, ClusterId, DeviceKey, Etag, LogIndex, NodeId, RegistrationCounter, StorageId,
            UnixMillis,
        },
        node::Addresses,
        state::State,
    },
    view::Route,
};
use rollcall_router::{Call, Router, RouterConfig};
use rollcall_testkit::proxy::{Proxy, ProxyMode};
use tokio::{net::TcpListener, time::Instant};
use tonic::transport::server::TcpIncoming;

use registrar::{FakeRegistrar, Log, Replica};

pub(crate) struct TestNode {
    pub(crate) id: NodeId,
    pub(crate) router: Router<FakeRegistrar>,
    pub(crate) registrar: Arc<FakeRegistrar>,
    /// The address that peers connect to. It belongs to `proxy`.
    address: SocketAddr,
    proxy: Proxy,
}

/// A set of nodes that share one log.
pub(crate) struct Cluster {
    pub(crate) log: Arc<Log>,
    pub(crate) nodes: Vec<TestNode>,
}

/// Returns the default router configuration for a node called `name`.
pub(crate) fn config(name: &str) -> RouterConfig {
    RouterConfig { node_name: name.to_owned(), ..RouterConfig::default() }
}

impl Cluster {
    /// Starts `count` nodes, with IDs from 1, and waits until all links between them are up.
    pub(crate) async fn start(count: u64) -> Self {
        Self::with(count, |_| {}).await
    }

    /// Like `start`, but applies `change` to each node's configuration.
    pub(crate) async fn with(count: u64, change: impl Fn(&mut RouterConfig)) -> Self {
        Self::routed(count, change, |address| address).await
    }

    /// Like `with`, but peers reach each node through the address that `route` returns for it.
    pub(crate) async fn routed(
        count: u64,
        change: impl Fn(&mut RouterConfig),
        route: impl Fn(SocketAddr) -> SocketAddr,
    ) -> Self {
        let mut listeners = Vec::new();
        let mut proxies = Vec::new();
        for _ in 0..count {
            let listener = TcpListener::bind("127.0.0.1:0").await.expect("failed to bind a loopback port");
            proxies.push(
                Proxy::to(route(listener.local_addr().expect("failed to get the local address")))
                    .expect("failed to start the proxy"),
            );
            listeners.push(listener);
        }
        let addresses: Vec<SocketAddr> = proxies.iter().map(Proxy::address).collect();
        let log = Arc::new(Log::new((1..=count).map(|_| Replica::new(State::new())).collect()));
        log.append(Command::FoundCluster(FoundCluster {
            cluster_id: ClusterId(7),
            members: addresses.iter().zip(1..).map(|(address, id)| member(id, address)).collect(),
            token_key: [3; 32],
            epoch_base: 0,
            registration: Default::default(),
        }));
        let mut nodes = Vec::new();
        for ((listener, proxy), id) in listeners.into_iter().zip(proxies).zip(1..) {
            let registrar = Arc::new(FakeRegistrar::new(NodeId(id), Arc::clone(&log)));
            let mut config = config(&format!("n{id}"));
            change(&mut config);
            let router = Router::new(config, Arc::clone(&registrar));
            log.observe(id as usize - 1, router.observer());
            if count > 1 {
                serve(&router, listener);
            }
            nodes.push(TestNode { id: NodeId(id), router, registrar, address: proxy.address(), proxy });
        }
        let cluster = Self { log, nodes };
        (1..=count).for_each(|id| cluster.up(id, 1));
        cluster.await_links().await;
        cluster
    }

    /// Marks node `id` as up, with the given `registration` counter.
    pub(crate) fn up(&self, id: u64, registration: u64) {
        self.log.append(Command::NodeUp(NodeUp {
            node: NodeId(id),
            storage: StorageId(u128::from(id)),
            boot: BootCounter(1),
            registration: RegistrationCounter(registration),
            addresses: addresses(&self.nodes[id as usize - 1].address),
            version: "test".into(),
            at: UnixMillis(0),
            feature_level: FeatureLevel::NEWEST,
        }));
    }

    /// Marks node `id` as down, as if its lease had expired.
    pub(crate) fn down(&self, id: u64) {
        let incarnation = self.log.incarnation(NodeId(id));
        self.log.append(Command::NodeDown(NodeDown {
            min_log_position: None,
            node: NodeId(id),
            incarnation,
            reason: NodeDownReason::LeaseLapsed,
            at: UnixMillis(0),
        }));
    }

    /// Disables `device`, as an administrator would.
    pub(crate) fn disable(&self, device: &str) {
        self.set_enabled(device, false);
    }

    /// Reverses [`Self::disable`].
    pub(crate) fn enable(&self, device: &str) {
        self.set_enabled(device, true);
    }

    fn set_enabled(&self, device: &str, enabled: bool) {
        self.log.append(Command::PutDevice(PutDevice {
            device: DeviceKey::new("", device),
            expect: Expect::AnyRecord,
            new_etag: Etag(rand::random()),
            groups: None,
            labels: None,
            enabled: Some(enabled),
        }));
    }

    /// Waits until the registry has no session for `device`.
    pub(crate) async fn await_away(&self, device: &str) {
        let view = self.nodes[0].registrar.view();
        wait_until("the session is closed", || matches!(view.route("", device), Route::NotConnected)).await;
    }

    pub(crate) fn router(&self, id: u64) -> &Router<FakeRegistrar> {
        &self.nodes[id as usize - 1].router
    }

    pub(crate) fn registrar(&self, id: u64) -> &FakeRegistrar {
        &self.nodes[id as usize - 1].registrar
    }

    /// Returns the address at which peers connect to node `id`.
    pub(crate) fn address(&self, id: u64) -> SocketAddr {
        self.nodes[id as usize - 1].address
    }

    /// Resets all links to node `id` and rejects new ones.
    pub(crate) fn cut(&self, id: u64) {
        self.nodes[id as usize - 1].proxy.set(ProxyMode::Reset);
    }

    /// Allows links to node `id` again after `cut`.
    pub(crate) fn restore_links(&self, id: u64) {
        self.nodes[id as usize - 1].proxy.set(ProxyMode::Forward);
    }

    /// Stalls or resumes the links to node `id`. A stalled link stays open but carries no data.
    pub(crate) fn stall(&self, id: u64, stalled: bool) {
        self.nodes[id as usize - 1].proxy.set(if stalled { ProxyMode::Stall } else { ProxyMode::Forward });
    }

    async fn await_links(&self) {
        for from in &self.nodes {
            for to in self.nodes.iter().filter(|to| to.id != from.id) {
                let up = || from.router.link(to.id).is_some_and(|link| link.up);
                wait_until("the links are up", up).await;
            }
        }
    }
}

fn serve(router: &Router<FakeRegistrar>, listener: TcpListener) {
    let service = router.link_service();
    tokio::spawn(async move {
        // With a paused clock, any timeout expires while Nagle's algorithm delays a segment.
        let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
        let mut server = tonic::transport::Server::builder().initial_connection_window_size(8 * 1024 * 1024);
        server.add_service(service).serve_with_incoming(incoming).await.expect("link server failed");
    });
}

fn addresses(address: &SocketAddr) -> Addresses {
    Addresses { peer: address.to_string(), ..Addresses::default() }
}

fn member(id: u64, address: &SocketAddr) -> FoundingMember {
    FoundingMember {
        node: NodeId(id),
        name: format!("n{id}").into(),
        storage: StorageId(u128::from(id)),
        addresses: addresses(address),
    }
}

/// Polls until `condition` returns true, panicking after ten seconds.
pub(crate) async fn wait_until(what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(10);
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
}

/// Builds a call to action `echo` of group `g`, with a ten-second timeout.
pub(crate) fn call() -> Call {
    let mut call = Call::new("g", "echo", "r-1");
    call.deadline = call.arrived + Duration::from_secs(10);
    call
}

/// Like `call`, but addressed to `device`.
pub(crate) fn call_to(device: &str) -> Call {
    Call { device_id: Some(device.into()), ..call() }
}

/// Like `call_to`, but with a timeout of `patience`.
pub(crate) fn call_within(device: &str, patience: Duration) -> Call {
    let call = call_to(device);
    Call { deadline: call.arrived + patience, ..call }
}

/// An observer that ignores all events.
pub(crate) struct Deaf;

impl ApplyObserver for Deaf {
    fn applied(&self, _: LogIndex, _: &[rollcall_registry::model::event::Event]) {}
    fn snapshot_installed(&self, _: LogIndex) {}
}
