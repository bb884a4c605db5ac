//! The `RemoveNode` command.

use std::fmt;

use rollcall_proto::storage as proto;

use super::LogCommand;
use crate::{
    codec::CodecError,
    model::{
        admission::host_of,
        event::Event,
        feature_level::FeatureLevel,
        ids::{LogIndex, NodeId, UnixMillis},
        refusal::CommandRefusal,
        state::{Applied, State},
    },
};

/// Removes a node permanently and ends its sessions. The id is never reused, but a new node may
/// take the name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RemoveNode {
    pub node: NodeId,
    /// The proposer's wall-clock time, recorded as the disconnect time of the node's devices.
    pub at: UnixMillis,
    /// Whether the node may join again only after an operator has admitted it.
    pub stays_out: bool,
}

impl fmt::Display for RemoveNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "remove node {}", self.node)
    }
}

impl LogCommand for RemoveNode {
    type Message = proto::RemoveNode;

    fn to_proto(&self) -> proto::RemoveNode {
        proto::RemoveNode { node_id: self.node.0, at_unix_ms: self.at.0, stays_out: self.stays_out }
    }

    fn from_proto(message: proto::RemoveNode) -> Result<Self, CodecError> {
        Ok(Self { node: NodeId(message.node_id), at: UnixMillis(message.at_unix_ms), stays_out: message.stays_out })
    }

    fn apply(&self, state: &mut State, _index: LogIndex) -> Result<Applied, CommandRefusal> {
        let mut events = Vec::from_iter(state.node_mut(self.node)?.end_incarnation(self.at, None));
        if let (Some(node), Some(cluster)) = (state.nodes.remove(&self.node), &mut state.cluster)
            && cluster.feature_level >= FeatureLevel::V0_4
        {
            cluster.admissions.record(&node.view.name, host_of(&node.view.addresses.peer), self.stays_out);
        }
        events.push(Event::NodeRemoved { node: self.node });
        state.publish_cluster();
        Ok(Applied::with(events))
    }
}
