//! The `SetSuffrage` command.

use std::fmt;

use rollcall_proto::storage as proto;

use super::LogCommand;
use crate::{
    codec::CodecError,
    model::{
        ids::{LogIndex, NodeId},
        node::Promotion,
        refusal::CommandRefusal,
        state::{Applied, State},
    },
};

/// Sets whether a node may be promoted to voter automatically. The voter set itself is part of the
/// Raft membership.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SetSuffrage {
    pub node: NodeId,
    pub promotion: Promotion,
}

impl fmt::Display for SetSuffrage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "promotion of node {}: {:?}", self.node, self.promotion)
    }
}

impl LogCommand for SetSuffrage {
    type Message = proto::SetSuffrage;

    fn to_proto(&self) -> proto::SetSuffrage {
        let suffrage = match self.promotion {
            Promotion::Automatic => proto::Suffrage::Automatic,
            Promotion::Manual => proto::Suffrage::Withheld,
        };
        proto::SetSuffrage { node_id: self.node.0, suffrage: suffrage.into() }
    }

    fn from_proto(message: proto::SetSuffrage) -> Result<Self, CodecError> {
        let promotion = match proto::Suffrage::try_from(message.suffrage) {
            Ok(proto::Suffrage::Automatic) => Promotion::Automatic,
            Ok(proto::Suffrage::Withheld) => Promotion::Manual,
            Ok(proto::Suffrage::Unspecified) => return Err(CodecError::Missing("a suffrage")),
            Err(_) => return Err(CodecError::UnknownKind("a suffrage")),
        };
        Ok(Self { node: NodeId(message.node_id), promotion })
    }

    fn apply(&self, state: &mut State, _index: LogIndex) -> Result<Applied, CommandRefusal> {
        state.node_mut(self.node)?.view.promotion = self.promotion;
        state.publish_cluster();
        Ok(Applied::default())
    }
}
