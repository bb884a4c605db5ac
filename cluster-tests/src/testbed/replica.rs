//! Reads from a node's local replica.

use rollcall_proto::api::{Consistency, GetDeviceRequest};
use tonic::Status;

use crate::{
    Api,
    history::{Journal, ReplicaRead},
};

/// Reads a device from a node's local replica at `min_index` or later, and records the response.
/// Errors are not recorded.
pub async fn read_replica(
    api: &Api,
    journal: &Journal,
    device_id: &str,
    min_index: u64,
) -> Result<ReplicaRead, Status> {
    let request = GetDeviceRequest {
        device_id: device_id.to_owned(),
        consistency: Consistency::Local.into(),
        min_index,
        ..Default::default()
    };
    let from = journal.now();
    let answer = api.registry.clone().get_device(request).await?.into_inner();
    let session = answer.device.and_then(|device| device.session);
    let observation = ReplicaRead {
        by: api.node.clone(),
        device_id: device_id.to_owned(),
        from,
        to: journal.now(),
        min_index,
        index: answer.index,
        epoch: session.map(|session| session.epoch),
    };
    journal.read(observation.clone());
    Ok(observation)
}
