//! Encoding of the ends of sessions.

use rollcall_proto::storage::{SessionEndReason as Stored, SessionEndRecord};

use crate::model::{
    ids::{Epoch, NodeId, UnixMillis},
    session_end::{CredentialEnd, EndReason, Ending, LastEnd},
};

/// The reasons that are stored. The others end only a connection, or are unknown.
const REASONS: [(EndReason, Stored); 15] = [
    (EndReason::Left, Stored::Left),
    (EndReason::ConnectionLost, Stored::ConnectionLost),
    (EndReason::Silent, Stored::Silent),
    (EndReason::Superseded, Stored::Superseded),
    (EndReason::Operator, Stored::Operator),
    (EndReason::Forbidden, Stored::Disabled),
    (EndReason::CredentialEnded(CredentialEnd::Expired), Stored::CredentialsExpired),
    (EndReason::CredentialEnded(CredentialEnd::Revoked), Stored::CredentialsRevoked),
    (EndReason::CredentialEnded(CredentialEnd::PermissionsChanged), Stored::PermissionsChanged),
    (EndReason::CredentialEnded(CredentialEnd::Unverifiable), Stored::CredentialsUnverifiable),
    (EndReason::NodeStopped, Stored::NodeStopped),
    (EndReason::NodeLost, Stored::NodeLost),
    (EndReason::SentAway, Stored::SentAway),
    (EndReason::ProtocolError, Stored::ProtocolError),
    (EndReason::TooSlow, Stored::TooSlow),
];

pub(crate) fn end_reason_to_proto(reason: EndReason) -> i32 {
    REASONS.iter().find(|(known, _)| *known == reason).map_or(0, |(_, stored)| *stored as i32)
}

pub(crate) fn ending_from_proto(reason: i32, last_seen_unix_ms: u64) -> Ending {
    let reason = REASONS.iter().find(|(_, stored)| *stored as i32 == reason).map(|(known, _)| *known);
    Ending { reason: reason.unwrap_or_default(), last_seen: UnixMillis(last_seen_unix_ms) }
}

pub(super) fn last_end_to_proto(end: LastEnd) -> SessionEndRecord {
    SessionEndRecord {
        epoch: end.epoch.0,
        node_id: end.node.0,
        at_unix_ms: end.at.0,
        reason: end_reason_to_proto(end.ending.reason),
        last_seen_unix_ms: end.ending.last_seen.0,
    }
}

pub(super) fn last_end_from_proto(record: SessionEndRecord) -> LastEnd {
    LastEnd {
        epoch: Epoch(record.epoch),
        node: NodeId(record.node_id),
        at: UnixMillis(record.at_unix_ms),
        ending: ending_from_proto(record.reason, record.last_seen_unix_ms),
    }
}
