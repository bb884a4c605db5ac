//! Decides whether a voter can stop safely, which requires all other voters to be healthy and
//! caught up. Performs no I/O.

use crate::limits::MAX_QUORUM_CHECK_LAG;

/// The state of another voter, combined from the registry and a direct query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OtherVoter {
    pub name: String,
    /// Whether its lease is valid according to the registry.
    pub up: bool,
    pub draining: bool,
    /// `None` if the voter did not respond.
    pub answer: Option<VoterStatus>,
}

impl OtherVoter {
    /// Returns whether the voter reported that it is also waiting to stop.
    pub(super) fn is_stop_requested(&self) -> bool {
        self.answer.is_some_and(|answer| answer.stop_requested)
    }
}

/// The status that a voter reports about itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VoterStatus {
    pub ready: bool,
    /// Whether it has a leader that is in contact with a quorum.
    pub has_quorum: bool,
    /// Its last applied log index.
    pub applied: u64,
    /// Whether it is also waiting to stop.
    pub stop_requested: bool,
}

/// Returns one reason to wait for each unhealthy voter in `others`. `applied` is the last applied
/// log index of the voter that wants to stop.
pub fn waits_for(applied: u64, others: &[OtherVoter]) -> Vec<String> {
    others.iter().filter_map(|other| Some(format!("{} {}", other.name, problem(applied, other)?))).collect()
}

/// Returns whether all other voters are down or stopping, and at least one has already stopped or
/// left the cluster. In that case, either a rolling restart will bring a voter back soon, or the
/// whole cluster is shutting down.
pub(super) fn all_others_leave(others: &[OtherVoter], has_one_left: bool) -> bool {
    let has_stopped = |other: &OtherVoter| !other.up || other.answer.is_none();
    let is_stopping = |other: &OtherVoter| other.draining || other.is_stop_requested();
    (has_one_left || others.iter().any(has_stopped))
        && others.iter().all(|other| has_stopped(other) || is_stopping(other))
}

fn problem(applied: u64, other: &OtherVoter) -> Option<String> {
    if !other.up {
        return Some("is down".to_owned());
    }
    if other.draining {
        return Some("is about to stop".to_owned());
    }
    let Some(answer) = other.answer else { return Some("is not responding".to_owned()) };
    if !answer.ready {
        return Some("is not ready".to_owned());
    }
    if !answer.has_quorum {
        return Some("has no leader with a quorum".to_owned());
    }
    let behind = applied.saturating_sub(answer.applied);
    (behind > MAX_QUORUM_CHECK_LAG).then(|| format!("is {behind} log entries behind"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn healthy(name: &str) -> OtherVoter {
        let answer =
            Some(VoterStatus { ready: true, has_quorum: true, applied: 1_000, stop_requested: false });
        OtherVoter { name: name.to_owned(), up: true, draining: false, answer }
    }

    fn answers(ready: bool, has_quorum: bool, applied: u64) -> OtherVoter {
        let answer = Some(VoterStatus { ready, has_quorum, applied, stop_requested: false });
        OtherVoter { answer, ..healthy("n2") }
    }

    #[test]
    fn full_shutdown_is_detected_once_one_voter_has_stopped() {
        let to_stop = |name: &str| {
            let mut other = healthy(name);
            other.answer = other.answer.map(|answer| VoterStatus { stop_requested: true, ..answer });
            other
        };
        let down = OtherVoter { up: false, answer: None, ..healthy("n2") };
        let silent = OtherVoter { answer: None, draining: true, ..healthy("n2") };
        assert!(all_others_leave(&[down.clone(), to_stop("n3")], false));
        assert!(
            all_others_leave(&[silent, to_stop("n3")], false),
            "unresponsive draining voter should count as stopped even if not marked down"
        );
        assert!(all_others_leave(&[down.clone(), OtherVoter { draining: true, ..healthy("n3") }], false));
        assert!(
            !all_others_leave(&[down, healthy("n3")], true),
            "rollout with one node down should not count as a full shutdown"
        );
        assert!(
            !all_others_leave(&[to_stop("n2"), to_stop("n3")], false),
            "voters should take turns while none has stopped"
        );
        assert!(
            all_others_leave(&[to_stop("n2")], true),
            "voter that left the cluster should count as stopped"
        );
        assert!(!all_others_leave(&[], false), "single voter should not count as a full shutdown");
    }

    #[test]
    fn voter_may_stop_while_all_others_are_healthy() {
        assert_eq!(waits_for(1_000, &[healthy("n2"), healthy("n3")]), Vec::<String>::new());
        assert_eq!(waits_for(1_000, &[]), Vec::<String>::new(), "single voter should not wait");
        assert_eq!(waits_for(1_000 + MAX_QUORUM_CHECK_LAG, &[healthy("n2")]), Vec::<String>::new());
    }

    #[test]
    fn voter_waits_for_each_unhealthy_peer() {
        let unhealthy = [
            (OtherVoter { up: false, ..healthy("n2") }, "n2 is down"),
            (OtherVoter { draining: true, ..healthy("n2") }, "n2 is about to stop"),
            (OtherVoter { answer: None, ..healthy("n2") }, "n2 is not responding"),
            (answers(false, true, 1_000), "n2 is not ready"),
            (answers(true, false, 1_000), "n2 has no leader with a quorum"),
            (answers(true, true, 1_000 - MAX_QUORUM_CHECK_LAG - 1), "n2 is 101 log entries behind"),
        ];
        for (other, reason) in unhealthy {
            assert_eq!(waits_for(1_000, &[other, healthy("n3")]), [reason]);
        }
    }
}
