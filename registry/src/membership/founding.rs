//! The proposal to found a cluster, and its encoding.

use rollcall_proto::storage;

use crate::{
    codec,
    commands::{FoundCluster, FoundingMember},
    model::{
        feature_level::FeatureLevel,
        ids::{ClusterId, NodeId, StorageId},
    },
    raft::MemberId,
};

/// A proposal to found a cluster. Each founding member durably consents to at most one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Founding {
    /// The name of the proposing node.
    pub candidate: String,
    /// The first command of the new cluster's log.
    pub cluster: FoundCluster,
    /// The newest level that all founding members support, or 0 if one did not report it.
    pub feature_level: FeatureLevel,
}

impl Founding {
    /// Returns the id that this proposal assigns to the node called `name`.
    pub fn member_id_of(&self, name: &str) -> Option<MemberId> {
        let member = self.cluster.members.iter().find(|member| member.name == name)?;
        Some(MemberId { cluster: self.cluster.cluster_id, node: member.node })
    }
}

/// Encodes a proposal for the wire and for the identity file.
pub fn founding_to_proto(founding: &Founding) -> storage::Founding {
    let members = founding.cluster.members.iter().map(|member| storage::FoundingMember {
        node_id: member.node.0,
        name: member.name.to_string(),
        storage_id: member.storage.to_bytes().to_vec().into(),
        addresses: Some(codec::addresses_to_proto(&member.addresses)),
    });
    storage::Founding {
        cluster_id: founding.cluster.cluster_id.to_bytes().to_vec().into(),
        candidate: founding.candidate.clone(),
        members: members.collect(),
        token_key: founding.cluster.token_key.to_vec().into(),
        registration: codec::registration_to_proto(founding.cluster.registration).into(),
        feature_level: founding.feature_level.0,
    }
}

/// The inverse of [`founding_to_proto`]. Returns `None` if the message is malformed.
pub fn founding_from_proto(founding: storage::Founding) -> Option<Founding> {
    let members = founding.members.into_iter().map(|member| {
        Some(FoundingMember {
            node: NodeId(member.node_id),
            name: member.name.into(),
            storage: StorageId::from_bytes(&member.storage_id)?,
            addresses: codec::addresses_from_proto(member.addresses),
        })
    });
    Some(Founding {
        candidate: founding.candidate,
        feature_level: FeatureLevel(founding.feature_level),
        cluster: FoundCluster {
            cluster_id: ClusterId::from_bytes(&founding.cluster_id)?,
            members: members.collect::<Option<_>>()?,
            token_key: founding.token_key.as_ref().try_into().ok()?,
            epoch_base: 0,
            registration: codec::registration_from_proto(founding.registration).ok()?.unwrap_or_default(),
        },
    })
}
