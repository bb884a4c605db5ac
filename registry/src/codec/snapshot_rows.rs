//! Encoding of the cluster and node records in snapshots.

use std::sync::Arc;

use rollcall_proto::storage as proto;

use super::{CodecError, fields::*};
use crate::{
    model::{
        admission::Admissions,
        enrolment::Enrolments,
        event::BatchOutcome,
        feature_level::FeatureLevel,
        ids::{BatchNumber, BootCounter, Epoch, Incarnation, LogIndex, NodeId, RegistrationCounter},
        node::Promotion,
        policy::{RegistrationPolicy, Settings},
        refusal::ChangeRefusal,
        state::{Cluster, Node},
    },
    view::NodeView,
};

/// Encodes the cluster record. A cluster that has not been founded yet is an empty record.
pub(crate) fn cluster_to_proto(cluster: Option<&Cluster>) -> proto::ClusterRecord {
    cluster.map_or_else(proto::ClusterRecord::default, |cluster| proto::ClusterRecord {
        cluster_id: bytes_to_proto(&cluster.id.to_bytes()),
        token_key: bytes_to_proto(&cluster.token_key),
        epoch_base: cluster.epoch_base,
        command_id_base: cluster.command_id_base,
        next_node_id: cluster.next_node.0,
        feature_level: cluster.feature_level.0,
        registration: registration_to_proto(cluster.settings.registration_policy.registration).into(),
        record_ttl_ms: record_ttl_to_proto(cluster.settings.registration_policy.record_ttl),
        revocations: cluster.settings.enrolments.revocations,
        admissions: cluster.admissions.all().to_vec(),
    })
}

/// Decodes the cluster record. Settings that are stored in separate records are left empty.
pub(crate) fn cluster_from_proto(record: &proto::ClusterRecord) -> Result<Option<Cluster>, CodecError> {
    if *record == proto::ClusterRecord::default() {
        return Ok(None);
    }
    let feature_level = FeatureLevel(record.feature_level);
    if feature_level > FeatureLevel::NEWEST {
        return Err(CodecError::LevelUnknown { level: feature_level, newest: FeatureLevel::NEWEST });
    }
    let enrolments = Enrolments { revocations: record.revocations, ..Enrolments::default() };
    Ok(Some(Cluster {
        id: cluster_id_from_proto(&record.cluster_id)?,
        token_key: token_key_from_proto(&record.token_key)?,
        epoch_base: record.epoch_base,
        command_id_base: record.command_id_base,
        next_node: NodeId(record.next_node_id),
        feature_level,
        settings: Settings {
            registration_policy: policy_from_proto(record)?,
            enrolments: Arc::new(enrolments),
            ..Settings::default()
        },
        admissions: Admissions(Arc::new(record.admissions.clone())),
    }))
}

/// Unset fields take their default values.
fn policy_from_proto(record: &proto::ClusterRecord) -> Result<RegistrationPolicy, CodecError> {
    let policy = RegistrationPolicy::default();
    Ok(RegistrationPolicy {
        registration: registration_from_proto(record.registration)?.unwrap_or(policy.registration),
        record_ttl: record_ttl_from_proto(record.record_ttl_ms).unwrap_or(policy.record_ttl),
    })
}

pub(crate) fn node_to_proto(node: &Node) -> proto::NodeRecord {
    let view = &node.view;
    let last = node.last_batch.as_ref();
    proto::NodeRecord {
        node_id: view.id.0,
        name: view.name.to_string(),
        storage_id: bytes_to_proto(&view.storage.to_bytes()),
        addresses: Some(addresses_to_proto(&view.addresses)),
        version: view.version.to_string(),
        incarnation: view.incarnation.0,
        boot_counter: view.boot.0,
        registration: node.registration.0,
        up: view.up,
        batch_number: node.batch_number().0,
        batch_index: last.map_or(0, |outcome| outcome.index.0),
        batch_refused: last
            .map(|outcome| outcome.refused.iter().map(refused_to_proto).collect())
            .unwrap_or_default(),
        floor: view.min_log_position.map(log_floor_to_proto),
        draining: view.draining,
        suffrage_withheld: view.promotion == Promotion::Manual,
        feature_level: view.feature_level.0,
        zone: node.zone.to_string(),
    }
}

/// Decodes a node record. `holder` is left as `None`, because it is shared with the device tables
/// and is linked by the caller.
pub(crate) fn node_from_proto(record: proto::NodeRecord) -> Result<Node, CodecError> {
    let id = NodeId(record.node_id);
    let incarnation = Incarnation(record.incarnation);
    let view = NodeView {
        id,
        name: record.name.into(),
        storage: storage_id_from_proto(&record.storage_id)?,
        addresses: addresses_from_proto(record.addresses),
        version: record.version.into(),
        incarnation,
        boot: BootCounter(record.boot_counter),
        up: record.up,
        draining: record.draining,
        min_log_position: record.floor.map(log_floor_from_proto),
        promotion: if record.suffrage_withheld { Promotion::Manual } else { Promotion::Automatic },
        feature_level: FeatureLevel(record.feature_level),
    };
    let refused = record.batch_refused.iter().map(refused_from_proto).collect::<Result<_, _>>()?;
    let last_batch = (record.batch_number != 0).then_some(BatchOutcome {
        node: id,
        incarnation,
        number: BatchNumber(record.batch_number),
        index: LogIndex(record.batch_index),
        refused,
    });
    Ok(Node {
        view,
        zone: record.zone.into(),
        registration: RegistrationCounter(record.registration),
        holder: None,
        last_batch,
    })
}

const OLDER_ATTACH: u32 = 1;
const EPOCH_MISMATCH: u32 = 2;
const DISABLED: u32 = 3;
const NOT_REGISTERED: u32 = 4;

fn refused_to_proto((position, refusal): &(u32, ChangeRefusal)) -> proto::RefusedChange {
    let (reason, epoch) = match refusal {
        ChangeRefusal::OlderAttach { newer } => (OLDER_ATTACH, newer.0),
        ChangeRefusal::EpochMismatch { current } => (EPOCH_MISMATCH, current.0),
        ChangeRefusal::Disabled => (DISABLED, 0),
        ChangeRefusal::NotRegistered => (NOT_REGISTERED, 0),
    };
    proto::RefusedChange { position: *position, reason, epoch }
}

fn refused_from_proto(refused: &proto::RefusedChange) -> Result<(u32, ChangeRefusal), CodecError> {
    let epoch = Epoch(refused.epoch);
    let refusal = match refused.reason {
        OLDER_ATTACH => ChangeRefusal::OlderAttach { newer: epoch },
        EPOCH_MISMATCH => ChangeRefusal::EpochMismatch { current: epoch },
        DISABLED => ChangeRefusal::Disabled,
        NOT_REGISTERED => ChangeRefusal::NotRegistered,
        _ => return Err(CodecError::UnknownKind("a refusal")),
    };
    Ok((refused.position, refusal))
}
