//! The `NodeUp` command.

use std::{cmp::Ordering, fmt, sync::Arc};

use compact_str::CompactString;
use rollcall_proto::storage as proto;

use super::LogCommand;
use crate::{
    codec::{CodecError, addresses_from_proto, addresses_to_proto, bytes_to_proto, storage_id_from_proto},
    model::{
        event::Event,
        feature_level::FeatureLevel,
        ids::{BootCounter, Incarnation, LogIndex, NodeId, RegistrationCounter, StorageId, UnixMillis},
        node::Addresses,
        refusal::CommandRefusal,
        response::Response,
        state::{Applied, Node, State},
    },
    view::holder::Holder,
};

/// Begins a new incarnation of a node, at startup or after its lease lapsed.
///
/// A node's registrations are ordered by `(boot, registration)`. A duplicate of the latest one
/// returns the same incarnation and an older one is rejected, so a delayed duplicate never ends
/// sessions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeUp {
    pub node: NodeId,
    /// The id of the node's data directory.
    pub storage: StorageId,
    /// The number of times that the node has started.
    pub boot: BootCounter,
    /// The number of times that the node has registered since its process started.
    pub registration: RegistrationCounter,
    pub addresses: Addresses,
    /// The Rollcall version that the node runs.
    pub version: CompactString,
    /// The proposer's wall-clock time, recorded as the end of the previous incarnation if that is
    /// still up.
    pub at: UnixMillis,
    /// The newest feature level that the node supports.
    pub feature_level: FeatureLevel,
}

impl fmt::Display for NodeUp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {} up (boot {}, registration {})", self.node, self.boot, self.registration)
    }
}

impl LogCommand for NodeUp {
    type Message = proto::NodeUp;
    const LEVEL: FeatureLevel = FeatureLevel::FIRST;

    fn to_proto(&self) -> proto::NodeUp {
        proto::NodeUp {
            node_id: self.node.0,
            storage_id: bytes_to_proto(&self.storage.to_bytes()),
            boot_counter: self.boot.0,
            registration: self.registration.0,
            addresses: Some(addresses_to_proto(&self.addresses)),
            version: self.version.to_string(),
            at_unix_ms: self.at.0,
            feature_level: self.feature_level.0,
        }
    }

    fn from_proto(message: proto::NodeUp) -> Result<Self, CodecError> {
        Ok(Self {
            node: NodeId(message.node_id),
            storage: storage_id_from_proto(&message.storage_id)?,
            boot: BootCounter(message.boot_counter),
            registration: RegistrationCounter(message.registration),
            addresses: addresses_from_proto(message.addresses),
            version: message.version.into(),
            at: UnixMillis(message.at_unix_ms),
            feature_level: FeatureLevel(message.feature_level),
        })
    }

    /// If the previous incarnation is still up, it is ended first, along with its sessions.
    fn apply(&self, state: &mut State, index: LogIndex) -> Result<Applied, CommandRefusal> {
        let level = state.founded()?.feature_level;
        let node = state.node_mut(self.node)?;
        if node.view.storage != self.storage {
            return Err(CommandRefusal::StorageMismatch(self.node));
        }
        match self.compare_with(node) {
            Ordering::Equal if node.view.up => return Ok(Response::Up(node.view.incarnation).into()),
            Ordering::Equal | Ordering::Less => return Err(CommandRefusal::OlderRegistration(self.node)),
            Ordering::Greater if self.feature_level < level => {
                return Err(CommandRefusal::LevelTooLow { cluster: level, known: self.feature_level });
            }
            Ordering::Greater => {}
        }
        let incarnation = Incarnation(index.0);
        let mut events = Vec::from_iter(node.end_incarnation(self.at, None));
        self.begin(node, incarnation);
        state.publish_cluster();
        events.push(Event::NodeUp { node: self.node, incarnation });
        Ok(Applied { response: Response::Up(incarnation), events })
    }
}

impl NodeUp {
    /// Orders this registration relative to the node's latest one. A node's first registration is
    /// always `Greater`.
    fn compare_with(&self, node: &Node) -> Ordering {
        if node.holder.is_none() {
            return Ordering::Greater;
        }
        (self.boot, self.registration).cmp(&(node.view.boot, node.registration))
    }

    fn begin(&self, node: &mut Node, incarnation: Incarnation) {
        node.holder = Some(Arc::new(Holder::up(self.node, incarnation)));
        node.last_batch = None;
        node.registration = self.registration;
        node.view.boot = self.boot;
        node.view.incarnation = incarnation;
        node.view.up = true;
        node.view.draining = false;
        node.view.addresses = self.addresses.clone();
        node.view.version = self.version.clone();
        node.view.feature_level = self.feature_level;
    }
}
