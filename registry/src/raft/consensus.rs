//! A wrapper around openraft's `Raft` handle, with the operations that the rest of the registry
//! needs.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use openraft::{
    Config, Instant, Raft, ReadPolicy, SnapshotPolicy,
    async_runtime::watch::WatchReceiver,
    errors::{
        ChangeMembershipError, ClientWriteError, ForwardReason, InitializeError, LinearizableReadError,
        RaftError,
    },
};

use super::{
    log::{
        entry_size::{self, TooLarge},
        logged_command::LoggedCommand,
    },
    membership::member_id::MemberId,
    network::client::NetworkFactory,
    state_machine::StateMachine,
    type_config::{Member, TypeConfig},
};
use crate::{
    commands::{Command, NodeDown},
    health::Health,
    leases::lessor::Leadership,
    limits::{
        LEADER_READY_EVERY, RAFT_ELECTION_MAX, RAFT_ELECTION_MIN, RAFT_HEARTBEAT, RAFT_STOP_TIMEOUT,
        SNAPSHOT_DEADLINE,
    },
    membership::level,
    model::{
        feature_level::FeatureLevel,
        ids::{LogIndex, NodeId},
        response::Response,
    },
    view::RegistryView,
};

/// The Raft state that openraft publishes.
pub(crate) type Metrics = openraft::RaftMetrics<TypeConfig>;

/// Error returned by an operation that requires the leader.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum LeaderError {
    /// This node is not the leader, and nothing was written. Contains the current leader, if known.
    #[error("this node is not the leader")]
    NotLeader(Option<NodeId>),
    /// The command does not fit in a log entry and was not proposed.
    #[error(transparent)]
    TooLarge(#[from] TooLarge),
    /// The command was not written, because some members may be unable to decode it. The caller can
    /// retry after the level has been raised.
    #[error("the change requires feature level {command}, but the cluster is at level {cluster}")]
    AboveLevel {
        /// The level that the command requires.
        command: FeatureLevel,
        /// The cluster's current level.
        cluster: FeatureLevel,
    },
    /// The request may have taken effect, or may still do so.
    #[error("the outcome is unknown: {0}")]
    Unknown(String),
    /// Raft had stopped before the request was made.
    #[error("consensus has stopped: {0}")]
    Stopped(String),
}

/// This node's persistent Raft state, including the latest membership in its log.
#[derive(Debug, Clone)]
pub(super) struct DiskState {
    pub(super) vote_term: u64,
    pub(super) last_log: LogIndex,
    /// One set of voters, or two in a joint configuration.
    pub(super) voters: Vec<BTreeSet<u64>>,
    /// All members, with the addresses that they joined with.
    pub(super) members: Vec<(NodeId, String)>,
}

/// A handle to this node's Raft instance.
#[derive(Clone)]
pub(crate) struct Consensus {
    pub(super) raft: Raft<TypeConfig, StateMachine>,
    member_id: MemberId,
    view: RegistryView,
    pub(super) health: Health,
}

impl Consensus {
    /// Starts Raft with the given log and state machine.
    pub(super) async fn start<L>(
        network: NetworkFactory,
        log: L,
        machine: StateMachine,
    ) -> Result<Self, LeaderError>
    where
        L: openraft::storage::RaftLogStorage<TypeConfig>,
    {
        let (member_id, view) = (network.member_id, network.view.clone());
        let health = network.health.clone();
        let config = config().map_err(|error| LeaderError::Stopped(error.to_string()))?;
        let raft = Raft::new(member_id.node.0, Arc::new(config), network, log, machine)
            .await
            .map_err(|fatal| LeaderError::Stopped(fatal.to_string()))?;
        Ok(Self { raft, member_id, view, health })
    }

    /// Returns the cluster id and this node's id.
    pub(crate) fn member_id(&self) -> MemberId {
        self.member_id
    }

    /// Returns a copy of the current Raft state.
    pub(crate) fn metrics(&self) -> Metrics {
        self.raft.metrics().borrow_watched().clone()
    }

    /// Waits until `find` returns a value for the Raft state. Returns `None` if Raft stops first.
    pub(super) async fn wait_for<T>(&self, mut find: impl FnMut(&Metrics) -> Option<T>) -> Option<T> {
        let mut metrics = self.raft.metrics();
        loop {
            let found = find(&metrics.borrow_watched());
            if found.is_some() {
                return found;
            }
            metrics.changed().await.ok()?;
        }
    }

    /// Returns the leader known to this node.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        self.metrics().current_leader.map(NodeId)
    }

    /// Returns the index up to which this node's log is known to be committed.
    pub(super) fn committed(&self) -> u64 {
        self.raft.metrics().borrow_watched().local_committed.map_or(0, |committed| committed.index)
    }

    /// Returns the commit index if this node's log has later entries.
    pub(super) fn uncommitted_after(&self) -> Option<u64> {
        let committed = self.committed();
        (self.metrics().last_log_index? > committed).then_some(committed)
    }

    /// Returns the address that a member joined with.
    pub(super) fn address_of(&self, node: NodeId) -> Option<String> {
        let metrics = self.metrics();
        let member = metrics.membership_config.nodes().find(|(id, _)| **id == node.0);
        member.map(|(_, member)| member.peer_addr.clone())
    }

    /// Returns whether this node is the leader and a quorum has acknowledged it within the maximum
    /// election timeout, which is when openraft accepts writes.
    pub(crate) fn leads_with_quorum(&self) -> bool {
        self.quorum_age(&self.metrics()).is_some()
    }

    /// Returns the age of the newest message that a quorum has acknowledged, if this node
    /// [leads with a quorum](Self::leads_with_quorum).
    fn quorum_age(&self, metrics: &Metrics) -> Option<Duration> {
        let me = self.member_id.node.0;
        // openraft does not track `last_quorum_acked` for a single voter.
        let alone = metrics.membership_config.voter_ids().eq([me]);
        let age = if alone { Duration::ZERO } else { metrics.last_quorum_acked?.elapsed() };
        (metrics.current_leader == Some(me) && age < RAFT_ELECTION_MAX).then_some(age)
    }

    /// Returns this node's leadership if it may keep the lease table.
    ///
    /// It must be the leader, have a quorum, and have applied an entry from its own term. The last
    /// condition guarantees that it has applied every `NodeDown` committed by earlier leaders.
    pub(crate) fn leadership(&self) -> Option<Leadership> {
        let metrics = self.metrics();
        let term = metrics.current_term;
        let caught_up = metrics.last_applied.is_some_and(|applied| applied.leader_id.term == term);
        let quorum_age = self.quorum_age(&metrics)?;
        caught_up.then_some(Leadership { term, quorum_age })
    }

    /// Initializes a new cluster with all of `members` as voters. Does nothing if the log is
    /// already initialized.
    pub(super) async fn initialize(&self, members: BTreeMap<u64, Member>) -> Result<(), LeaderError> {
        members.values().try_for_each(|member| entry_size::check_member(member, &Default::default()))?;
        match self.raft.initialize(members).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(error) => Err(LeaderError::Stopped(error.to_string())),
        }
    }

    /// Returns whether this node's log contains an entry or a vote.
    pub(super) async fn is_initialized(&self) -> bool {
        self.raft.is_initialized().await.unwrap_or(false)
    }

    /// Commits and applies a command. This node must be the leader.
    ///
    /// openraft rejects writes until a quorum has acknowledged the leader, and again after the
    /// quorum has been unresponsive for a while. Nothing is written in that case, so the write is
    /// retried for up to one election timeout.
    pub(crate) async fn write(
        &self,
        command: impl Into<LoggedCommand>,
    ) -> Result<(LogIndex, Response), LeaderError> {
        let command = command.into();
        entry_size::check(&command)?;
        self.check_level(&command)?;
        let command = self.with_min_log_position(command);
        self.check_running()?;
        let deadline = tokio::time::Instant::now() + RAFT_ELECTION_MAX;
        loop {
            let error = match self.raft.client_write(command.clone()).await {
                Ok(written) => return Ok((LogIndex(written.log_id.index), written.data)),
                Err(error) => error,
            };
            if !is_lease_expired(&error) || tokio::time::Instant::now() >= deadline {
                return Err(self.write_error(error));
            }
            tokio::time::sleep(LEADER_READY_EVERY).await;
        }
    }

    /// Fails if Raft has stopped, which tells the caller that nothing was written. If Raft stops
    /// during a write, the outcome is unknown.
    fn check_running(&self) -> Result<(), LeaderError> {
        self.metrics().running_state.map_err(|fatal| LeaderError::Stopped(fatal.to_string()))
    }

    /// Rejects a command that some members cannot decode. `RaiseLevel` is allowed up to the newest
    /// level that all members support.
    ///
    /// Levels up to [`FeatureLevel::OLDEST`] are checked only by the proposer. This node may lead a
    /// cluster below that level, whose older members must still be able to write.
    fn check_level(&self, command: &LoggedCommand) -> Result<(), LeaderError> {
        let cluster = match command.command() {
            Command::RaiseLevel(_) => level::common(&self.view.nodes()),
            _ => self.view.feature_level().max(FeatureLevel::OLDEST),
        };
        command.check_level(cluster)
    }

    /// Fills in the `min_log_position` of a `NodeDown`. Only the leader tracks that position.
    fn with_min_log_position(&self, command: LoggedCommand) -> LoggedCommand {
        match command.command() {
            Command::NodeDown(down) if down.min_log_position.is_none() => {
                let down = NodeDown { min_log_position: self.min_log_position(down.node), ..down.clone() };
                Command::NodeDown(down).into()
            }
            _ => command,
        }
    }

    /// Converts an openraft write error to a [`LeaderError`]. Only [`LeaderError::NotLeader`]
    /// guarantees that the entry was not written. After any other error, it may still be committed.
    pub(super) fn write_error(
        &self,
        error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>,
    ) -> LeaderError {
        match error {
            RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
                // A leader without a quorum rejects writes without naming a leader. Fall back to
                // the known leader, so that the caller retries there.
                let leader = forward.leader_id.map(NodeId).or_else(|| self.leader());
                LeaderError::NotLeader(leader)
            }
            // A new leader changes no membership until it has committed an entry of its own term.
            RaftError::APIError(ClientWriteError::ChangeMembershipError(
                ChangeMembershipError::UncommittedLeaderLog(_),
            )) => LeaderError::NotLeader(self.leader()),
            RaftError::APIError(other) => LeaderError::Unknown(other.to_string()),
            RaftError::Fatal(fatal) => LeaderError::Unknown(format!("consensus has stopped: {fatal}")),
        }
    }

    /// Returns the index for a linearizable read, after confirming leadership with a quorum.
    pub(crate) async fn read_index(&self) -> Result<LogIndex, LeaderError> {
        match self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await {
            Ok(linearizer) => Ok(LogIndex(linearizer.read_log_id().index())),
            Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward))) => {
                Err(LeaderError::NotLeader(forward.leader_id.map(NodeId)))
            }
            Err(RaftError::APIError(error)) => Err(LeaderError::Unknown(error.to_string())),
            Err(RaftError::Fatal(fatal)) => Err(LeaderError::Stopped(fatal.to_string())),
        }
    }

    /// Checks that the membership still fits in a log entry with `member` added.
    pub(super) fn check_new_member(&self, member: &Member) -> Result<(), TooLarge> {
        entry_size::check_member(member, self.metrics().membership_config.membership())
    }

    /// Adds a learner without waiting for it to catch up. Does nothing if the node is already a
    /// member.
    pub(super) async fn add_learner(&self, node: NodeId, member: Member) -> Result<(), LeaderError> {
        if self.metrics().membership_config.nodes().any(|(id, known)| *id == node.0 && *known == member) {
            return Ok(());
        }
        self.check_new_member(&member)?;
        match self.raft.add_learner(node.0, member, false).await {
            Ok(_) => Ok(()),
            Err(error) => Err(self.write_error(error)),
        }
    }

    /// Waits until this node no longer considers `leader` to be the leader.
    pub(crate) async fn stops_leading(&self, leader: NodeId) {
        // Every forwarded proposal waits here, so use the server metrics, which change far less
        // often than the full metrics.
        let mut server = self.raft.server_metrics();
        loop {
            let leads = server.borrow_watched().current_leader.map(NodeId) == Some(leader);
            if !leads || server.changed().await.is_err() {
                return;
            }
        }
    }

    /// Reads this node's vote, log position and membership.
    pub(super) async fn disk_state(&self) -> Result<DiskState, LeaderError> {
        let read = self.raft.with_raft_state(|state| DiskState {
            vote_term: state.vote_ref().leader_id().term,
            last_log: state.log_ids.last().map_or(LogIndex(0), |log_id| LogIndex(log_id.index)),
            voters: state.membership_state.effective().membership().get_joint_config().clone(),
            members: state
                .membership_state
                .effective()
                .membership()
                .nodes()
                .map(|(id, member)| (NodeId(*id), member.peer_addr.clone()))
                .collect(),
        });
        read.await.map_err(|fatal| LeaderError::Stopped(fatal.to_string()))
    }

    /// Allows this node to campaign. Raft starts with elections disabled.
    pub(super) fn allow_elections(&self) {
        self.raft.runtime_config().elect(true);
    }

    /// Waits until Raft stops, and returns the reason.
    pub(crate) async fn ended(&self) -> String {
        let reason = self.wait_for(|metrics| metrics.running_state.as_ref().err().map(ToString::to_string));
        reason.await.unwrap_or_else(|| "the Raft task exited".to_owned())
    }

    /// Stops Raft, with a timeout in case the disk hangs.
    pub(crate) async fn stop(&self) {
        match tokio::time::timeout(RAFT_STOP_TIMEOUT, self.raft.shutdown()).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "consensus did not stop cleanly"),
            Err(_) => tracing::warn!("consensus did not stop in time"),
        }
    }
}

fn is_lease_expired(error: &RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> bool {
    matches!(
        error,
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward))
            if forward.reason == ForwardReason::LeaseExpired
    )
}

fn config() -> Result<Config, openraft::ConfigError> {
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    Config {
        cluster_name: "rollcall".to_owned(),
        heartbeat_interval: millis(RAFT_HEARTBEAT),
        election_timeout_min: millis(RAFT_ELECTION_MIN),
        election_timeout_max: millis(RAFT_ELECTION_MAX),
        enable_pre_vote: Some(true),
        // openraft would suspend heartbeats as soon as one acknowledgement is late, which turns every
        // brief stall into an election. `health::quiet` does it instead.
        quorum_loss_probe_interval: None,
        // Elections are enabled once peers have confirmed that this node's disk was not rolled
        // back.
        enable_elect: false,
        // A restarted leader would campaign immediately, before that confirmation and without a
        // pre-vote.
        enable_leader_restore: Some(false),
        install_snapshot_timeout: millis(SNAPSHOT_DEADLINE),
        max_payload_entries: 1_024,
        // The compactor decides when to build snapshots and purge the log.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        ..Config::default()
    }
    .validate()
}
