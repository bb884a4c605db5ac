//! The `FoundCluster` command.

use std::fmt;

use compact_str::CompactString;
use rollcall_proto::storage as proto;

use super::LogCommand;
use crate::{
    codec::{
        CodecError, addresses_from_proto, addresses_to_proto, bytes_to_proto, cluster_id_from_proto,
        registration_from_proto, registration_to_proto, storage_id_from_proto, token_key_from_proto,
    },
    model::{
        feature_level::FeatureLevel,
        ids::{ClusterId, LogIndex, NodeId, StorageId},
        node::Addresses,
        policy::{RegistrationMode, RegistrationPolicy, Settings},
        refusal::CommandRefusal,
        state::{Applied, Cluster, State},
    },
};

/// Initializes the state of a new cluster. This is the first command in every log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundCluster {
    pub cluster_id: ClusterId,
    /// The initial members, sorted by name, with node ids counting up from 1.
    pub members: Vec<FoundingMember>,
    /// The key that signs resume tokens.
    pub token_key: [u8; 32],
    /// An offset added to every epoch.
    pub epoch_base: u64,
    /// The initial registration mode.
    pub registration: RegistrationMode,
}

/// An initial member of a new cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundingMember {
    pub node: NodeId,
    /// The node's name, which is stable across restarts.
    pub name: CompactString,
    /// The id of the node's data directory.
    pub storage: StorageId,
    pub addresses: Addresses,
}

impl fmt::Display for FoundCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "found cluster {}", self.cluster_id)
    }
}

impl LogCommand for FoundCluster {
    type Message = proto::FoundCluster;

    fn to_proto(&self) -> proto::FoundCluster {
        let member = |member: &FoundingMember| proto::FoundingMember {
            node_id: member.node.0,
            name: member.name.to_string(),
            storage_id: bytes_to_proto(&member.storage.to_bytes()),
            addresses: Some(addresses_to_proto(&member.addresses)),
        };
        proto::FoundCluster {
            cluster_id: bytes_to_proto(&self.cluster_id.to_bytes()),
            members: self.members.iter().map(member).collect(),
            token_key: bytes_to_proto(&self.token_key),
            epoch_base: self.epoch_base,
            registration: registration_to_proto(self.registration).into(),
        }
    }

    fn from_proto(message: proto::FoundCluster) -> Result<Self, CodecError> {
        let member = |member: proto::FoundingMember| {
            Ok(FoundingMember {
                node: NodeId(member.node_id),
                name: member.name.into(),
                storage: storage_id_from_proto(&member.storage_id)?,
                addresses: addresses_from_proto(member.addresses),
            })
        };
        Ok(Self {
            cluster_id: cluster_id_from_proto(&message.cluster_id)?,
            members: message.members.into_iter().map(member).collect::<Result<_, CodecError>>()?,
            token_key: token_key_from_proto(&message.token_key)?,
            epoch_base: message.epoch_base,
            registration: registration_from_proto(message.registration)?.unwrap_or_default(),
        })
    }

    /// A duplicate with the same cluster id has no effect.
    fn apply(&self, state: &mut State, _index: LogIndex) -> Result<Applied, CommandRefusal> {
        if let Some(cluster) = &state.cluster {
            let is_repeat = cluster.id == self.cluster_id;
            return if is_repeat { Ok(Applied::default()) } else { Err(CommandRefusal::AlreadyFounded) };
        }
        let last = self.members.iter().map(|member| member.node.0).max().unwrap_or(0);
        let registration_policy =
            RegistrationPolicy { registration: self.registration, ..RegistrationPolicy::default() };
        state.cluster = Some(Cluster {
            id: self.cluster_id,
            token_key: self.token_key,
            epoch_base: self.epoch_base,
            command_id_base: 0,
            next_node: NodeId(last.saturating_add(1)),
            feature_level: FeatureLevel::FIRST,
            settings: Settings { registration_policy, ..Settings::default() },
            admissions: Default::default(),
        });
        let add = |member: &FoundingMember| {
            state.add_node(member.node, &member.name, member.storage, &member.addresses, FeatureLevel::FIRST)
        };
        let events = self.members.iter().map(add).collect();
        state.publish_cluster();
        Ok(Applied::with(events))
    }
}
