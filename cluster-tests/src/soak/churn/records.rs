//! Administrative load: changes to device records, group policies and access rules.

use std::{collections::HashMap, sync::Arc, time::Duration};

use rollcall_proto::api::{
    CreateDeviceRequest, DeleteDeviceRequest, GroupPolicy, SetAccessRulesRequest, SetGroupPolicyRequest,
    UpdateDeviceRequest, registry_service_client::RegistryServiceClient,
};
use rollcall_transport::AuthorizedChannel;
use tonic::{Code, Status};

use super::{tally::ChurnEvent, targets::Targets};
use crate::{Api, cluster::ANYBODY_ANYTHING};

type Registry = RegistryServiceClient<AuthorizedChannel>;

/// The delay between changes.
const CHANGE_EVERY: Duration = Duration::from_millis(500);
/// The number of record ids that are reused.
const RECORDS: u64 = 10;
/// One in this many record changes is followed by a policy and access rule change.
const RULES_ONE_IN: u64 = 8;

/// Returns labels that depend on `number`.
fn labels(number: u64) -> HashMap<String, String> {
    [("floor".to_owned(), format!("floor-{number}"))].into()
}

fn delete(device_id: &str) -> DeleteDeviceRequest {
    DeleteDeviceRequest { device_id: device_id.into(), ..Default::default() }
}

fn name(number: u64) -> String {
    format!("record-{}", number % RECORDS)
}

/// Makes changes through each node in turn, forever.
pub(super) async fn change(targets: Arc<Targets>) {
    for number in 0.. {
        targets.pause(CHANGE_EVERY).await;
        let Ok(api) = targets.api(number) else { continue };
        if record(&api, number).await.is_ok() {
            targets.tally.add(ChurnEvent::Recorded);
        }
        if number.is_multiple_of(RULES_ONE_IN) && rule(&api, number).await.is_ok() {
            targets.tally.add(ChurnEvent::Ruled);
        }
    }
}

/// Creates, updates and deletes a record.
async fn record(api: &Api, number: u64) -> Result<(), Status> {
    let (mut registry, device_id) = (api.registry.clone(), name(number));
    let create =
        CreateDeviceRequest { device_id: device_id.clone(), labels: labels(number), ..Default::default() };
    registry.create_device(create).await?;
    let change = UpdateDeviceRequest {
        device_id: device_id.clone(),
        labels: labels(number + 1),
        update_mask: Some(prost_types::FieldMask { paths: vec!["labels".into()] }),
        ..Default::default()
    };
    registry.update_device(change).await?;
    registry.delete_device(delete(&device_id)).await?;
    Ok(())
}

/// Creates and deletes a unique record. Safe to retry.
pub(super) async fn make_and_delete(mut registry: Registry, number: u64) -> anyhow::Result<()> {
    let device_id = format!("history-{number}");
    let create =
        CreateDeviceRequest { device_id: device_id.clone(), labels: labels(number), ..Default::default() };
    ignore_code(Code::AlreadyExists, registry.create_device(create).await)?;
    ignore_code(Code::NotFound, registry.delete_device(delete(&device_id)).await)
}

/// Treats an error with the code `done` as success.
fn ignore_code<T>(done: Code, answer: Result<T, Status>) -> anyhow::Result<()> {
    match answer {
        Err(status) if status.code() != done => Err(status.into()),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Changes a group's policy, and stores equivalent access rules with different text.
async fn rule(api: &Api, number: u64) -> Result<(), Status> {
    let seconds = 20 + i64::try_from(number % 10).unwrap_or_default();
    let policy = GroupPolicy {
        group: name(number),
        default_timeout: Some(prost_types::Duration { seconds, nanos: 0 }),
        ..Default::default()
    };
    api.registry
        .clone()
        .set_group_policy(SetGroupPolicyRequest { policy: Some(policy), update_mask: None })
        .await?;
    let text = format!("# Version {number}\n{ANYBODY_ANYTHING}");
    api.cluster.clone().set_access_rules(SetAccessRulesRequest { text, ..Default::default() }).await?;
    Ok(())
}

/// Deletes any records left behind when the `change` task was aborted.
pub(super) async fn delete_all(api: &Api) -> anyhow::Result<()> {
    for number in 0..RECORDS {
        ignore_code(Code::NotFound, api.registry.clone().delete_device(delete(&name(number))).await)?;
    }
    Ok(())
}
