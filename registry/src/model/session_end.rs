//! When and why a device's session ended. This is only displayed: no Raft entry may depend on it, because
//! the replicas of version 0.3.0 do not have it.

use rollcall_proto::api;

use super::ids::{Epoch, NodeId, UnixMillis};

/// The most recent end of a device's session, as stored in its record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LastEnd {
    pub epoch: Epoch,
    /// The holder, or 0 if it is unknown.
    pub node: NodeId,
    /// When the session ended, or 0 if the time is unknown.
    pub at: UnixMillis,
    pub ending: Ending,
}

impl LastEnd {
    /// Returns whether another node has ended the session, and its holder has not added its details yet.
    pub fn lacks_details(&self) -> bool {
        self.ending.last_seen == UnixMillis(0)
            && matches!(
                self.ending.reason,
                EndReason::Superseded | EndReason::Forbidden | EndReason::Operator
            )
    }
}

/// The details of a session's end that its holder has observed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Ending {
    pub reason: EndReason,
    /// When the holder last received data from the device, or 0 if the time is unknown.
    pub last_seen: UnixMillis,
}

impl From<EndReason> for Ending {
    fn from(reason: EndReason) -> Self {
        Self { reason, last_seen: UnixMillis(0) }
    }
}

/// Why a session or a connection ended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum EndReason {
    /// The reason was not recorded.
    #[default]
    Closed,
    /// The agent ended the session.
    Left,
    /// The connection was lost, and the device did not resume in time.
    ConnectionLost,
    /// The connection was silent for two heartbeat intervals, and the device did not resume in
    /// time.
    Silent,
    /// A newer session replaced this one.
    Superseded,
    /// An operator disconnected the device.
    Operator,
    /// The device was disabled.
    Forbidden,
    /// The connection's credential stopped being valid.
    CredentialEnded(CredentialEnd),
    /// The device resumed its session on a new connection before the old one was found to be lost.
    Reconnected,
    /// The holder shut down.
    NodeStopped,
    /// The holder failed, or lost its lease.
    NodeLost,
    /// The node disconnected a device that cannot move by itself, so that it reconnects elsewhere.
    SentAway,
    /// The agent violated the device protocol.
    ProtocolError,
    /// The agent did not read its frames fast enough.
    TooSlow,
}

/// Why the credential of a connection stopped being valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CredentialEnd {
    Expired,
    /// The credential was revoked, deleted or is no longer trusted.
    Revoked,
    /// The credential is still accepted, but has different permissions.
    PermissionsChanged,
    /// The credential is a JWT whose issuer's keys the node cannot fetch.
    Unverifiable,
}

impl CredentialEnd {
    /// All values, in the order of their discriminants.
    pub const ALL: [Self; 4] = [Self::Expired, Self::Revoked, Self::PermissionsChanged, Self::Unverifiable];
}

impl EndReason {
    /// Converts the reason to its protobuf representation.
    pub fn to_proto(self) -> api::DisconnectReason {
        match self {
            Self::Closed | Self::SentAway => api::DisconnectReason::Closed,
            Self::Left => api::DisconnectReason::Left,
            Self::ConnectionLost => api::DisconnectReason::ConnectionLost,
            Self::Silent => api::DisconnectReason::Silent,
            Self::Superseded => api::DisconnectReason::Superseded,
            Self::Operator => api::DisconnectReason::Operator,
            Self::Forbidden | Self::CredentialEnded(_) => api::DisconnectReason::Forbidden,
            Self::Reconnected => api::DisconnectReason::Reconnected,
            Self::NodeStopped => api::DisconnectReason::NodeStopped,
            Self::NodeLost => api::DisconnectReason::NodeLost,
            Self::ProtocolError => api::DisconnectReason::ProtocolError,
            Self::TooSlow => api::DisconnectReason::TooSlow,
        }
    }

    /// Returns the name of the reason in the API, such as `CONNECTION_LOST`.
    pub fn name(self) -> &'static str {
        self.to_proto().as_str_name().trim_start_matches("DISCONNECT_REASON_")
    }

    /// Returns a human-readable description.
    pub fn describe(self) -> &'static str {
        match self {
            Self::Closed => "the node closed the session; the reason was not recorded",
            Self::Left => "the agent closed the session",
            Self::ConnectionLost => "the connection was lost",
            Self::Silent => "the device sent nothing within its heartbeat timeout",
            Self::Superseded => "a newer session of the device took over",
            Self::Reconnected => "the device resumed its session on a new connection",
            Self::Operator => "an operator disconnected the device",
            Self::Forbidden => "an administrator disabled the device",
            Self::CredentialEnded(CredentialEnd::Expired) => "the device's credentials expired",
            Self::CredentialEnded(CredentialEnd::Revoked) => "the device's credentials were revoked",
            Self::CredentialEnded(CredentialEnd::PermissionsChanged) => "the device's permissions changed",
            Self::CredentialEnded(CredentialEnd::Unverifiable) => "the device's token could not be verified",
            Self::NodeStopped => "the node that held the session shut down",
            Self::NodeLost => "the node that held the session went down",
            Self::SentAway => "the node disconnected the device to move it to another node",
            Self::ProtocolError => "the agent violated the protocol",
            Self::TooSlow => "the agent did not read its connection fast enough",
        }
    }
}
