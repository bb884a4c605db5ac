//! The `SetPolicy` command.

use std::{fmt, time::Duration};

use rollcall_proto::storage as proto;

use super::LogCommand;
use crate::{
    codec::{
        CodecError, record_ttl_from_proto, record_ttl_to_proto, registration_from_proto,
        registration_to_proto,
    },
    model::{
        ids::LogIndex,
        policy::RegistrationMode,
        refusal::CommandRefusal,
        state::{Applied, State},
    },
};

/// Updates the registration policy. Fields that are `None` stay unchanged, and open sessions are
/// not affected.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SetPolicy {
    /// Which devices may attach.
    pub registration: Option<RegistrationMode>,
    /// How long a device's record is kept after its last session, unless it is administrator-owned.
    /// Must be a non-zero whole number of milliseconds.
    pub record_ttl: Option<Duration>,
}

impl fmt::Display for SetPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("set registration policy")
    }
}

impl LogCommand for SetPolicy {
    type Message = proto::SetPolicy;

    fn to_proto(&self) -> proto::SetPolicy {
        let registration = self.registration.map(registration_to_proto);
        proto::SetPolicy {
            registration: registration.unwrap_or(proto::RegistrationMode::Unspecified).into(),
            record_ttl_ms: self.record_ttl.map_or(0, record_ttl_to_proto),
        }
    }

    fn from_proto(message: proto::SetPolicy) -> Result<Self, CodecError> {
        Ok(Self {
            registration: registration_from_proto(message.registration)?,
            record_ttl: record_ttl_from_proto(message.record_ttl_ms),
        })
    }

    fn apply(&self, state: &mut State, _index: LogIndex) -> Result<Applied, CommandRefusal> {
        let policy = &mut state.founded()?.settings.registration_policy;
        policy.registration = self.registration.unwrap_or(policy.registration);
        policy.record_ttl = self.record_ttl.unwrap_or(policy.record_ttl);
        state.publish_cluster();
        Ok(Applied::default())
    }
}
