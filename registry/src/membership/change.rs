//! Membership changes requested by operators, and the safety checks that the leader runs on them.
//! Free of I/O.

use std::collections::BTreeSet;

use thiserror::Error;

use super::promotion::Learner;
use crate::model::ids::{LogIndex, NodeId};

/// A requested membership change. Nodes are identified by name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MembershipChange {
    /// Removes the node, which cannot join again until an operator admits it.
    Remove(String),
    /// Removes a node that is leaving, is gone or has lost its disk. It may join again as a new node.
    Forget(String),
    /// Promotes a learner to voter.
    Promote(String),
    /// Demotes a voter to learner until an operator promotes it again.
    Demote(String),
    /// Demotes a voter that is down or draining. Unlike with [`Self::Demote`], the node remains
    /// eligible for automatic promotion when it returns.
    ReleaseVote(String),
    /// Transfers leadership to the named voter or, with `None`, to the most up-to-date voter.
    TransferLeadership(Option<String>),
}

/// The result of a change that succeeded or was already in effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MembershipChanged {
    /// The affected node, or the new leader after a transfer.
    pub node: NodeId,
    /// The log index from which the change is in effect.
    pub index: LogIndex,
    pub term: u64,
    /// The previous leader, after a transfer.
    pub former_leader: Option<NodeId>,
}

/// Error returned when a membership change fails.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum MembershipError {
    /// The leader rejected the change and changed nothing.
    #[error("{message}")]
    Refused {
        /// The machine-readable reason.
        refusal: Refusal,
        /// The human-readable reason.
        message: String,
    },
    /// There was no leader, and nothing was changed.
    #[error("cannot change the membership: the cluster has no leader")]
    NoLeader,
    /// The change may have been applied fully or partially. Retrying completes it.
    #[error("the outcome of the change is unknown, repeat the request: {0}")]
    Unknown(String),
}

/// The reason why the leader rejected a membership change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// No node has the given name.
    UnknownNode,
    /// The node is the last voter.
    LastVoter,
    /// Without the node, the reachable voters would not form a quorum.
    QuorumAtRisk,
    /// Another membership change is in progress.
    ChangeInProgress,
    /// The cluster already has the number of voters configured by `voters`.
    VotersComplete,
    /// The learner's log lags too far behind.
    NotCaughtUp,
    /// The node is not a voter.
    NotAVoter,
    /// The node is not responding to the leader.
    NotReachable,
    /// No other voter can take over leadership.
    NoOtherVoter,
}

impl Refusal {
    /// Wraps this refusal in an error with a human-readable `message`.
    pub fn because(self, message: impl Into<String>) -> MembershipError {
        MembershipError::Refused { refusal: self, message: message.into() }
    }
}

/// The leader's view of the voters.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Voters {
    pub all: BTreeSet<NodeId>,
    /// The voters that responded recently, including the leader itself.
    pub reachable: BTreeSet<NodeId>,
}

impl Voters {
    /// Checks that the cluster keeps a quorum without the voter `node`.
    ///
    /// As long as there is a quorum, a voter that is down can always be removed, because the
    /// required quorum cannot grow. A forced removal is therefore never needed.
    ///
    /// # Errors
    /// Fails with [`Refusal::LastVoter`] or [`Refusal::QuorumAtRisk`].
    pub fn check_loss_of(&self, node: NodeId, name: &str) -> Result<(), MembershipError> {
        let left = self.all.len().saturating_sub(1);
        if left == 0 {
            return Err(Refusal::LastVoter.because(format!(
                "{name} is the last voter, and the cluster cannot commit changes without one: add another \
                 node first"
            )));
        }
        let (reachable, quorum) = (self.reachable.iter().filter(|id| **id != node).count(), left / 2 + 1);
        if reachable < quorum {
            return Err(Refusal::QuorumAtRisk.because(format!(
                "without {name}, only {reachable} of {left} voters would be reachable, but a quorum requires \
                 {quorum}: restore the unreachable voters, or remove one that is down"
            )));
        }
        Ok(())
    }
}

/// Checks that `learner` can be promoted to voter.
///
/// # Errors
/// Fails with [`Refusal::VotersComplete`], [`Refusal::NotReachable`] or [`Refusal::NotCaughtUp`].
pub fn check_promotion(
    name: &str,
    learner: &Learner,
    reachable: bool,
    voters: usize,
    wanted: usize,
    last_log: u64,
) -> Result<(), MembershipError> {
    if voters >= wanted {
        return Err(Refusal::VotersComplete.because(format!(
            "the cluster already has {voters} voters (setting `voters`): demote or remove one first"
        )));
    }
    if !reachable {
        return Err(Refusal::NotReachable.because(format!("the leader cannot reach {name}")));
    }
    if !learner.caught_up(last_log) {
        let at = learner.matched.unwrap_or(0);
        return Err(Refusal::NotCaughtUp.because(format!(
            "{name} has replicated the log up to index {at} of {last_log}: wait until it has caught up"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::ids::Incarnation;

    fn voters(all: &[u64], reachable: &[u64]) -> Voters {
        let ids = |ids: &[u64]| ids.iter().copied().map(NodeId).collect();
        Voters { all: ids(all), reachable: ids(reachable) }
    }

    fn refusal(result: Result<(), MembershipError>) -> Option<Refusal> {
        match result {
            Err(MembershipError::Refused { refusal, .. }) => Some(refusal),
            _ => None,
        }
    }

    #[test]
    fn last_voter_cannot_be_removed() {
        let checked = voters(&[1], &[1]).check_loss_of(NodeId(1), "n1");
        assert_eq!(refusal(checked), Some(Refusal::LastVoter));
    }

    #[test]
    fn voter_required_for_quorum_cannot_be_removed() {
        for (all, reachable, lost, at_risk) in [
            (&[1, 2, 3][..], &[1, 2, 3][..], 2, false),
            (&[1, 2, 3], &[1, 2], 2, true),
            (&[1, 2], &[1, 2], 2, false),
            (&[1, 2, 3, 4, 5], &[1, 2, 3, 4], 4, false),
            (&[1, 2, 3, 4, 5], &[1, 2, 3], 3, true),
        ] {
            let checked = voters(all, reachable).check_loss_of(NodeId(lost), "it");
            assert_eq!(
                refusal(checked).is_some(),
                at_risk,
                "wrong decision on removing {lost} from {all:?} with {reachable:?} reachable"
            );
        }
    }

    #[test]
    fn unreachable_voter_can_be_removed_while_quorum_holds() {
        for count in 2..=9_u64 {
            let all: Vec<u64> = (1..=count).collect();
            for up in count / 2 + 1..count {
                let up: Vec<u64> = (1..=up).collect();
                assert_eq!(
                    voters(&all, &up).check_loss_of(NodeId(count), "it"),
                    Ok(()),
                    "removal should be allowed with {up:?} of {count} voters reachable"
                );
            }
        }
    }

    #[test]
    fn promotion_requires_vacancy_and_reachable_caught_up_learner() {
        let learner = |matched| Learner {
            id: NodeId(4),
            incarnation: Incarnation(1),
            matched,
            eligible: true,
            voters_in_domain: 0,
        };
        let check = |matched, reachable, voters| {
            refusal(check_promotion("n4", &learner(matched), reachable, voters, 3, 1_000))
        };
        assert_eq!(check(Some(1_000), true, 2), None);
        assert_eq!(check(Some(1_000), true, 3), Some(Refusal::VotersComplete));
        assert_eq!(check(Some(1_000), false, 2), Some(Refusal::NotReachable));
        assert_eq!(check(Some(1), true, 2), Some(Refusal::NotCaughtUp));
        assert_eq!(check(None, true, 2), Some(Refusal::NotCaughtUp));
    }
}
