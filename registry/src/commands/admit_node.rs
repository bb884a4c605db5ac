//! The `AdmitNode` command.
//!
//! Node ids come from a counter rather than the entry's index. Both are unique, but small ids are
//! easier to read.

use std::fmt;

use compact_str::CompactString;
use rollcall_proto::storage as proto;

use super::LogCommand;
use crate::{
    codec::{CodecError, addresses_from_proto, addresses_to_proto, bytes_to_proto, storage_id_from_proto},
    model::{
        feature_level::FeatureLevel,
        ids::{LogIndex, NodeId, StorageId},
        node::Addresses,
        refusal::CommandRefusal,
        response::Response,
        state::{Applied, State},
    },
};

/// Assigns an id to a joining node. If a member with this name already exists, its id is returned
/// instead, provided that the storage id matches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdmitNode {
    /// The node's name, which is stable across restarts.
    pub name: CompactString,
    /// The id of the node's data directory.
    pub storage: StorageId,
    pub addresses: Addresses,
    /// The newest feature level that the node supports.
    pub feature_level: FeatureLevel,
}

impl fmt::Display for AdmitNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "admit {}", self.name)
    }
}

impl LogCommand for AdmitNode {
    type Message = proto::AdmitNode;

    fn to_proto(&self) -> proto::AdmitNode {
        proto::AdmitNode {
            name: self.name.to_string(),
            storage_id: bytes_to_proto(&self.storage.to_bytes()),
            addresses: Some(addresses_to_proto(&self.addresses)),
            feature_level: self.feature_level.0,
        }
    }

    fn from_proto(message: proto::AdmitNode) -> Result<Self, CodecError> {
        Ok(Self {
            name: message.name.into(),
            storage: storage_id_from_proto(&message.storage_id)?,
            addresses: addresses_from_proto(message.addresses),
            feature_level: FeatureLevel(message.feature_level),
        })
    }

    fn apply(&self, state: &mut State, _index: LogIndex) -> Result<Applied, CommandRefusal> {
        let cluster = state.founded()?;
        let (level, next) = (cluster.feature_level, cluster.next_node);
        let is_removed = cluster.admissions.is_removed(&self.name);
        if self.feature_level < level {
            return Err(CommandRefusal::LevelTooLow { cluster: level, known: self.feature_level });
        }
        if let Some(node) = state.nodes.values_mut().find(|node| node.view.name == self.name) {
            let id = node.view.id;
            if node.view.storage != self.storage {
                return Err(CommandRefusal::NameTaken { name: self.name.to_string(), node: id });
            }
            node.view.addresses = self.addresses.clone();
            if node.holder.is_none() {
                node.view.feature_level = self.feature_level;
            }
            state.publish_cluster();
            return Ok(Response::Admitted(id).into());
        }
        if is_removed {
            return Err(CommandRefusal::Removed(self.name.to_string()));
        }
        state.founded()?.next_node = NodeId(next.0.saturating_add(1));
        let event = state.add_node(next, &self.name, self.storage, &self.addresses, self.feature_level);
        state.publish_cluster();
        Ok(Applied { response: Response::Admitted(next), events: vec![event] })
    }
}
