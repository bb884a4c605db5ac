//! Converts membership changes, their results and record refusals to and from `rollcall.peer.v1`.

use std::time::Duration;

use rollcall_proto::peer::{
    self, MembershipRefusal, change_membership_request as request, change_membership_response as response,
    record_refusal,
};

use super::changes::MembershipChangeError;
use crate::{
    health::peers::Report,
    membership::change::{MembershipChange, MembershipChanged, MembershipError, Refusal},
    model::{
        ids::{Etag, LogIndex, NodeId, UnixMillis},
        refusal::RecordRefusal,
    },
    raft::consensus::LeaderError,
};

pub(crate) fn change_to_proto(change: &MembershipChange) -> peer::ChangeMembershipRequest {
    let stays_out = matches!(change, MembershipChange::Remove(_));
    let change = match change.clone() {
        MembershipChange::Remove(name) | MembershipChange::Forget(name) => request::Change::Remove(name),
        MembershipChange::Promote(name) => request::Change::Promote(name),
        MembershipChange::Demote(name) => request::Change::Demote(name),
        MembershipChange::ReleaseVote(name) => request::Change::ReleaseVote(name),
        MembershipChange::TransferLeadership(to) => {
            request::Change::TransferLeadership(to.unwrap_or_default())
        }
    };
    peer::ChangeMembershipRequest { change: Some(change), stays_out }
}

/// The inverse of [`change_to_proto`]. Returns `None` for a change that this version does not
/// support.
pub(crate) fn change_from_proto(request: peer::ChangeMembershipRequest) -> Option<MembershipChange> {
    Some(match request.change? {
        request::Change::Remove(name) if request.stays_out => MembershipChange::Remove(name),
        request::Change::Remove(name) => MembershipChange::Forget(name),
        request::Change::Promote(name) => MembershipChange::Promote(name),
        request::Change::Demote(name) => MembershipChange::Demote(name),
        request::Change::ReleaseVote(name) => MembershipChange::ReleaseVote(name),
        request::Change::TransferLeadership(to) => {
            MembershipChange::TransferLeadership(Some(to).filter(|to| !to.is_empty()))
        }
    })
}

/// Encodes the leader's result. Returns an error message if the outcome is unknown.
pub(crate) fn changed_to_proto(
    outcome: Result<MembershipChanged, MembershipChangeError>,
) -> Result<peer::ChangeMembershipResponse, String> {
    let result = match outcome {
        Ok(changed) => response::Result::Changed(peer::MembershipChanged {
            node_id: changed.node.0,
            index: changed.index.0,
            term: changed.term,
            former_leader_id: changed.former_leader.map_or(0, |leader| leader.0),
        }),
        Err(MembershipChangeError::Leader(LeaderError::NotLeader(leader))) => {
            response::Result::LeaderId(leader.map_or(0, |leader| leader.0))
        }
        Err(MembershipChangeError::Refused(MembershipError::Refused { refusal, message })) => {
            response::Result::Refused(peer::MembershipRefused { reason: reason(refusal).into(), message })
        }
        Err(error @ (MembershipChangeError::Leader(_) | MembershipChangeError::Refused(_))) => {
            return Err(error.to_string());
        }
    };
    Ok(peer::ChangeMembershipResponse { result: Some(result) })
}

pub(crate) fn changed_from_proto(
    response: peer::ChangeMembershipResponse,
) -> Result<MembershipChanged, MembershipChangeError> {
    let node = |id| (id != 0).then_some(NodeId(id));
    match response.result {
        Some(response::Result::Changed(changed)) => Ok(MembershipChanged {
            node: NodeId(changed.node_id),
            index: LogIndex(changed.index),
            term: changed.term,
            former_leader: node(changed.former_leader_id),
        }),
        Some(response::Result::LeaderId(leader)) => Err(LeaderError::NotLeader(node(leader)).into()),
        Some(response::Result::Refused(refused)) => match refusal(refused.reason()) {
            Some(refusal) => Err(refusal.because(refused.message).into()),
            None => Err(LeaderError::Unknown(refused.message).into()),
        },
        None => Err(LeaderError::Unknown("the peer sent an empty response".to_owned()).into()),
    }
}

pub(crate) fn record_refusal_to_proto(rejection: RecordRefusal) -> peer::RecordRefusal {
    use record_refusal::Reason;
    let reason = match rejection {
        RecordRefusal::Exists { etag } => Reason::Exists(etag.0),
        RecordRefusal::Missing => Reason::Missing(peer::NoSuchRecord {}),
        RecordRefusal::EtagMismatch { current } => Reason::Etag(current.0),
        RecordRefusal::GroupsChanged => Reason::GroupsChanged(peer::GroupsChanged {}),
    };
    peer::RecordRefusal { reason: Some(reason) }
}

/// The inverse of [`record_refusal_to_proto`]. Returns `None` for a reason that this version does
/// not support.
pub(crate) fn record_refusal_from_proto(refusal: &peer::RecordRefusal) -> Option<RecordRefusal> {
    use record_refusal::Reason;
    Some(match refusal.reason.as_ref()? {
        Reason::Exists(etag) => RecordRefusal::Exists { etag: Etag(*etag) },
        Reason::Missing(_) => RecordRefusal::Missing,
        Reason::Etag(etag) => RecordRefusal::EtagMismatch { current: Etag(*etag) },
        Reason::GroupsChanged(_) => RecordRefusal::GroupsChanged,
    })
}

fn reason(refusal: Refusal) -> MembershipRefusal {
    match refusal {
        Refusal::UnknownNode => MembershipRefusal::UnknownNode,
        Refusal::LastVoter => MembershipRefusal::LastVoter,
        Refusal::QuorumAtRisk => MembershipRefusal::QuorumAtRisk,
        Refusal::ChangeInProgress => MembershipRefusal::ChangeInProgress,
        Refusal::VotersComplete => MembershipRefusal::VotersComplete,
        Refusal::NotCaughtUp => MembershipRefusal::NotCaughtUp,
        Refusal::NotAVoter => MembershipRefusal::NotAVoter,
        Refusal::NotReachable => MembershipRefusal::NotReachable,
        Refusal::NoOtherVoter => MembershipRefusal::NoOtherVoter,
    }
}

fn refusal(reason: MembershipRefusal) -> Option<Refusal> {
    Some(match reason {
        MembershipRefusal::Unspecified => return None,
        MembershipRefusal::UnknownNode => Refusal::UnknownNode,
        MembershipRefusal::LastVoter => Refusal::LastVoter,
        MembershipRefusal::QuorumAtRisk => Refusal::QuorumAtRisk,
        MembershipRefusal::ChangeInProgress => Refusal::ChangeInProgress,
        MembershipRefusal::VotersComplete => Refusal::VotersComplete,
        MembershipRefusal::NotCaughtUp => Refusal::NotCaughtUp,
        MembershipRefusal::NotAVoter => Refusal::NotAVoter,
        MembershipRefusal::NotReachable => Refusal::NotReachable,
        MembershipRefusal::NoOtherVoter => Refusal::NoOtherVoter,
    })
}

pub(crate) fn report_to_proto(report: &Report) -> peer::ProbeResponse {
    peer::ProbeResponse {
        clock_unix_ms: report.clock.0,
        disk_latency_ms: u64::try_from(report.disk_latency.as_millis()).unwrap_or(u64::MAX),
        write_pending_ms: u64::try_from(report.write_pending.as_millis()).unwrap_or(u64::MAX),
        serving: report.is_serving,
        in_contact: report.in_contact.iter().map(|node| node.0).collect(),
        connected: report.connected.iter().map(|node| node.0).collect(),
        clear: report.clear.iter().map(|node| node.0).collect(),
        data_lost: report.is_data_lost,
        receiving: report.is_receiving,
        started_unix_ms: report.started.0,
        padding: Default::default(),
    }
}

pub(crate) fn report_from_proto(report: peer::ProbeResponse) -> Report {
    Report {
        clock: UnixMillis(report.clock_unix_ms),
        disk_latency: Duration::from_millis(report.disk_latency_ms),
        write_pending: Duration::from_millis(report.write_pending_ms),
        is_serving: report.serving,
        in_contact: report.in_contact.into_iter().map(NodeId).collect(),
        connected: report.connected.into_iter().map(NodeId).collect(),
        clear: report.clear.into_iter().map(NodeId).collect(),
        is_data_lost: report.data_lost,
        is_receiving: report.receiving,
        started: UnixMillis(report.started_unix_ms),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_refusals_round_trip() {
        let (etag, current) = (Etag(u64::MAX), Etag(0));
        for rejection in [
            RecordRefusal::Exists { etag },
            RecordRefusal::Missing,
            RecordRefusal::EtagMismatch { current },
            RecordRefusal::GroupsChanged,
        ] {
            assert_eq!(record_refusal_from_proto(&record_refusal_to_proto(rejection)), Some(rejection));
        }
        assert_eq!(record_refusal_from_proto(&peer::RecordRefusal { reason: None }), None);
    }
}
