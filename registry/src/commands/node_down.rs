//! The `NodeDown` command.

use std::fmt;

use rollcall_proto::storage as proto;

use super::LogCommand;
use crate::{
    codec::{CodecError, log_floor_from_proto, log_floor_to_proto},
    model::{
        feature_level::FeatureLevel,
        ids::{Incarnation, LogIndex, NodeId, UnixMillis},
        node::LogFloor,
        refusal::CommandRefusal,
        state::{Applied, State},
    },
};

/// Ends a node's incarnation, and with it all sessions that the node holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeDown {
    pub node: NodeId,
    /// The incarnation to end. The command has no effect if the node has started a newer one.
    pub incarnation: Incarnation,
    pub reason: NodeDownReason,
    /// The proposer's wall-clock time, recorded as the disconnect time of the node's devices.
    pub at: UnixMillis,
    /// The log position that the leader has seen the node persist. Used to detect a rolled-back
    /// disk when the node returns.
    pub min_log_position: Option<LogFloor>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeDownReason {
    LeaseLapsed,
    /// The node shut down gracefully.
    Stopped,
}

impl fmt::Display for NodeDown {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {} down (incarnation {})", self.node, self.incarnation)
    }
}

impl LogCommand for NodeDown {
    type Message = proto::NodeDown;
    const LEVEL: FeatureLevel = FeatureLevel::FIRST;

    fn to_proto(&self) -> proto::NodeDown {
        let reason = match self.reason {
            NodeDownReason::LeaseLapsed => proto::NodeDownReason::LeaseLapsed,
            NodeDownReason::Stopped => proto::NodeDownReason::Stopped,
        };
        proto::NodeDown {
            node_id: self.node.0,
            incarnation: self.incarnation.0,
            reason: reason.into(),
            floor: self.min_log_position.map(log_floor_to_proto),
            at_unix_ms: self.at.0,
        }
    }

    fn from_proto(message: proto::NodeDown) -> Result<Self, CodecError> {
        let reason = match proto::NodeDownReason::try_from(message.reason) {
            Ok(proto::NodeDownReason::LeaseLapsed) => NodeDownReason::LeaseLapsed,
            Ok(proto::NodeDownReason::Stopped) => NodeDownReason::Stopped,
            Ok(proto::NodeDownReason::Unspecified) => return Err(CodecError::Missing("a reason")),
            Err(_) => return Err(CodecError::UnknownKind("a reason")),
        };
        Ok(Self {
            node: NodeId(message.node_id),
            incarnation: Incarnation(message.incarnation),
            reason,
            at: UnixMillis(message.at_unix_ms),
            min_log_position: message.floor.map(log_floor_from_proto),
        })
    }

    /// Modifies no device rows, however many sessions end, because rows refer to a shared `Holder`.
    fn apply(&self, state: &mut State, _index: LogIndex) -> Result<Applied, CommandRefusal> {
        let node = state.node_mut(self.node)?;
        if !node.view.up || node.view.incarnation != self.incarnation {
            return Ok(Applied::default());
        }
        node.view.min_log_position = node.view.min_log_position.max(self.min_log_position);
        let ended = node.end_incarnation(self.at, Some(self.reason));
        state.publish_cluster();
        Ok(Applied::with(Vec::from_iter(ended)))
    }
}
