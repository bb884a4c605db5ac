//! The `SetAdmission` command.

use std::fmt;

use rollcall_proto::storage as proto;

use super::LogCommand;
use crate::{
    codec::CodecError,
    model::{
        feature_level::FeatureLevel,
        ids::LogIndex,
        refusal::CommandRefusal,
        state::{Applied, State},
    },
};

/// Allows or forbids a node to join. It has no effect on a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SetAdmission {
    /// The name of a previous member, or a host that a peer certificate covers.
    pub name: String,
    pub removed: bool,
}

impl fmt::Display for SetAdmission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} join", self.name, if self.removed { "may not" } else { "may" })
    }
}

impl LogCommand for SetAdmission {
    type Message = proto::SetAdmission;
    const LEVEL: FeatureLevel = FeatureLevel::V0_4;

    fn to_proto(&self) -> proto::SetAdmission {
        proto::SetAdmission { name: self.name.clone(), removed: self.removed }
    }

    fn from_proto(message: proto::SetAdmission) -> Result<Self, CodecError> {
        Ok(Self { name: message.name, removed: message.removed })
    }

    fn apply(&self, state: &mut State, _index: LogIndex) -> Result<Applied, CommandRefusal> {
        state.founded()?.admissions.set(&self.name, self.removed);
        state.publish_cluster();
        Ok(Applied::default())
    }
}
