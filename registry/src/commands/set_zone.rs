//! The `SetZone` command.

use std::fmt;

use compact_str::CompactString;
use rollcall_proto::storage as proto;

use super::LogCommand;
use crate::{
    codec::CodecError,
    model::{
        ids::{Incarnation, LogIndex, NodeId},
        refusal::CommandRefusal,
        state::{Applied, State},
    },
};

/// Records a node's configured zone. The value outlives the incarnation, because the leader needs
/// the zone of a voter that has failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SetZone {
    pub node: NodeId,
    /// The command has no effect if the node has started a newer incarnation.
    pub incarnation: Incarnation,
    /// Empty if the node has no zone.
    pub zone: CompactString,
}

impl fmt::Display for SetZone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "zone of node {}: {:?}", self.node, self.zone)
    }
}

impl LogCommand for SetZone {
    type Message = proto::SetZone;

    fn to_proto(&self) -> proto::SetZone {
        proto::SetZone { node_id: self.node.0, incarnation: self.incarnation.0, zone: self.zone.to_string() }
    }

    fn from_proto(message: proto::SetZone) -> Result<Self, CodecError> {
        Ok(Self {
            node: NodeId(message.node_id),
            incarnation: Incarnation(message.incarnation),
            zone: message.zone.into(),
        })
    }

    fn apply(&self, state: &mut State, _index: LogIndex) -> Result<Applied, CommandRefusal> {
        let node = state.node_mut(self.node)?;
        if node.view.incarnation == self.incarnation && node.zone != self.zone {
            node.zone = self.zone.clone();
            state.publish_cluster();
        }
        Ok(Applied::default())
    }
}
