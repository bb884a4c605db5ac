//! Administrative changes: device records, keys, policies and access rules.
//!
//! Unlike session changes, these bypass the batcher and are proposed directly to the leader.

use std::{sync::Arc, time::Duration};

use thiserror::Error;
use tokio::time::Instant;

use crate::{
    commands::{Command, DeviceChange},
    handle::Registrar,
    limits::{BATCH_RETRY, BATCH_RETRY_AFTER, CHANGE_TIMEOUT},
    model::{feature_level::FeatureLevel, ids::LogIndex, refusal::RecordRefusal},
    raft::{LeaderError, ProposalResult, RaftNode},
    registry::Registry,
};

/// Error returned by [`Registry::administer`].
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum AdminError {
    /// No leader accepted the change before the timeout. The change was not applied.
    #[error("the change was not applied: the cluster has no leader")]
    NoLeader {
        /// Suggested delay before retrying.
        retry_after: Duration,
    },
    /// The change was proposed, but its outcome was still unknown at the timeout. It may have been
    /// committed.
    #[error("the change may or may not have been applied: read the current state before retrying")]
    Unknown,
    /// The change was committed at this index, but the local node has not applied it yet.
    #[error("the change was committed at index {0}, but this node has not applied it yet")]
    Behind(LogIndex),
    /// The stored record does not meet the change's precondition.
    #[error(transparent)]
    Record(#[from] RecordRefusal),
    /// The cluster's feature level is too low for the change.
    #[error("some nodes run a version that does not support this change: upgrade every node, then try again")]
    AboveLevel {
        /// The level that the change requires.
        command: FeatureLevel,
        /// The cluster's current level.
        cluster: FeatureLevel,
    },
    /// The change was rejected. The string is a human-readable reason.
    #[error("{0}")]
    Refused(String),
    /// The node is shutting down.
    #[error("the node is stopping")]
    Stopping,
}

impl Registry {
    /// Commits an administrative change and waits until this node has applied it.
    ///
    /// `change` must be idempotent, because it is proposed again if the leader is lost. Commands
    /// that modify a record detect a duplicate by its new etag.
    ///
    /// # Errors
    /// See [`AdminError`].
    ///
    /// # Cancel safety
    /// Dropping the future does not undo the change.
    pub async fn administer(&self, change: Command) -> Result<LogIndex, AdminError> {
        let no_leader = AdminError::NoLeader { retry_after: BATCH_RETRY_AFTER };
        let raft_node = self.inner.raft_node.get().ok_or(no_leader)?;
        let index = propose(raft_node, &Arc::new(change)).await?;
        let applied = self.wait_applied(index, CHANGE_TIMEOUT).await;
        applied.map(|()| index).map_err(|_| AdminError::Behind(index))
    }
}

async fn propose(raft_node: &RaftNode, command: &Arc<Command>) -> Result<LogIndex, AdminError> {
    let until = Instant::now() + CHANGE_TIMEOUT;
    let mut attempts = Attempts::NotTaken;
    loop {
        let proposed = raft_node.leader.propose(command).await;
        if let Err(error) = &proposed {
            tracing::debug!(%error, %command, "failed to propose an administrative change");
        }
        match attempts.after(proposed, command, Instant::now() >= until) {
            Next::Return(end) => return end,
            Next::Retry => tokio::time::sleep(BATCH_RETRY).await,
            Next::WasDeleted => {
                return raft_node.leader.read_index().await.map_err(|_| AdminError::Unknown);
            }
        }
    }
}

/// Whether a leader may have accepted the change in any attempt so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Attempts {
    /// No leader has accepted the change.
    NotTaken,
    /// A leader may have accepted the change.
    Unknown,
}

/// The next step after a proposal attempt.
#[derive(Debug, PartialEq, Eq)]
enum Next {
    Return(Result<LogIndex, AdminError>),
    Retry,
    /// An earlier attempt deleted the record, at an unknown index.
    WasDeleted,
}

impl Attempts {
    /// Records the result of an attempt and decides the next step.
    ///
    /// Once a leader may have accepted the change, only a commit resolves the outcome. A rejection
    /// proves nothing, because it may be caused by an earlier attempt that was committed.
    fn after(
        &mut self,
        proposed: Result<ProposalResult, LeaderError>,
        command: &Command,
        is_past_deadline: bool,
    ) -> Next {
        let error = match proposed {
            Ok(ProposalResult::Committed(index)) => return Next::Return(Ok(index)),
            Ok(ProposalResult::RecordRejected(RecordRefusal::Missing))
                if *self == Self::Unknown && is_removal(command) =>
            {
                return Next::WasDeleted;
            }
            Ok(ProposalResult::RecordRejected(rejection)) => rejection.into(),
            Ok(ProposalResult::Rejected(reason)) => AdminError::Refused(reason),
            Err(error @ LeaderError::TooLarge(_)) => AdminError::Refused(error.to_string()),
            Err(LeaderError::Stopped(_)) => AdminError::Stopping,
            Err(LeaderError::Unknown(_)) => {
                *self = Self::Unknown;
                AdminError::Unknown
            }
            Err(LeaderError::NotLeader(_)) => AdminError::NoLeader { retry_after: BATCH_RETRY_AFTER },
            Err(LeaderError::AboveLevel { command, cluster }) => AdminError::AboveLevel { command, cluster },
        };
        let is_temporary = matches!(
            error,
            // `AboveLevel` is retried because the leader raises the feature level shortly after the
            // last member is upgraded.
            AdminError::Unknown | AdminError::NoLeader { .. } | AdminError::AboveLevel { .. }
        );
        match self {
            _ if is_temporary && !is_past_deadline => Next::Retry,
            Self::NotTaken => Next::Return(Err(error)),
            Self::Unknown => Next::Return(Err(AdminError::Unknown)),
        }
    }
}

fn is_removal(command: &Command) -> bool {
    match command {
        Command::ChangeDeviceInGroups(guarded) => {
            matches!(guarded.change, DeviceChange::Delete(_) | DeviceChange::Revoke(_))
        }
        command => matches!(command, Command::DeleteDevice(_) | Command::RevokeEnrolment(_)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        commands::{DeleteDevice, SetPolicy},
        model::ids::DeviceKey,
    };

    fn delete() -> Command {
        Command::DeleteDevice(DeleteDevice { device: DeviceKey::new("", "d1"), etag: None })
    }

    fn set() -> Command {
        Command::SetPolicy(SetPolicy { registration: None, record_ttl: None })
    }

    /// Runs a sequence of attempts, the last of which ends after the deadline.
    fn after_all(command: &Command, proposed: &[Result<ProposalResult, LeaderError>]) -> Next {
        let mut attempts = Attempts::NotTaken;
        let (last, before) = proposed.split_last().unwrap();
        for proposed in before {
            assert_eq!(attempts.after(proposed.clone(), command, false), Next::Retry, "{proposed:?}");
        }
        attempts.after(last.clone(), command, true)
    }

    fn all_results() -> Vec<Result<ProposalResult, LeaderError>> {
        let etag = crate::model::ids::Etag(7);
        let level = |level| crate::model::feature_level::FeatureLevel(level);
        vec![
            Ok(ProposalResult::Rejected("too many".to_owned())),
            Ok(ProposalResult::RecordRejected(RecordRefusal::Missing)),
            Ok(ProposalResult::RecordRejected(RecordRefusal::Exists { etag })),
            Ok(ProposalResult::RecordRejected(RecordRefusal::EtagMismatch { current: etag })),
            Err(LeaderError::NotLeader(None)),
            Err(LeaderError::AboveLevel { command: level(2), cluster: level(1) }),
            Err(LeaderError::Unknown("timed out".to_owned())),
            Err(LeaderError::Stopped("the disk is full".to_owned())),
        ]
    }

    #[test]
    fn outcome_stays_unknown_if_leader_may_have_accepted_change() {
        let unknown_outcome = || Err(LeaderError::Unknown("timed out".to_owned()));
        for end in all_results() {
            let unknown = Next::Return(Err(AdminError::Unknown));
            assert_eq!(after_all(&set(), &[unknown_outcome(), end.clone()]), unknown, "{end:?}");
            let not_taken = Err(LeaderError::NotLeader(None));
            assert_eq!(after_all(&set(), &[unknown_outcome(), not_taken, end.clone()]), unknown, "{end:?}");
        }
        let committed = Ok(ProposalResult::Committed(LogIndex(5)));
        assert_eq!(after_all(&set(), &[unknown_outcome(), committed]), Next::Return(Ok(LogIndex(5))));
        let missing = Ok(ProposalResult::RecordRejected(RecordRefusal::Missing));
        assert_eq!(after_all(&delete(), &[unknown_outcome(), missing]), Next::WasDeleted);
    }

    #[test]
    fn change_accepted_by_no_leader_fails_definitively() {
        for end in all_results().into_iter().filter(|end| !matches!(end, Err(LeaderError::Unknown(_)))) {
            let next = after_all(&set(), &[Err(LeaderError::NotLeader(None)), end.clone()]);
            assert!(!matches!(next, Next::Return(Ok(_) | Err(AdminError::Unknown))), "{end:?}: {next:?}");
        }
    }
}
