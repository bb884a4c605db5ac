//! Pure rules that decide whether an attach resumes the device's session or opens a new one.

use rollcall_registry::model::ids::{AttachNumber, ClusterId, Epoch, InstanceId};

/// What an attach claims about the session that it wants to resume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ResumeClaim {
    pub(crate) instance: InstanceId,
    /// The agent's sequence number for this attach.
    pub(crate) attach_number: AttachNumber,
    /// Epoch of the agent's latest session, or 0 if it has had none.
    pub(crate) epoch: Epoch,
    /// The cluster of that session, or `None` if the cluster ID is malformed.
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) token: TokenCheck,
    pub(crate) streams: Streams,
}

/// The result of verifying a resume token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TokenCheck {
    /// The token matches the device and epoch.
    Genuine,
    /// The token is invalid or missing.
    Wrong,
}

/// How many connections the agent reports using.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Streams {
    /// Only this connection.
    One,
    /// The agent is moving to a new connection and may still send results on the old one.
    Several,
}

/// The device's existing session on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct HeldSession {
    pub(crate) instance: InstanceId,
    /// Sequence number of the attach that opened or last resumed the session.
    pub(crate) attach_number: AttachNumber,
    pub(crate) epoch: Epoch,
    /// The epoch in the device's registry record, or `None` if the record has no valid session on
    /// this node.
    pub(crate) row: Option<Epoch>,
    pub(crate) profile: ProfileChange,
}

/// Whether the profile in the attach differs from the session's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProfileChange {
    Same,
    /// The new profile has to be committed so that all nodes see it.
    Changed,
}

/// How to handle an attach.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Decision {
    /// Resume the session with its current epoch.
    Resume,
    /// Open a new session.
    OpenNew,
    /// Refuse the attach, because the agent has made a later one.
    Outdated,
}

/// Decides how to handle `claim`. `cluster` is this node's cluster, and the node must hold its
/// lease.
pub(crate) fn decide(claim: &ResumeClaim, held: &HeldSession, cluster: ClusterId) -> Decision {
    let same = claim.epoch == held.epoch && claim.cluster == Some(cluster) && claim.instance == held.instance;
    if !same || claim.token == TokenCheck::Wrong || held.row != Some(held.epoch) {
        return Decision::OpenNew;
    }
    if claim.attach_number <= held.attach_number {
        return Decision::Outdated;
    }
    match (claim.streams, held.profile) {
        (Streams::One, ProfileChange::Same) => Decision::Resume,
        (Streams::Several, _) | (_, ProfileChange::Changed) => Decision::OpenNew,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: ClusterId = ClusterId(7);

    fn claim() -> ResumeClaim {
        ResumeClaim {
            instance: InstanceId(5),
            attach_number: AttachNumber(3),
            epoch: Epoch(90),
            cluster: Some(CLUSTER),
            token: TokenCheck::Genuine,
            streams: Streams::One,
        }
    }

    fn held() -> HeldSession {
        HeldSession {
            instance: InstanceId(5),
            attach_number: AttachNumber(2),
            epoch: Epoch(90),
            row: Some(Epoch(90)),
            profile: ProfileChange::Same,
        }
    }

    #[test]
    fn same_agent_resumes_its_newest_session() {
        assert_eq!(decide(&claim(), &held(), CLUSTER), Decision::Resume);
    }

    #[test]
    fn any_mismatch_opens_new_session() {
        let claims = [
            ResumeClaim { instance: InstanceId(6), ..claim() },
            ResumeClaim { epoch: Epoch(89), ..claim() },
            ResumeClaim { epoch: Epoch(91), ..claim() },
            ResumeClaim { cluster: Some(ClusterId(8)), ..claim() },
            ResumeClaim { cluster: None, ..claim() },
            ResumeClaim { token: TokenCheck::Wrong, ..claim() },
            ResumeClaim { streams: Streams::Several, ..claim() },
        ];
        for claim in claims {
            assert_eq!(decide(&claim, &held(), CLUSTER), Decision::OpenNew, "{claim:?}");
        }
        let sessions = [
            HeldSession { row: Some(Epoch(91)), ..held() },
            HeldSession { row: None, ..held() },
            HeldSession { profile: ProfileChange::Changed, ..held() },
        ];
        for held in sessions {
            assert_eq!(decide(&claim(), &held, CLUSTER), Decision::OpenNew, "{held:?}");
        }
    }

    #[test]
    fn outdated_attach_is_refused() {
        for number in [1, 2] {
            let claim = ResumeClaim { attach_number: AttachNumber(number), ..claim() };
            assert_eq!(decide(&claim, &held(), CLUSTER), Decision::Outdated);
        }
        let overtaken = ResumeClaim { attach_number: AttachNumber(1), ..claim() };
        let stolen = ResumeClaim { token: TokenCheck::Wrong, ..overtaken };
        assert_eq!(
            decide(&stolen, &held(), CLUSTER),
            Decision::OpenNew,
            "outdated attach with a wrong token should be left to the registry"
        );
    }
}
