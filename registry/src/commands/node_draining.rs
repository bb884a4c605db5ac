//! The `NodeDraining` command.

use std::fmt;

use rollcall_proto::storage as proto;

use super::LogCommand;
use crate::{
    codec::{CodecError, incarnation_from_proto, incarnation_to_proto},
    model::{
        feature_level::FeatureLevel,
        ids::{Incarnation, LogIndex, NodeId},
        refusal::CommandRefusal,
        state::{Applied, State},
    },
};

/// Marks a node as draining until its next incarnation. The node accepts no new devices or calls,
/// but its sessions stay valid while the devices move to other nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeDraining {
    pub node: NodeId,
    /// The command has no effect if the node has started a newer incarnation.
    pub incarnation: Incarnation,
    /// Precondition: these other nodes must be up in the given incarnations and not draining. If
    /// two voters ask to stop concurrently, only the first in log order succeeds. May be empty.
    pub provided: Vec<(NodeId, Incarnation)>,
}

impl fmt::Display for NodeDraining {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {} draining", self.node)
    }
}

impl LogCommand for NodeDraining {
    type Message = proto::NodeDraining;
    const LEVEL: FeatureLevel = FeatureLevel::FIRST;

    fn to_proto(&self) -> proto::NodeDraining {
        proto::NodeDraining {
            node_id: self.node.0,
            incarnation: self.incarnation.0,
            provided: self.provided.iter().map(incarnation_to_proto).collect(),
        }
    }

    fn from_proto(message: proto::NodeDraining) -> Result<Self, CodecError> {
        Ok(Self {
            node: NodeId(message.node_id),
            incarnation: Incarnation(message.incarnation),
            provided: message.provided.iter().map(incarnation_from_proto).collect(),
        })
    }

    fn apply(&self, state: &mut State, _index: LogIndex) -> Result<Applied, CommandRefusal> {
        let is_serving = |(id, incarnation): &(NodeId, Incarnation)| {
            let node = state.nodes.get(id).map(|node| &node.view);
            node.is_some_and(|node| node.up && !node.draining && node.incarnation == *incarnation)
        };
        let missing = self.provided.iter().find(|other| !is_serving(other)).map(|(id, _)| *id);
        let node = state.node_mut(self.node)?;
        if !node.view.up || node.view.incarnation != self.incarnation || node.view.draining {
            return Ok(Applied::default());
        }
        if let Some(other) = missing {
            return Err(CommandRefusal::NotInTurn(other));
        }
        node.view.draining = true;
        state.publish_cluster();
        Ok(Applied::default())
    }
}
