//! [`Registry`], which ties together the data directory, log, Raft, registration, batcher and read
//! view.

use std::{
    path::PathBuf,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use parking_lot::Mutex;
use rollcall_transport::{Connector, critical_task};
use tokio::{
    runtime::Handle,
    sync::{Notify, OnceCell, Semaphore},
    task::AbortHandle,
};

use crate::{
    backup::recover_if_scheduled,
    clock::BootInstant,
    commands::{ChangeKind, OpenSession, SessionChange},
    fatal::{FatalReason, FatalSender},
    handle::{ApplyObserver, ChangeError, Opened, ReadError, Registrar},
    health::{Health, Impairment, Standing},
    leases::node_lease::NodeLease,
    limits::{CONCURRENT_BACKUPS, VOTERS},
    membership::{
        change::{MembershipChange, MembershipChanged, MembershipError},
        identity_file::IdentityFile,
        level,
    },
    model::{
        feature_level::FeatureLevel,
        ids::{ClusterId, DeviceKey, Epoch, Incarnation, LogIndex, NodeId},
        node::Addresses,
        policy::RegistrationMode,
        profile::Profile,
        session_end::{EndReason, Ending},
    },
    observers::{Cursor, Observers, Watch, WatchError, WatchHistory},
    raft::{self, Log, LogBounds, Machine, MemberId, RaftNode},
    runtime,
    start_error::StartError,
    storage::{DataDir, LogBackend, NodeLog, RemovedData, archive_removed_data},
    view::RegistryView,
};

/// The configuration of a node's registry.
#[derive(Debug, Clone)]
pub struct RegistryConfig {
    /// The node's name, which must stay the same across restarts.
    pub name: String,
    /// Created if it does not exist.
    pub data_dir: PathBuf,
    /// The peer addresses (`host:port`) of the founding nodes, or of any members of the cluster to
    /// join. May be empty if the node founds a cluster alone or is already a member.
    pub join: Vec<String>,
    /// The number of founding nodes, all of which must be listed in `join`. If 0, the node only
    /// joins an existing cluster.
    pub bootstrap_expect: usize,
    /// The addresses to advertise to the cluster.
    pub advertise: Addresses,
    /// The Rollcall version of this node.
    pub version: String,
    /// The initial registration mode if this node founds a cluster. Ignored for an existing
    /// cluster.
    pub registration: RegistrationMode,
    /// The target number of voters, one of [`crate::limits::VOTERS`]. The leader's value applies,
    /// so it should be the same on all nodes.
    pub voters: usize,
    /// Whether this node is excluded from automatic promotion. An operator can still promote it.
    pub never_votes: bool,
    /// Whether the data directory may be lost when the node stops. If set, a joining node
    /// automatically replaces a voter that has the same name and is down. Otherwise an operator
    /// must remove that voter first.
    pub ephemeral: bool,
    /// How long a learner may be down before it is removed; zero disables removal. Also how long a
    /// learner must be up before it may replace a voter to balance zones. The leader's value
    /// applies, so it should be the same on all nodes.
    pub learner_ttl: Duration,
    /// The highest feature level that this node accepts, at most [`FeatureLevel::NEWEST`]. The
    /// cluster's level is not raised above it while this node is a member.
    pub max_feature_level: FeatureLevel,
    pub log_bounds: LogBounds,
    /// Establishes connections to other nodes.
    pub connector: Connector,
}

/// This node's current view of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterStatus {
    /// `None` if this node does not belong to a cluster yet.
    pub cluster_id: Option<ClusterId>,
    /// This node's id, or 0 if it is not a member yet.
    pub node: NodeId,
    /// This node's name.
    pub name: String,
    /// The leader known to this node.
    pub leader: Option<NodeId>,
    /// The Raft term.
    pub term: u64,
    /// The highest index known to this node to be committed.
    pub committed: LogIndex,
    /// The last index applied on this node.
    pub applied: LogIndex,
    /// The last index in this node's log.
    pub last_log: LogIndex,
    pub voters: Vec<NodeId>,
    pub learners: Vec<NodeId>,
    /// Whether the cluster recently had a quorum. On the leader this means that a quorum has
    /// responded; on other nodes, that there is a leader and the lease is valid.
    pub has_quorum: bool,
    /// Whether this node has a valid lease.
    pub lease_held: bool,
    /// The cluster's feature level.
    pub feature_level: FeatureLevel,
    /// The approximate size of this node's log.
    pub log_bytes: u64,
    /// How long the log write in progress has been running, or zero if there is none.
    pub writing_for: Duration,
    /// Whether another voter reports a slow disk.
    pub is_another_disk_slow: bool,
    /// The fault for which this node gives up its lease, if any.
    pub impairment: Option<Impairment>,
}

/// A node's handle to the replicated registry. Cheap to clone.
///
/// Call [`Self::start`], serve [`Self::peer_routes`] on the peer listener, then call
/// [`Self::join`].
#[derive(Clone)]
pub struct Registry {
    pub(crate) inner: Arc<Inner>,
}

pub(crate) struct Inner {
    pub(crate) config: RegistryConfig,
    pub(crate) runtime: Handle,
    pub(crate) directory: Arc<IdentityFile>,
    pub(crate) view: RegistryView,
    pub(crate) observers: Observers,
    pub(crate) history: WatchHistory,
    pub(crate) lease: Arc<NodeLease>,
    pub(crate) health: Health,
    pub(crate) changed: Arc<Notify>,
    pub(crate) fatal: FatalSender,
    pub(crate) log: NodeLog,
    pub(crate) watching: AbortHandle,
    pub(crate) snapshots: raft::Snapshots,
    /// Limits the number of concurrent backups.
    pub(crate) backups: Arc<Semaphore>,
    /// The log and state machine, until Raft starts and takes them.
    pub(crate) parts: Mutex<Option<(Log, Machine)>>,
    pub(crate) raft_node: OnceCell<RaftNode>,
    /// Set by [`Registry::start_draining`], which also works before the node has joined a cluster.
    pub(crate) is_stopping: AtomicBool,
    pub(crate) reported: raft::ReportedMembers,
}

impl Registry {
    /// Opens the data directory: locks it, loads the identity, verifies the log and restores the
    /// newest snapshot. Raft and the other background tasks will run on the current runtime.
    ///
    /// # Errors
    /// See [`StartError`]. The messages are intended for operators.
    pub async fn start(config: RegistryConfig) -> Result<Self, StartError> {
        check(&config)?;
        let opening = config.clone();
        let opened = runtime::spawn_blocking(move || open(&opening)).await;
        let opened = opened.map_err(|panic| StartError::Consensus(panic.to_string()))??;
        let fatal = FatalSender::new();
        let watching = tokio::spawn(critical_task(report_fault(opened.log.backend().clone(), fatal.clone())));
        let history = WatchHistory::new(opened.machine.view());
        opened.observers.add(Arc::new(history.clone()));
        let restored = opened.machine.view().applied_index();
        if restored != LogIndex(0) {
            // Make the snapshot's index the oldest valid watch cursor, and mark it as applied for
            // `wait_applied`.
            opened.observers.snapshot_installed(restored);
        }
        let lease = Arc::<NodeLease>::default();
        let registry = Self {
            inner: Arc::new(Inner {
                config,
                runtime: Handle::current(),
                directory: Arc::new(opened.directory),
                view: opened.machine.view(),
                observers: opened.observers,
                history,
                health: Health::new(opened.log.writes(), Arc::clone(&lease)),
                lease,
                changed: Arc::default(),
                fatal,
                log: opened.log.backend().clone(),
                watching: watching.abort_handle(),
                snapshots: opened.snapshots,
                backups: Arc::new(Semaphore::new(CONCURRENT_BACKUPS)),
                parts: Mutex::new(Some((opened.log, opened.machine))),
                raft_node: OnceCell::new(),
                is_stopping: AtomicBool::new(false),
                reported: raft::ReportedMembers::default(),
            }),
        };
        Ok(registry)
    }

    /// Returns the runtime of the registry's tasks, which should also serve [`Self::peer_routes`].
    pub fn runtime(&self) -> &Handle {
        &self.inner.runtime
    }

    /// Returns the gRPC services to serve on the peer listener.
    pub fn peer_routes(&self) -> tonic::service::Routes {
        raft::peer_routes(self)
    }

    /// Founds or joins a cluster, registers this node, and waits until the cluster's feature level
    /// is at least [`FeatureLevel::OLDEST`] and not about to rise. The peer listener must already be
    /// serving.
    ///
    /// # Errors
    /// Transient errors are retried indefinitely, so only permanent ones are returned.
    ///
    /// # Cancel safety
    /// If the future is dropped, the method can be called again.
    pub async fn join(&self) -> Result<(), StartError> {
        raft::join(self).await
    }

    /// Returns a message for the operator if [`Self::join`] is waiting for members that keep the
    /// cluster's feature level too low.
    pub fn level_obstacle(&self) -> Option<String> {
        // Without a lease, the local replica may still be replaying old entries.
        let view = &self.inner.view;
        self.lease_held().then(|| level::obstacle(view.feature_level(), &view.nodes()))?
    }

    /// Adds an observer, which receives the entries applied from now on. Call this before
    /// [`Self::join`].
    pub fn observe(&self, observer: Arc<dyn ApplyObserver>) {
        self.inner.observers.add(observer);
    }

    /// Returns this node's current view of the cluster.
    pub fn status(&self) -> ClusterStatus {
        self.inner.status()
    }

    /// Returns this node's cluster and ID once it has been admitted, even if Raft has not started.
    pub fn member_id(&self) -> Option<MemberId> {
        self.inner.directory.member_id()
    }

    /// Returns how long this node's lease stays valid without renewal, or zero if it has expired.
    pub fn lease_remaining(&self) -> Duration {
        self.inner.lease.remaining(BootInstant::now())
    }

    /// Returns the lowest recent round-trip time to the peer port of `node`, or `None` if that does
    /// not respond.
    pub fn round_trip(&self, node: NodeId) -> Option<Duration> {
        self.inner.health.with_peers(|peers, now| peers.round_trip(node, now))
    }

    /// Returns whether small packets reach `node`, but full-size ones do not.
    pub fn loses_large_packets(&self, node: NodeId) -> bool {
        self.inner.health.with_peers(|peers, now| peers.loses_large_packets(node, now))
    }

    /// Watches device changes after the cursor `after`, or from now on if it is `None`.
    ///
    /// # Errors
    /// See [`WatchError`].
    pub fn watch(&self, after: Option<Cursor>) -> Result<Watch, WatchError> {
        self.inner.history.watch(after)
    }

    /// Obtains a read index from the leader. A read of the local replica is linearizable once
    /// [`Registrar::wait_applied`] has returned for that index.
    ///
    /// # Errors
    /// Returns [`ReadError::NoLeader`] if no leader confirms the index in time.
    pub async fn read_index(&self) -> Result<LogIndex, ReadError> {
        let raft_node = self.inner.raft_node.get().ok_or(ReadError::NoLeader)?;
        raft_node.leader.read_index().await.map_err(|error| {
            tracing::debug!(%error, "failed to obtain a read index");
            ReadError::NoLeader
        })
    }

    /// Closes the device's session if it has the given `epoch`, regardless of which node holds it.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub async fn disconnect(&self, device: DeviceKey, epoch: Epoch) -> Result<LogIndex, ChangeError> {
        self.change(device, ChangeKind::Close(epoch, EndReason::Operator.into()))
            .await
            .map(|opened| opened.index)
    }

    /// Changes the cluster's members, voters or leader. The request is forwarded to the leader if
    /// necessary.
    ///
    /// # Errors
    /// See [`MembershipError`].
    ///
    /// # Cancel safety
    /// Dropping the future may leave the change partially applied. Repeating the change completes
    /// it.
    pub async fn change_membership(
        &self,
        change: &MembershipChange,
    ) -> Result<MembershipChanged, MembershipError> {
        let raft_node = self.inner.raft_node.get().ok_or(MembershipError::NoLeader)?;
        raft_node.leader.change_membership(change).await
    }

    /// Returns whether this node has been removed from its cluster.
    pub fn was_removed(&self) -> bool {
        self.inner.directory.is_removed()
    }

    /// Waits for a fatal error, after which the node must stop.
    pub async fn fatal(&self) -> FatalReason {
        self.inner.fatal.stopped().await
    }

    async fn change(&self, device: DeviceKey, kind: ChangeKind) -> Result<Opened, ChangeError> {
        let raft_node = self.inner.raft_node.get().ok_or(ChangeError::Lapsed)?;
        let change = SessionChange { device, kind };
        raft::check_change_size(&change)
            .map_err(|large| ChangeError::TooLarge { bytes: large.bytes, limit: large.limit })?;
        raft_node.batcher.submit(change).await
    }
}

impl Registrar for Registry {
    async fn open(&self, device: DeviceKey, open: OpenSession) -> Result<Opened, ChangeError> {
        self.change(device, ChangeKind::Open(open)).await
    }

    async fn update(
        &self,
        device: DeviceKey,
        epoch: Epoch,
        profile: Arc<Profile>,
    ) -> Result<LogIndex, ChangeError> {
        self.change(device, ChangeKind::Update(epoch, profile)).await.map(|opened| opened.index)
    }

    fn close(&self, device: DeviceKey, epoch: Epoch, ending: Ending) {
        let Some(raft_node) = self.inner.raft_node.get() else {
            return;
        };
        let change = SessionChange { device, kind: ChangeKind::Close(epoch, ending) };
        if !raft_node.batcher.close(change) {
            tracing::error!(
                "the session close queue is full; the session stays in the registry until this node restarts"
            );
        }
    }

    fn view(&self) -> &RegistryView {
        &self.inner.view
    }

    fn node(&self) -> NodeId {
        self.inner.raft_node.get().map_or(NodeId(0), |raft_node| raft_node.member_id().node)
    }

    fn incarnation(&self) -> Incarnation {
        self.inner.lease.incarnation()
    }

    fn voter_round_trip(&self) -> Duration {
        self.inner.health.with_peers(|peers, now| peers.voter_round_trip(now))
    }

    fn lease_held(&self) -> bool {
        self.inner.lease.held(BootInstant::now())
    }

    fn standing(&self) -> Standing {
        self.inner.health.standing()
    }

    fn relays_to(&self, node: NodeId) -> Vec<NodeId> {
        self.inner.health.with_peers(|peers, now| peers.relays_to(node, now))
    }

    fn record_transfer(&self, bytes: u64) {
        if bytes > 0 {
            self.inner.health.with_peers(|peers, now| peers.record_transfer(bytes, now));
        }
    }

    async fn wait_applied(&self, index: LogIndex, timeout: Duration) -> Result<(), ReadError> {
        self.inner.observers.wait_applied(index, timeout).await
    }
}

struct Parts {
    directory: IdentityFile,
    log: Log,
    machine: Machine,
    snapshots: raft::Snapshots,
    observers: Observers,
}

/// Stops the node when its log fails, because it could otherwise lose acknowledged entries.
async fn report_fault(log: NodeLog, fatal: FatalSender) {
    let fault = log.poisoned().await;
    tracing::error!(%fault, "the Raft log failed");
    fatal.stop(FatalReason::Storage(fault.to_string()));
}

fn open(config: &RegistryConfig) -> Result<Parts, StartError> {
    recover_if_scheduled(&config.data_dir).map_err(|error| StartError::Refused(error.to_string()))?;
    let dir = DataDir::open(&config.data_dir, &config.name)?;
    match archive_removed_data(&dir, &config.name)? {
        None => {}
        Some(RemovedData::Archived(archive)) => {
            tracing::info!(
                archive = %archive.display(),
                "this node was removed from the cluster; its old data is archived and it will ask to join \
                 as a new node through `join`"
            );
        }
        Some(RemovedData::Deleted) => {
            tracing::info!("this node previously left its cluster; it will join as a new node through `join`")
        }
    }
    let observers = Observers::new();
    let snapshots = raft::Snapshots::open(&dir)?;
    let log = Log::new(NodeLog::open(&dir)?);
    let machine = Machine::open(snapshots.clone(), observers.clone()).map_err(StartError::Snapshot)?;
    if let Some(reason) = level::refusal(machine.view().feature_level(), config.max_feature_level) {
        return Err(StartError::Refused(reason));
    }
    let directory = IdentityFile::open(dir, &config.name)?;
    if directory.name() != config.name {
        return Err(StartError::Refused(format!(
            "the data directory {} belongs to node {}, but this node is named {}: \
             correct the name, or use a different data directory",
            config.data_dir.display(),
            directory.name(),
            config.name
        )));
    }
    Ok(Parts { directory, log, machine, snapshots, observers })
}

fn check(config: &RegistryConfig) -> Result<(), StartError> {
    let fail = |text: String| Err(StartError::Config(text));
    if config.name.is_empty() || config.name.len() > 128 {
        return fail(format!("name must be 1 to 128 bytes long, not {}", config.name.len()));
    }
    if !VOTERS.contains(&config.voters) {
        return fail(format!("voters must be one of {VOTERS:?}, not {}", config.voters));
    }
    if config.max_feature_level > FeatureLevel::NEWEST {
        return fail(format!(
            "max_feature_level is {}, but this version only supports levels up to {}",
            config.max_feature_level,
            FeatureLevel::NEWEST
        ));
    }
    if config.never_votes && config.bootstrap_expect > 0 {
        return fail("never_votes cannot be combined with bootstrap_expect: the nodes that found a cluster are its voters".to_owned());
    }
    if config.bootstrap_expect > 1 && config.join.len() != config.bootstrap_expect {
        return fail(format!(
            "bootstrap_expect is {}, but join has {} addresses: it must list exactly the founding nodes, the same on each; \
             set bootstrap_expect = 0 on a node that joins later",
            config.bootstrap_expect,
            config.join.len()
        ));
    }
    Ok(())
}

impl Inner {
    pub(crate) fn status(&self) -> ClusterStatus {
        let known = ClusterStatus {
            cluster_id: self
                .view
                .cluster_id()
                .or(self.directory.member_id().map(|member_id| member_id.cluster)),
            name: self.directory.name().to_owned(),
            applied: self.view.applied_index(),
            lease_held: self.lease.held(BootInstant::now()),
            feature_level: self.view.feature_level(),
            log_bytes: self.log.bytes_between(0, u64::MAX),
            writing_for: self.log.writing_for(),
            is_another_disk_slow: self.health.with_peers(|peers, now| peers.is_another_disk_slow(now)),
            impairment: self.health.impairment(),
            ..ClusterStatus::default()
        };
        match self.raft_node.get() {
            Some(raft_node) => raft::status(raft_node, known),
            None => known,
        }
    }
}
