//! The `EnrolDevice` command.

use std::{fmt, sync::Arc};

use rollcall_proto::storage as proto;

use super::LogCommand;
use crate::{
    codec::{CodecError, bytes_to_proto, device_key_from_proto, device_key_to_proto},
    limits::ENROLMENTS,
    model::{
        enrolment::{Enrolment, PublicKey, TokenDigest},
        ids::{DeviceKey, LogIndex, UnixMillis},
        refusal::{CommandRefusal, RecordRefusal},
        state::{Applied, State},
    },
};

/// Consumes one use of an enrolment token and binds the device to its public key.
///
/// Idempotent: the entry has no effect if the device already has this key from this token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EnrolDevice {
    pub token: TokenDigest,
    pub device: DeviceKey,
    pub key: PublicKey,
    /// The proposer's wall-clock time.
    pub at: UnixMillis,
}

impl fmt::Display for EnrolDevice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "enrol {}", self.device)
    }
}

impl LogCommand for EnrolDevice {
    type Message = proto::EnrolDevice;

    fn to_proto(&self) -> proto::EnrolDevice {
        proto::EnrolDevice {
            token_sha256: bytes_to_proto(&self.token.0),
            device: Some(device_key_to_proto(&self.device)),
            public_key: bytes_to_proto(self.key.as_bytes()),
            at_unix_ms: self.at.0,
        }
    }

    fn from_proto(message: proto::EnrolDevice) -> Result<Self, CodecError> {
        Ok(Self {
            token: TokenDigest::from_proto(&message.token_sha256)?,
            device: device_key_from_proto(message.device)?,
            key: PublicKey::from_proto(&message.public_key)?,
            at: UnixMillis(message.at_unix_ms),
        })
    }

    /// A token that does not permit this enrolment is reported as missing. The proposer finds the
    /// reason in its own replica.
    fn apply(&self, state: &mut State, _index: LogIndex) -> Result<Applied, CommandRefusal> {
        let enrolments = &mut state.founded()?.settings.enrolments;
        let bound = enrolments.devices.get(&self.device).map(AsRef::as_ref);
        if bound.is_some_and(|bound| bound.token == self.token && bound.key == self.key) {
            return Ok(Applied::default());
        }
        let token = enrolments.check(&self.token, &self.device, self.at);
        let groups = token.map_err(|_| RecordRefusal::Missing)?.groups.clone();
        if enrolments.len_with(&self.device) > ENROLMENTS {
            return Err(CommandRefusal::TooManyEnrolments);
        }
        let enrolments = Arc::make_mut(enrolments);
        enrolments.use_token(self.token);
        let enrolment = Enrolment { key: self.key, groups, token: self.token, since: self.at };
        enrolments.bind(self.device.clone(), enrolment);
        state.publish_cluster();
        Ok(Applied::default())
    }
}
