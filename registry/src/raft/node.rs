//! Starts and stops this node's Raft instance and its background tasks.

use std::sync::Arc;

use rollcall_transport::critical_task;
use tokio::{sync::watch, task::AbortHandle};

use super::{
    consensus::{Consensus, LeaderError},
    leader::{
        client::{LeaderClient, ProposalResult},
        tasks,
    },
    log::{compactor::Compactor, purge_floor::PurgeFloor},
    membership::{
        changes::MembershipChanger,
        member_id::MemberId,
        registration::RegistrationTask,
        removal::RemovalHandler,
        rollback_check::{Participation, RollbackCheck},
    },
    monitor,
    network::{channels::Channels, client::NetworkFactory},
};
use crate::{
    batcher::{self, BatcherHandle},
    clock::unix_now,
    commands::{Command, NodeDown, NodeDownReason},
    fatal::{FatalReason, FatalSender},
    leases::lessor::{self, LessorHandle},
    limits::BATCH_RETRY,
    model::ids::{Epoch, LogIndex, NodeId},
    observers::LocalObserver,
    registry::{ClusterStatus, Inner},
    start_error::StartError,
    view::RegistryView,
};

/// The components that run once this node belongs to a cluster.
pub(crate) struct RaftNode {
    pub(crate) leader: LeaderClient,
    pub(crate) batcher: BatcherHandle,
    pub(crate) registration: AbortHandle,
    pub(super) participation: Participation,
    pub(super) compactor: Compactor,
    other_tasks: Vec<AbortHandle>,
}

impl RaftNode {
    /// Returns the cluster id and this node's id.
    pub(crate) fn member_id(&self) -> MemberId {
        self.leader.consensus.member_id()
    }

    /// Aborts the background tasks, transfers leadership and stops Raft.
    pub(crate) async fn stop(&self) {
        self.registration.abort();
        for task in &self.other_tasks {
            task.abort();
        }
        self.leader.consensus.hand_over().await;
        self.leader.consensus.stop().await;
        self.leader.channels.clear();
    }
}

/// Starts Raft as the member recorded in the identity file. Later calls return the same instance.
///
/// # Cancel safety
/// Startup runs in its own task and completes even if the future is dropped, which happens when a
/// peer disconnects during a consent request.
pub(super) async fn start_once(inner: &Arc<Inner>) -> Result<&RaftNode, StartError> {
    let starting = Arc::clone(inner);
    let started = inner
        .runtime
        .spawn(async move { starting.raft_node.get_or_try_init(|| start(&starting)).await.map(drop) });
    started.await.map_err(|panic| StartError::Consensus(panic.to_string()))??;
    inner.raft_node.get().ok_or_else(|| StartError::Consensus("Raft was not started".to_owned()))
}

async fn start(inner: &Arc<Inner>) -> Result<RaftNode, StartError> {
    let member_id = inner.directory.member_id();
    let member_id =
        member_id.ok_or_else(|| StartError::Consensus("this node has not joined a cluster".to_owned()))?;
    let parts = inner.parts.lock().take();
    let (log, machine) = parts.ok_or_else(|| StartError::Consensus("Raft was already started".to_owned()))?;
    let channels = Channels::new(inner.config.connector.clone(), inner.runtime.clone());
    let view = inner.view.clone();
    let removal = RemovalHandler { directory: Arc::clone(&inner.directory), fatal: inner.fatal.clone() };
    let floor = PurgeFloor::default();
    let factory = NetworkFactory {
        member_id,
        floor: floor.clone(),
        channels: channels.clone(),
        view: view.clone(),
        removal: removal.clone(),
        health: inner.health.clone(),
    };

    // Start the batcher before Raft replays the log, so that it observes every entry. Its proposals
    // wait until Raft is running.
    let (leader_known, leader_later) = watch::channel(None::<LeaderClient>);
    let propose = propose_later(leader_later);
    let (batcher, batching) = batcher::spawn(member_id.node, propose, epochs(view.clone()));
    // This observer must run first, because the other observers read this node's incarnation when
    // they receive its `NodeUp` event.
    inner.observers.add_first(Arc::new(LocalObserver {
        node: member_id.node,
        boot: inner.directory.boot(),
        view: view.clone(),
        lease: Arc::clone(&inner.lease),
        batcher: batcher.clone(),
        changed: Arc::clone(&inner.changed),
        removal: removal.clone(),
        max_feature_level: inner.config.max_feature_level,
        fatal: inner.fatal.clone(),
    }));

    let consensus = Consensus::start(factory, log, machine).await.map_err(consensus_error)?;
    let (lessor, granting) = start_lessor(&consensus, &view);
    let membership = MembershipChanger::new(consensus.clone(), view.clone(), inner.config.voters);
    let leader = LeaderClient {
        consensus: consensus.clone(),
        channels,
        view: view.clone(),
        lessor,
        membership: membership.clone(),
        removal,
        health: inner.health.clone(),
        never_votes: inner.config.never_votes,
    };
    leader_known.send_replace(Some(leader.clone()));

    let participation = Participation::new();
    let rollback_check = RollbackCheck {
        leader: leader.clone(),
        directory: Arc::clone(&inner.directory),
        join: inner.config.join.clone(),
        own_address: inner.config.advertise.peer.clone(),
        participation: participation.clone(),
        fatal: inner.fatal.clone(),
    };
    let checking = tokio::spawn(critical_task(rollback_check.run()));
    let registration = RegistrationTask {
        leader: leader.clone(),
        lease: Arc::clone(&inner.lease),
        changed: Arc::clone(&inner.changed),
        storage: inner.directory.storage(),
        boot: inner.directory.boot(),
        addresses: inner.config.advertise.clone(),
        version: inner.config.version.clone(),
        feature_level: inner.config.max_feature_level,
        fatal: inner.fatal.clone(),
        participation: participation.clone(),
    };
    let registration = tokio::spawn(critical_task(registration.run())).abort_handle();
    let learner_ttl = inner.config.learner_ttl;
    let leading = tasks::run(consensus.clone(), view, Arc::clone(&inner.directory), membership, learner_ttl);
    let leading = tokio::spawn(critical_task(leading));
    let compactor = Compactor {
        consensus: consensus.clone(),
        log: inner.log.clone(),
        snapshots: inner.snapshots.clone(),
        floor,
        bounds: inner.config.log_bounds,
    };
    let compacting = tokio::spawn(critical_task(compactor.clone().run()));
    let watching = tokio::spawn(critical_task(report_end(consensus, inner.fatal.clone())));
    let monitoring = tokio::spawn(critical_task(monitor::run(leader.clone(), inner.directory.dir().clone())));
    let tasks = [leading, compacting, watching, checking, monitoring].map(|task| task.abort_handle());
    let other_tasks = tasks.into_iter().chain([batching, granting]).collect();
    Ok(RaftNode { leader, batcher, registration, participation, compactor, other_tasks })
}

fn consensus_error(error: LeaderError) -> StartError {
    StartError::Consensus(error.to_string())
}

fn propose_later(leader: watch::Receiver<Option<LeaderClient>>) -> batcher::Propose {
    Arc::new(move |command| {
        let mut leader = leader.clone();
        Box::pin(async move {
            let leader = match leader.wait_for(Option::is_some).await {
                Ok(known) => known.clone(),
                Err(_) => None,
            };
            let Some(leader) = leader else {
                return false;
            };
            match leader.propose(&command).await {
                Ok(ProposalResult::Committed(index)) => {
                    // A lagging node that proposed the batch again would add to its backlog. The next
                    // batch does not wait for this loop.
                    while leader.view.applied_index() < index {
                        tokio::time::sleep(BATCH_RETRY).await;
                    }
                    true
                }
                Ok(ProposalResult::Rejected(reason)) => {
                    tracing::warn!(reason, "the cluster rejected a batch of session changes");
                    false
                }
                Ok(ProposalResult::RecordRejected(_)) => false,
                Err(error) => {
                    tracing::debug!(%error, "failed to commit a batch of session changes; will retry");
                    false
                }
            }
        })
    })
}

fn epochs(view: RegistryView) -> batcher::EpochOf {
    Arc::new(move |index, position| Epoch::new(view.epoch_base(), index, position))
}

fn start_lessor(consensus: &Consensus, view: &RegistryView) -> (LessorHandle, AbortHandle) {
    let granting = consensus.clone();
    let reporting = consensus.clone();
    lessor::spawn(
        view.clone(),
        Arc::new(move || granting.leadership()),
        Arc::new(move |node, incarnation| {
            let consensus = reporting.clone();
            let reason = NodeDownReason::LeaseLapsed;
            let down = NodeDown { node, incarnation, reason, at: unix_now(), min_log_position: None };
            Box::pin(async move {
                match consensus.write(Command::NodeDown(down)).await {
                    Ok(_) => metrics::counter!(crate::metrics::LEASES_LAPSED).increment(1),
                    Err(error) => tracing::debug!(%error, %node, "failed to commit a lease lapse"),
                }
            })
        }),
    )
}

/// Stops the node if Raft exits unexpectedly.
async fn report_end(consensus: Consensus, fatal: FatalSender) {
    let reason = consensus.ended().await;
    tracing::error!(reason, "consensus stopped unexpectedly");
    fatal.stop(FatalReason::Consensus(reason));
}

/// Fills in the Raft-related fields of `known`.
pub(crate) fn status(raft_node: &RaftNode, known: ClusterStatus) -> ClusterStatus {
    let metrics = raft_node.leader.consensus.metrics();
    let membership = metrics.membership_config.membership();
    let node = raft_node.member_id().node;
    let leader = metrics.current_leader.map(NodeId);
    let has_quorum = if leader == Some(node) {
        raft_node.leader.consensus.leads_with_quorum()
    } else {
        known.lease_held && leader.is_some()
    };
    ClusterStatus {
        node,
        leader,
        term: metrics.current_term,
        committed: LogIndex(metrics.local_committed.as_ref().map_or(0, |committed| committed.index)),
        last_log: LogIndex(metrics.last_log_index.unwrap_or(0)),
        voters: membership.voter_ids().map(NodeId).collect(),
        learners: membership.non_write_voter_ids().map(NodeId).collect(),
        has_quorum,
        ..known
    }
}
