//! Why a connection ends, and how each cause is reported to the client, the router and the metrics.

use mqtt_proto::{
    v3::ConnectReturnCode,
    v5::{ConnectReasonCode, DisconnectReasonCode},
};
use rollcall_proto::device::{AttachRefused, CloseCode};
use rollcall_router::TransportEnd;

use super::decode::DecodeError;
use crate::access::AccessDenied;

/// The end of a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum End {
    /// The device did not attach.
    Refused(Refusal),
    /// The device was attached. The string describes the cause.
    Disconnected(DisconnectCause, String),
}

/// A refusal of CONNECT.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Refusal {
    pub(super) cause: RefusalCause,
    pub(super) message: String,
}

/// Why CONNECT is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RefusalCause {
    Malformed,
    TooLarge,
    Version,
    Plaintext,
    ClientId,
    UserName,
    Will,
    AuthenticationMethod,
    Credentials,
    NotAuthorized,
    /// Another client is connected with the same ID, after repeated takeovers.
    DuplicateId,
    Overloaded,
    Unavailable,
}

impl RefusalCause {
    pub(super) fn because(self, message: impl Into<String>) -> Refusal {
        Refusal { cause: self, message: message.into() }
    }

    /// Returns the CONNACK code of MQTT 3.1.1, which has none for an invalid packet.
    pub(super) fn code_v3(self) -> Option<ConnectReturnCode> {
        Some(match self {
            Self::Malformed | Self::TooLarge => return None,
            Self::Version => ConnectReturnCode::UnacceptableProtocolVersion,
            Self::ClientId => ConnectReturnCode::IdentifierRejected,
            // Not `IdentifierRejected`, after which some clients stop reconnecting.
            Self::DuplicateId | Self::Overloaded | Self::Unavailable => ConnectReturnCode::ServerUnavailable,
            Self::UserName | Self::AuthenticationMethod | Self::Credentials => {
                ConnectReturnCode::BadUserNameOrPassword
            }
            Self::Plaintext | Self::Will | Self::NotAuthorized => ConnectReturnCode::NotAuthorized,
        })
    }

    pub(super) fn code_v5(self) -> ConnectReasonCode {
        match self {
            Self::Malformed => ConnectReasonCode::MalformedPacket,
            Self::TooLarge => ConnectReasonCode::PacketTooLarge,
            Self::Version => ConnectReasonCode::UnsupportedProtocolVersion,
            Self::ClientId => ConnectReasonCode::ClientIdentifierNotValid,
            Self::UserName | Self::Credentials => ConnectReasonCode::BadUserNameOrPassword,
            Self::Will => ConnectReasonCode::TopicNameInvalid,
            Self::AuthenticationMethod => ConnectReasonCode::BadAuthMethod,
            Self::Plaintext | Self::NotAuthorized => ConnectReasonCode::NotAuthorized,
            Self::DuplicateId => ConnectReasonCode::ConnectionRateExceeded,
            Self::Overloaded => ConnectReasonCode::ServerBusy,
            Self::Unavailable => ConnectReasonCode::ServerUnavailable,
        }
    }

    /// Returns whether the same CONNECT may succeed later or on another node.
    pub(super) fn is_temporary(self) -> bool {
        matches!(self, Self::Overloaded | Self::Unavailable)
    }

    /// Returns the value of the `why` metric label.
    pub(super) fn label(self) -> &'static str {
        match self {
            Self::Malformed | Self::TooLarge => "protocol error",
            Self::Version => "version",
            Self::Plaintext => "plaintext",
            Self::ClientId => "client id",
            Self::UserName => "user name",
            Self::Will => "will",
            Self::AuthenticationMethod | Self::Credentials => "credentials",
            Self::NotAuthorized => "not authorized",
            Self::DuplicateId => "duplicate id",
            Self::Overloaded => "overloaded",
            Self::Unavailable => "unavailable",
        }
    }
}

impl From<DecodeError> for Refusal {
    fn from(error: DecodeError) -> Self {
        let cause = match error {
            DecodeError::TooLarge(_) => RefusalCause::TooLarge,
            DecodeError::Malformed(_) | DecodeError::Unexpected(_) => RefusalCause::Malformed,
        };
        cause.because(error.to_string())
    }
}

impl From<AccessDenied> for Refusal {
    fn from(denied: AccessDenied) -> Self {
        let cause = match denied {
            AccessDenied::Unauthenticated | AccessDenied::KeyRevoked => RefusalCause::Credentials,
            AccessDenied::TooManyConnections => RefusalCause::Overloaded,
            AccessDenied::IssuerUnavailable => RefusalCause::Unavailable,
            _ => RefusalCause::NotAuthorized,
        };
        cause.because(denied.to_string())
    }
}

impl From<AttachRefused> for Refusal {
    fn from(refused: AttachRefused) -> Self {
        let cause = match refused.code() {
            // The message starts with the name of the invalid field.
            CloseCode::Invalid if refused.message.starts_with("device_id") => RefusalCause::ClientId,
            CloseCode::Invalid => RefusalCause::UserName,
            CloseCode::Unauthenticated => RefusalCause::Credentials,
            CloseCode::Forbidden => RefusalCause::NotAuthorized,
            CloseCode::Superseded => RefusalCause::DuplicateId,
            CloseCode::Overloaded => RefusalCause::Overloaded,
            _ => RefusalCause::Unavailable,
        };
        cause.because(refused.message)
    }
}

/// Why the connection of an attached device ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DisconnectCause {
    /// The client sent DISCONNECT.
    Left,
    /// The network connection was closed or failed.
    Lost,
    /// The client exceeded its keep-alive interval, or was idle when the node needed a sign of life.
    Silent,
    Malformed,
    TooLarge,
    ProtocolError,
    /// A newer connection has the same device ID.
    TakenOver,
    Operator,
    /// The credentials have ended, or the device was disabled or deleted.
    NotAuthorized,
    /// The node is draining or rebalancing.
    SentAway,
    /// The node ended the session for any other reason.
    Unavailable,
}

impl DisconnectCause {
    /// Returns the reason code for an MQTT 5 client, or `None` to close without a DISCONNECT.
    ///
    /// libmosquitto stops reconnecting after any DISCONNECT, so none is sent to a client that should
    /// simply reconnect.
    pub(super) fn code_v5(self) -> Option<DisconnectReasonCode> {
        Some(match self {
            Self::Left | Self::Lost | Self::Silent | Self::Operator | Self::SentAway | Self::Unavailable => {
                return None;
            }
            Self::Malformed => DisconnectReasonCode::MalformedPacket,
            Self::TooLarge => DisconnectReasonCode::PacketTooLarge,
            Self::ProtocolError => DisconnectReasonCode::ProtocolError,
            Self::TakenOver => DisconnectReasonCode::SessionTakenOver,
            Self::NotAuthorized => DisconnectReasonCode::NotAuthorized,
        })
    }

    /// Returns the reason to record for the session, in case the router has not ended it already.
    pub(super) fn transport_end(self) -> TransportEnd {
        match self {
            Self::Left => TransportEnd::Left,
            Self::Lost | Self::TakenOver | Self::Operator | Self::Unavailable => TransportEnd::Lost,
            Self::Silent => TransportEnd::Silent,
            Self::Malformed | Self::TooLarge | Self::ProtocolError => TransportEnd::ProtocolError,
            Self::NotAuthorized | Self::SentAway => TransportEnd::SentAway,
        }
    }

    /// Returns whether the will is published. It is not if the node ends the connection of a working
    /// device, whose will could then arrive after the events of its next connection.
    pub(super) fn publishes_will(self) -> bool {
        matches!(self, Self::Left | Self::Lost | Self::Silent) || self.is_violation()
    }

    pub(super) fn is_violation(self) -> bool {
        matches!(self, Self::Malformed | Self::TooLarge | Self::ProtocolError)
    }

    /// Returns the value of the `why` metric label.
    pub(super) fn label(self) -> &'static str {
        match self {
            Self::Left => "left",
            Self::Lost => "lost",
            Self::Silent => "silent",
            Self::Malformed | Self::TooLarge | Self::ProtocolError => "protocol error",
            Self::TakenOver => "taken over",
            Self::Operator => "operator",
            Self::NotAuthorized => "not authorized",
            Self::SentAway => "sent away",
            Self::Unavailable => "unavailable",
        }
    }
}

impl From<&DecodeError> for DisconnectCause {
    fn from(error: &DecodeError) -> Self {
        match error {
            DecodeError::Malformed(_) => Self::Malformed,
            DecodeError::TooLarge(_) => Self::TooLarge,
            DecodeError::Unexpected(_) => Self::ProtocolError,
        }
    }
}

impl From<CloseCode> for DisconnectCause {
    fn from(code: CloseCode) -> Self {
        match code {
            CloseCode::GoingAway => Self::SentAway,
            CloseCode::Superseded => Self::TakenOver,
            CloseCode::Disconnected => Self::Operator,
            CloseCode::Unauthenticated | CloseCode::Forbidden => Self::NotAuthorized,
            _ => Self::Unavailable,
        }
    }
}
