//! The `RevokeEnrolment` command.

use std::{fmt, sync::Arc};

use rollcall_proto::storage::{self as proto, revoke_enrolment::What};

use super::LogCommand;
use crate::{
    codec::{CodecError, bytes_to_proto, device_key_from_proto, device_key_to_proto},
    model::{
        enrolment::TokenDigest,
        ids::{DeviceKey, LogIndex},
        refusal::{CommandRefusal, RecordRefusal},
        state::{Applied, State},
    },
};

/// Revokes an enrolment token or a device's key. When a key is revoked, the holder ends the
/// device's session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RevokeEnrolment {
    /// A token. Devices that have enrolled with it keep their keys.
    Token(TokenDigest),
    /// A device's key.
    Device(DeviceKey),
}

impl fmt::Display for RevokeEnrolment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Token(token) => write!(f, "revoke enrolment token {token}"),
            Self::Device(device) => write!(f, "revoke key of {device}"),
        }
    }
}

impl LogCommand for RevokeEnrolment {
    type Message = proto::RevokeEnrolment;

    fn to_proto(&self) -> proto::RevokeEnrolment {
        let what = match self {
            Self::Token(token) => What::TokenSha256(bytes_to_proto(&token.0)),
            Self::Device(device) => What::Device(device_key_to_proto(device)),
        };
        proto::RevokeEnrolment { what: Some(what) }
    }

    fn from_proto(message: proto::RevokeEnrolment) -> Result<Self, CodecError> {
        Ok(match message.what.ok_or(CodecError::UnknownKind("an enrolment"))? {
            What::TokenSha256(token) => Self::Token(TokenDigest::from_proto(&token)?),
            What::Device(device) => Self::Device(device_key_from_proto(Some(device))?),
        })
    }

    fn apply(&self, state: &mut State, _index: LogIndex) -> Result<Applied, CommandRefusal> {
        let enrolments = Arc::make_mut(&mut state.founded()?.settings.enrolments);
        let existed = match self {
            Self::Token(token) => enrolments.remove_tokens(|digest, _| digest == token),
            Self::Device(device) => enrolments.unbind(device),
        };
        if !existed {
            return Err(RecordRefusal::Missing.into());
        }
        state.publish_cluster();
        Ok(Applied::default())
    }
}
