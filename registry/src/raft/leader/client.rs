//! The client for operations that require the leader. A request is handled locally if this node is
//! the leader, and forwarded otherwise.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use crate::{
    commands::Command,
    health::Health,
    leases::{lessor::LessorHandle, table::LeaseRenewal},
    limits::{BATCH_RETRY, LEADER_TIMEOUT, LEASE_TTL, MEMBERSHIP_TIMEOUT, PROPOSAL_TIME_PER_KIB},
    membership::change::{MembershipChange, MembershipChanged, MembershipError},
    metrics::{
        NOT_COMMITTED, RAFT_PROPOSAL_SECONDS, RAFT_PROPOSALS_FAILED, RAFT_PROPOSALS_PENDING,
        RAFT_READ_INDEX_SECONDS, RAFT_READ_INDEXES_FAILED, REFUSED,
    },
    model::{
        ids::{Incarnation, LogIndex, NodeId},
        refusal::{CommandRefusal, RecordRefusal},
        response::Response,
    },
    raft::{
        consensus::{Consensus, LeaderError},
        log::logged_command::LoggedCommand,
        membership::{
            changes::{MembershipChangeError, MembershipChanger},
            removal::RemovalHandler,
        },
        network::channels::Channels,
    },
    view::RegistryView,
};

/// Delay before retrying a membership change that found no leader.
const MEMBERSHIP_RETRY: Duration = Duration::from_millis(100);

/// Sends requests to the leader, which may be this node. Cheap to clone.
#[derive(Clone)]
pub(crate) struct LeaderClient {
    pub(crate) consensus: Consensus,
    pub(crate) channels: Channels,
    pub(crate) view: RegistryView,
    pub(crate) lessor: LessorHandle,
    pub(crate) membership: MembershipChanger,
    pub(crate) removal: RemovalHandler,
    pub(crate) health: Health,
    /// Whether this node is configured to remain a learner. Sent with each heartbeat.
    pub(crate) never_votes: bool,
}

/// The result of a committed proposal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ProposalResult {
    /// The leader applied the command at this index.
    Committed(LogIndex),
    /// The state machine rejected the command. The string is a human-readable reason.
    Rejected(String),
    /// The state machine rejected the command because a record precondition failed.
    RecordRejected(RecordRefusal),
}

impl LeaderClient {
    /// Proposes a command once. Commands are idempotent, so the caller may retry if the outcome is
    /// unknown.
    pub(crate) async fn propose(&self, command: &Arc<Command>) -> Result<ProposalResult, LeaderError> {
        let (command, begun) = (LoggedCommand::new(Arc::clone(command)), Instant::now());
        // Compiled out in builds without failpoints, because the extra await would enlarge every
        // caller's future.
        #[cfg(any(debug_assertions, feature = "fault-injection"))]
        if matches!(*command.command(), Command::Batch(_)) {
            crate::faults::released(crate::faults::Failpoint::BatchesHeld).await;
        }
        let kibibytes = u32::try_from(command.bytes().len() / 1024).unwrap_or(u32::MAX);
        let proposal = async {
            command.check_level(self.view.feature_level())?;
            match self.leader()? {
                None => {
                    let (index, response) = self.consensus.write(command).await?;
                    Ok(match response {
                        Response::Refused(CommandRefusal::Record(rejection)) => {
                            ProposalResult::RecordRejected(rejection)
                        }
                        Response::Refused(rejection) => ProposalResult::Rejected(rejection.to_string()),
                        _ => ProposalResult::Committed(index),
                    })
                }
                Some(leader) => {
                    let proposed = self.while_leading(leader, self.propose_at(leader, &command)).await;
                    // The leader may have committed the command before losing leadership.
                    proposed.unwrap_or_else(|| Err(lost_leader(leader)))
                }
            }
        };
        let _pending = PendingProposal::begin();
        let proposed =
            with_timeout(LEADER_TIMEOUT + PROPOSAL_TIME_PER_KIB * kibibytes, Box::pin(proposal)).await;
        count(&proposed, begun);
        proposed
    }

    /// Proposes a best-effort command, retrying for up to [`LEADER_TIMEOUT`]. Returns whether it
    /// was committed.
    pub(crate) async fn propose_soon(&self, command: &Arc<Command>) -> bool {
        let proposed = async {
            while self.propose(command).await.is_err() {
                tokio::time::sleep(BATCH_RETRY).await;
            }
        };
        tokio::time::timeout(LEADER_TIMEOUT, proposed).await.is_ok()
    }

    /// Proposes a command when the leader known to this node may be missing or outdated. Tries each
    /// member in turn, and follows redirects to the leader.
    ///
    /// A node that restarts with a new address needs this, because the leader cannot reach it until
    /// it has registered.
    pub(crate) async fn propose_anywhere(
        &self,
        command: &Arc<Command>,
    ) -> Result<ProposalResult, LeaderError> {
        let mut result = self.propose(command).await;
        let command = LoggedCommand::new(Arc::clone(command));
        let me = self.consensus.member_id().node;
        for node in self.view.nodes().iter().filter(|node| node.id != me) {
            let mut next = Some(node.id);
            while let (Err(LeaderError::NotLeader(_) | LeaderError::Unknown(_)), Some(asked)) =
                (&result, next.take())
            {
                result = with_timeout(LEADER_TIMEOUT, self.propose_at(asked, &command)).await;
                next = match &result {
                    Err(LeaderError::NotLeader(other)) => {
                        other.filter(|other| *other != asked && *other != me)
                    }
                    _ => None,
                };
            }
        }
        result
    }

    /// Changes the membership, retrying while there is no stable leader.
    pub(crate) async fn change_membership(
        &self,
        change: &MembershipChange,
    ) -> Result<MembershipChanged, MembershipError> {
        // A leader that failed may have applied some or all of the change.
        let mut may_be_applied = false;
        let changing = async {
            loop {
                may_be_applied |= self.consensus.leader().is_some();
                match self.try_change(change).await {
                    Err(MembershipChangeError::Leader(LeaderError::NotLeader(_))) => {
                        tokio::time::sleep(MEMBERSHIP_RETRY).await
                    }
                    Err(MembershipChangeError::Leader(error)) => {
                        return Err(MembershipError::Unknown(error.to_string()));
                    }
                    Err(MembershipChangeError::Refused(error)) => return Err(error),
                    Ok(changed) => return Ok(changed),
                }
            }
        };
        let changed = tokio::time::timeout(MEMBERSHIP_TIMEOUT, changing).await;
        changed.unwrap_or_else(|_| {
            Err(match may_be_applied {
                true => MembershipError::Unknown("the request timed out".to_owned()),
                false => MembershipError::NoLeader,
            })
        })
    }

    async fn try_change(
        &self,
        change: &MembershipChange,
    ) -> Result<MembershipChanged, MembershipChangeError> {
        match self.leader()? {
            None => self.membership.change(change.clone()).await,
            Some(leader) => self.change_membership_at(leader, change).await,
        }
    }

    /// Renews this node's lease. Returns `None` if the leader currently cannot grant leases.
    pub(crate) async fn renew_lease(
        &self,
        incarnation: Incarnation,
    ) -> Result<Option<LeaseRenewal>, LeaderError> {
        let node = self.consensus.member_id().node;
        let renewal = async {
            match self.leader()? {
                None => Ok(self.lessor.renew(node, incarnation).await),
                Some(leader) => {
                    let renewed = self.renew_lease_at(leader, node, incarnation);
                    self.while_leading(leader, renewed).await.unwrap_or(Err(LeaderError::NotLeader(None)))
                }
            }
        };
        with_timeout(LEASE_TTL, renewal).await
    }

    /// Returns the leader's commit index, confirmed by a quorum.
    pub(crate) async fn read_index(&self) -> Result<LogIndex, LeaderError> {
        let begun = Instant::now();
        let read = async {
            match self.leader()? {
                None => self.consensus.read_index().await,
                Some(leader) => {
                    let index = self.while_leading(leader, self.read_index_at(leader)).await;
                    index.unwrap_or(Err(LeaderError::NotLeader(None)))
                }
            }
        };
        let confirmed = with_timeout(LEADER_TIMEOUT, read).await;
        match &confirmed {
            Ok(_) => metrics::histogram!(RAFT_READ_INDEX_SECONDS).record(begun.elapsed()),
            Err(_) => metrics::counter!(RAFT_READ_INDEXES_FAILED).increment(1),
        }
        confirmed
    }

    /// Waits for `response`, or returns `None` if `leader` loses leadership first. A failed leader
    /// sends no error, so this avoids waiting for the timeout.
    async fn while_leading<T>(&self, leader: NodeId, response: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            response = response => Some(response),
            () = self.consensus.stops_leading(leader) => None,
        }
    }

    /// Returns the leader's id, or `None` if this node is the leader.
    fn leader(&self) -> Result<Option<NodeId>, LeaderError> {
        let leader = self.consensus.leader().ok_or(LeaderError::NotLeader(None))?;
        Ok(Some(leader).filter(|leader| *leader != self.consensus.member_id().node))
    }
}

/// A guard that counts a proposal in the pending gauge.
struct PendingProposal(metrics::Gauge);

impl PendingProposal {
    fn begin() -> Self {
        let count = metrics::gauge!(RAFT_PROPOSALS_PENDING);
        count.increment(1.0);
        Self(count)
    }
}

impl Drop for PendingProposal {
    fn drop(&mut self) {
        self.0.decrement(1.0);
    }
}

fn count(proposed: &Result<ProposalResult, LeaderError>, begun: Instant) {
    let failed = |reason| metrics::counter!(RAFT_PROPOSALS_FAILED, "reason" => reason).increment(1);
    match proposed {
        Ok(ProposalResult::Committed(_)) => {
            metrics::histogram!(RAFT_PROPOSAL_SECONDS).record(begun.elapsed())
        }
        Ok(ProposalResult::Rejected(_) | ProposalResult::RecordRejected(_)) => failed(REFUSED),
        Err(_) => failed(NOT_COMMITTED),
    }
}

async fn with_timeout<T>(
    timeout: Duration,
    request: impl Future<Output = Result<T, LeaderError>>,
) -> Result<T, LeaderError> {
    let late = || LeaderError::Unknown("timed out waiting for the leader".to_owned());
    tokio::time::timeout(timeout, request).await.unwrap_or_else(|_| Err(late()))
}

fn lost_leader(leader: NodeId) -> LeaderError {
    LeaderError::Unknown(format!("node {leader} lost leadership before it responded"))
}
