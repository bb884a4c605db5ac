//! Conversions for fields shared by several messages.

use std::time::Duration;

use bytes::Bytes;
use rollcall_proto::storage as proto;

use super::CodecError;
use crate::model::{
    ids::{ClusterId, DeviceKey, Incarnation, LogIndex, NodeId, StorageId},
    node::{Addresses, LogFloor},
    policy::RegistrationMode,
};

pub(crate) fn cluster_id_from_proto(bytes: &[u8]) -> Result<ClusterId, CodecError> {
    ClusterId::from_bytes(bytes)
        .ok_or(CodecError::BadLength { field: "the cluster's id", length: bytes.len() })
}

pub(crate) fn storage_id_from_proto(bytes: &[u8]) -> Result<StorageId, CodecError> {
    StorageId::from_bytes(bytes).ok_or(CodecError::BadLength { field: "the storage id", length: bytes.len() })
}

pub(crate) fn token_key_from_proto(bytes: &[u8]) -> Result<[u8; 32], CodecError> {
    bytes.try_into().map_err(|_| CodecError::BadLength { field: "the token key", length: bytes.len() })
}

pub(crate) fn bytes_to_proto(bytes: &[u8]) -> Bytes {
    Bytes::copy_from_slice(bytes)
}

pub(crate) fn addresses_to_proto(addresses: &Addresses) -> proto::Addresses {
    proto::Addresses {
        peer: addresses.peer.clone(),
        api: addresses.api.clone(),
        device: addresses.device.clone(),
        http: addresses.http.clone(),
    }
}

/// A missing message decodes as empty addresses.
pub(crate) fn addresses_from_proto(addresses: Option<proto::Addresses>) -> Addresses {
    let proto::Addresses { peer, api, device, http } = addresses.unwrap_or_default();
    Addresses { peer, api, device, http }
}

pub(crate) fn log_floor_to_proto(floor: LogFloor) -> proto::LogFloor {
    proto::LogFloor { term: floor.term, index: floor.index.0 }
}

pub(crate) fn log_floor_from_proto(floor: proto::LogFloor) -> LogFloor {
    LogFloor { term: floor.term, index: LogIndex(floor.index) }
}

pub(crate) fn incarnation_to_proto((node, incarnation): &(NodeId, Incarnation)) -> proto::NodeLife {
    proto::NodeLife { node_id: node.0, incarnation: incarnation.0 }
}

pub(crate) fn incarnation_from_proto(message: &proto::NodeLife) -> (NodeId, Incarnation) {
    (NodeId(message.node_id), Incarnation(message.incarnation))
}

pub(crate) fn device_key_to_proto(device: &DeviceKey) -> proto::DeviceName {
    proto::DeviceName { namespace: device.namespace.to_string(), device_id: device.device.to_string() }
}

pub(crate) fn device_key_from_proto(device: Option<proto::DeviceName>) -> Result<DeviceKey, CodecError> {
    let device = device.ok_or(CodecError::Missing("a device"))?;
    Ok(DeviceKey { namespace: device.namespace.into(), device: device.device_id.into() })
}

pub(crate) fn registration_to_proto(mode: RegistrationMode) -> proto::RegistrationMode {
    match mode {
        RegistrationMode::Open => proto::RegistrationMode::Open,
        RegistrationMode::Known => proto::RegistrationMode::Known,
    }
}

/// Returns `None` if the field is unset.
pub(crate) fn registration_from_proto(mode: i32) -> Result<Option<RegistrationMode>, CodecError> {
    match proto::RegistrationMode::try_from(mode) {
        Ok(proto::RegistrationMode::Unspecified) => Ok(None),
        Ok(proto::RegistrationMode::Open) => Ok(Some(RegistrationMode::Open)),
        Ok(proto::RegistrationMode::Known) => Ok(Some(RegistrationMode::Known)),
        Err(_) => Err(CodecError::UnknownKind("a registration mode")),
    }
}

/// Encodes `ttl` in whole milliseconds. The minimum is 1, because 0 means unset.
pub(crate) fn record_ttl_to_proto(ttl: Duration) -> u64 {
    u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX).max(1)
}

pub(crate) fn record_ttl_from_proto(millis: u64) -> Option<Duration> {
    (millis != 0).then(|| Duration::from_millis(millis))
}
