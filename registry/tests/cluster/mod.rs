//! An in-process cluster. Each registry has its own runtime, so a test can kill or pause a node as
//! if it were a process.

mod slow_proxy;

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering},
        mpsc,
    },
    time::Duration,
};

use rollcall_registry::{
    Cursor, LogBounds, Registrar, Registry, RegistryConfig, StartError, WatchError,
    commands::OpenSession,
    model::{
        ids::{AttachNumber, DeviceKey, Epoch, InstanceId, LogIndex, NodeId},
        node::Addresses,
        profile::Profile,
    },
    storage::StorageError,
    view::Route,
};
use tokio::{net::TcpListener, runtime::Runtime, task::JoinHandle};
use tonic::transport::server::TcpIncoming;

pub(crate) use slow_proxy::SlowProxy;

/// The timeout for conditions that a test waits for.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Clone)]
pub(crate) struct NodeSetup {
    pub(crate) name: String,
    /// The advertised address.
    pub(crate) addr: SocketAddr,
    pub(crate) listen_addr: SocketAddr,
    pub(crate) dir: PathBuf,
    pub(crate) log_bounds: LogBounds,
}

pub(crate) fn setups(root: &Path, names: &[&str]) -> Vec<NodeSetup> {
    // Use a dedicated loopback address, so that no other test takes the ports while they are
    // unbound.
    static NEXT: AtomicU8 = AtomicU8::new(2);
    let [.., high, low] = std::process::id().to_be_bytes();
    let own = Ipv4Addr::new(127, high.max(1), low, NEXT.fetch_add(1, Ordering::Relaxed));
    let reserve = |_: &_| std::net::TcpListener::bind((own, 0)).unwrap();
    let listeners: Vec<_> = names.iter().map(reserve).collect();
    let addrs = listeners.iter().map(|listener| listener.local_addr().unwrap());
    let setup = |(name, addr): (&&str, _)| NodeSetup {
        name: (*name).into(),
        addr,
        listen_addr: addr,
        dir: root.join(name),
        log_bounds: LogBounds::default(),
    };
    names.iter().zip(addrs).map(setup).collect()
}

pub(crate) struct Node {
    pub(crate) registry: Registry,
    joining: JoinHandle<Result<(), StartError>>,
    runtime: Runtime,
}

/// Starts a node without waiting for it to join.
pub(crate) async fn start(setup: &NodeSetup, join: &[NodeSetup], expect: usize) -> Node {
    let mut node = serve(setup, join, expect).await;
    node.join();
    node
}

/// Starts a node that serves its peers but does not join yet.
pub(crate) async fn serve(setup: &NodeSetup, join: &[NodeSetup], expect: usize) -> Node {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let config = config(setup, join, expect);
    let addr = setup.listen_addr;
    let started = runtime.spawn(async move {
        let registry = start_when_free(config).await.unwrap();
        let incoming = TcpIncoming::from(TcpListener::bind(addr).await.unwrap());
        // Accept frames as large as a real node does.
        let server =
            tonic::transport::Server::builder().max_frame_size(256 * 1024).add_routes(registry.peer_routes());
        tokio::spawn(server.serve_with_incoming(incoming));
        registry
    });
    let registry = started.await.unwrap();
    let joining = runtime.spawn(std::future::pending());
    Node { registry, joining, runtime }
}

/// Opens a node's data directory without starting a server.
pub(crate) async fn open_directory(setup: &NodeSetup) -> Result<Registry, StartError> {
    start_when_free(config(setup, std::slice::from_ref(setup), 1)).await
}

fn config(setup: &NodeSetup, join: &[NodeSetup], expect: usize) -> RegistryConfig {
    RegistryConfig {
        name: setup.name.clone(),
        data_dir: setup.dir.clone(),
        join: join.iter().map(|setup| setup.addr.to_string()).collect(),
        bootstrap_expect: expect,
        advertise: Addresses { peer: setup.addr.to_string(), ..Addresses::default() },
        version: "test".to_owned(),
        voters: 3,
        never_votes: false,
        ephemeral: false,
        learner_ttl: std::time::Duration::ZERO,
        log_bounds: setup.log_bounds,
        max_feature_level: rollcall_registry::model::feature_level::FeatureLevel::NEWEST,
        registration: Default::default(),
        connector: Default::default(),
    }
}

/// Starts a registry, retrying until the previous instance in this process has released the data
/// directory.
async fn start_when_free(config: RegistryConfig) -> Result<Registry, StartError> {
    let started = async {
        loop {
            match Registry::start(config.clone()).await {
                Err(StartError::Storage(StorageError::InUse { .. })) => {
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
                started => return started,
            }
        }
    };
    tokio::time::timeout(TIMEOUT, started).await.expect("data directory was not released in time")
}

impl Node {
    pub(crate) fn join(&mut self) {
        let joiner = self.registry.clone();
        self.joining = self.runtime.spawn(async move { joiner.join().await });
    }

    pub(crate) async fn wait_joined(&mut self) {
        let joined = tokio::time::timeout(TIMEOUT, &mut self.joining).await;
        joined.expect("the node did not join in time").unwrap().unwrap();
    }

    /// Waits for the join to fail and returns the error.
    pub(crate) async fn join_error(&mut self) -> String {
        let joined = tokio::time::timeout(TIMEOUT, &mut self.joining).await;
        joined.expect("the node is still trying to join").unwrap().unwrap_err().to_string()
    }

    pub(crate) fn id(&self) -> NodeId {
        self.registry.node()
    }

    pub(crate) async fn wait_applied(&self, index: LogIndex) {
        self.registry.wait_applied(index, TIMEOUT).await.unwrap();
    }

    pub(crate) fn holder(&self, device: &DeviceKey) -> Option<(NodeId, Epoch)> {
        match self.registry.view().route(&device.namespace, &device.device) {
            Route::Held { session, .. } => Some((session.node, session.epoch)),
            _ => None,
        }
    }

    /// Builds a snapshot and purges the log behind it.
    pub(crate) async fn compact(&self) -> LogIndex {
        let compacted = tokio::time::timeout(TIMEOUT, self.registry.compact_log()).await;
        compacted.expect("the log was not compacted in time").unwrap()
    }

    /// Returns whether the changes after `index` are only available from a snapshot.
    pub(crate) fn has_snapshot_beyond(&self, index: LogIndex) -> bool {
        let cluster = self.registry.status().cluster_id.unwrap();
        let begins = Cursor { cluster, index, position: u32::MAX };
        matches!(self.registry.watch(Some(begins)), Err(WatchError::TooOld { .. }))
    }

    pub(crate) fn sees_up(&self, node: NodeId) -> bool {
        self.registry.view().node(node).is_some_and(|view| view.up)
    }

    pub(crate) async fn stop(self) {
        self.registry.shutdown().await;
        self.kill();
    }

    /// Aborts all of the node's tasks, simulating a killed process.
    pub(crate) fn kill(self) {
        self.runtime.shutdown_background();
    }

    /// Pauses the node until the returned sender is dropped.
    pub(crate) fn freeze(&self) -> mpsc::Sender<()> {
        let (thaw, thawed) = mpsc::channel::<()>();
        // Block the runtime's only thread until dropping the sender makes `recv` fail.
        self.runtime.spawn(async move { thawed.recv().unwrap_or_default() });
        thaw
    }
}

/// Starts a cluster and waits until all nodes have joined.
pub(crate) async fn cluster(setups: &[NodeSetup]) -> Vec<Node> {
    let mut nodes = Vec::new();
    // Start in reverse order, because the cluster must form regardless of start order.
    for setup in setups.iter().rev() {
        nodes.insert(0, start(setup, setups, setups.len()).await);
    }
    for node in &mut nodes {
        node.wait_joined().await;
    }
    nodes
}

pub(crate) async fn stop_all(nodes: Vec<Node>) {
    futures::future::join_all(nodes.into_iter().map(Node::stop)).await;
}

pub(crate) async fn remove_leader(nodes: &mut Vec<Node>) -> Node {
    remove(nodes, true).await
}

pub(crate) async fn remove_follower(nodes: &mut Vec<Node>) -> Node {
    remove(nodes, false).await
}

async fn remove(nodes: &mut Vec<Node>, is_leader: bool) -> Node {
    let leader = || nodes.iter().find_map(|node| node.registry.status().leader);
    wait_until("a leader is known", || leader().is_some()).await;
    let leader = leader();
    let at = nodes.iter().position(|node| (Some(node.id()) == leader) == is_leader).unwrap();
    nodes.remove(at)
}

pub(crate) async fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    let held = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    assert!(tokio::time::timeout(TIMEOUT, held).await.is_ok(), "timed out waiting until {what}");
}

/// Returns the total size of the files in a directory.
pub(crate) fn directory_bytes(directory: &Path) -> u64 {
    let entries = std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap());
    let bytes = entries.map(|entry| match entry.metadata() {
        Ok(found) if found.is_dir() => directory_bytes(&entry.path()),
        Ok(found) => found.len(),
        // The file was deleted concurrently.
        Err(_) => 0,
    });
    bytes.sum()
}

pub(crate) fn device(name: &str) -> DeviceKey {
    DeviceKey::new("", name)
}

pub(crate) fn open_session(attach_number: u64) -> OpenSession {
    OpenSession {
        instance: InstanceId(7),
        attach_number: AttachNumber(attach_number),
        profile: Arc::new(Profile::new(["sign"], [("site", "hz1")], ["echo"], 4)),
        remote_addr: "127.0.0.1:1".into(),
        only_if: None,
    }
}

/// Returns a session with a unique profile of about `bytes`.
pub(crate) fn large_session(attach_number: u64, bytes: usize) -> OpenSession {
    let (serial, ballast) = (attach_number.to_string(), "x".repeat(bytes));
    let labels = [("serial", serial.as_str()), ("ballast", ballast.as_str())];
    let profile = Profile::new(["sign"], labels, ["echo"], 4);
    OpenSession { profile: Arc::new(profile), ..open_session(attach_number) }
}
