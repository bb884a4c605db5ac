//! Tests device records through the API: validation, responses and watch events.

use std::time::Duration;

use prost_types::FieldMask;
use rollcall_proto::api::{
    CreateDeviceRequest, DeleteDeviceRequest, DeviceEventKind, GetDeviceRequest, RegistrationMode,
    RegistryPolicy, UpdateDeviceRequest, UpdateRegistryPolicyRequest, WatchDevicesRequest,
    WatchDevicesResponse, registry_service_client::RegistryServiceClient,
};
use tonic::{Code, Status, Streaming, transport::Channel};
use tonic_types::StatusExt;

use super::support::{
    device::{Ending, attach},
    node::TestNode,
};

async fn registry(node: &TestNode) -> RegistryServiceClient<Channel> {
    RegistryServiceClient::new(node.api().await)
}

fn update(paths: &[&str]) -> UpdateDeviceRequest {
    UpdateDeviceRequest {
        device_id: "pad".into(),
        update_mask: Some(FieldMask { paths: paths.iter().map(ToString::to_string).collect() }),
        ..UpdateDeviceRequest::default()
    }
}

fn reason(status: &Status) -> (Code, String) {
    (status.code(), status.get_details_error_info().expect("status should carry ErrorInfo").reason)
}

async fn kind(changes: &mut Streaming<WatchDevicesResponse>) -> (DeviceEventKind, Option<bool>) {
    let change = tokio::time::timeout(Duration::from_secs(5), changes.message())
        .await
        .expect("timed out waiting for a watch event");
    let change = change.expect("watch should not fail").expect("watch should not end");
    (change.kind(), change.device.map(|device| device.registered))
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_reports_record_creation_updates_and_deletion() {
    let node = TestNode::ready(&[]).await;
    let mut client = registry(&node).await;
    let watch = WatchDevicesRequest { device_id: "pad".into(), ..Default::default() };
    let mut changes = client.watch_devices(watch).await.expect("WatchDevices should succeed").into_inner();
    assert_eq!(kind(&mut changes).await.0, DeviceEventKind::Unspecified);

    let create = CreateDeviceRequest { device_id: "pad".into(), ..Default::default() };
    client.create_device(create).await.expect("CreateDevice should succeed");
    assert_eq!(kind(&mut changes).await, (DeviceEventKind::Created, Some(true)));
    let held = attach(node.devices().await, "pad", &["own"], &[("site", "mine"), ("floor", "3")]).await;
    assert_eq!(kind(&mut changes).await, (DeviceEventKind::Connected, Some(true)));

    let mut labelled = update(&["labels"]);
    labelled.labels.insert("site".into(), "hz1".into());
    let labelled = client.update_device(labelled).await.expect("UpdateDevice should succeed").into_inner();
    let device = labelled.device.expect("response should contain the device");
    assert_eq!((device.labels["site"].as_str(), device.labels["floor"].as_str()), ("hz1", "3"));
    assert_eq!(device.session.expect("device should have a session").epoch, held.epoch);
    assert_eq!(kind(&mut changes).await.0, DeviceEventKind::Updated);

    client.update_device(update(&["enabled"])).await.expect("UpdateDevice should succeed");
    assert_eq!(kind(&mut changes).await.0, DeviceEventKind::Disconnected);
    assert_eq!(kind(&mut changes).await.0, DeviceEventKind::Updated);
    let mut ended = held.ended;
    let ending = tokio::time::timeout(Duration::from_secs(5), ended.wait_for(Option::is_some)).await;
    let ending = ending
        .expect("timed out waiting for the session to end")
        .expect("device should report the end of its session")
        .clone();
    let code = rollcall_proto::device::CloseCode::Forbidden;
    assert!(matches!(&ending, Some(Ending::Closed(closed)) if closed.code() == code), "{ending:?}");

    let delete = DeleteDeviceRequest { device_id: "pad".into(), ..Default::default() };
    let refused = client.delete_device(delete.clone()).await.expect_err("disabled device should be kept");
    assert_eq!(reason(&refused), (Code::FailedPrecondition, "DEVICE_DISABLED".to_owned()));
    let enable = UpdateDeviceRequest { enabled: true, ..update(&["enabled"]) };
    client.update_device(enable).await.expect("UpdateDevice should succeed");
    assert_eq!(kind(&mut changes).await.0, DeviceEventKind::Updated);
    client.delete_device(delete).await.expect("DeleteDevice should succeed");
    assert_eq!(kind(&mut changes).await, (DeviceEventKind::Deleted, Some(false)));
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_record_and_policy_requests_are_rejected() {
    let node = TestNode::ready(&[]).await;
    let mut client = registry(&node).await;
    let invalid = (Code::InvalidArgument, "INVALID_ARGUMENT".to_owned());
    for paths in [&[][..], &["etag"], &["groups", "session"]] {
        let refused =
            client.update_device(update(paths)).await.expect_err("invalid update mask should be rejected");
        assert_eq!(reason(&refused), invalid, "{paths:?}");
    }
    let odd = UpdateDeviceRequest { etag: "yesterday".into(), ..update(&["groups"]) };
    assert_eq!(
        reason(&client.update_device(odd).await.expect_err("malformed etag should be rejected")),
        invalid
    );
    for create in [
        CreateDeviceRequest::default(),
        CreateDeviceRequest { groups: vec![String::new()], device_id: "pad".into(), ..Default::default() },
        CreateDeviceRequest { groups: vec!["g".into(); 17], device_id: "pad".into(), ..Default::default() },
    ] {
        assert_eq!(
            reason(&client.create_device(create).await.expect_err("invalid device should be rejected")),
            invalid
        );
    }
    for seconds in [0, -1, 366 * 86_400] {
        let record_ttl = Some(prost_types::Duration { seconds, nanos: 0 });
        let policy = Some(RegistryPolicy { registration: 0, record_ttl });
        let refused = client.update_registry_policy(UpdateRegistryPolicyRequest { policy }).await;
        assert_eq!(
            reason(&refused.expect_err("invalid record TTL should be rejected")),
            invalid,
            "{seconds} s"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn update_marks_self_registered_device_as_registered() {
    let node = TestNode::ready(&[]).await;
    let mut client = registry(&node).await;
    let _held = attach(node.devices().await, "pad", &["own"], &[]).await;
    let get = GetDeviceRequest { device_id: "pad".into(), ..Default::default() };
    let device = client.get_device(get.clone()).await.expect("GetDevice should succeed").into_inner().device;
    let device = device.expect("response should contain the device");
    assert!(!device.registered && device.assigned.is_none() && device.expire_time.is_none(), "{device:?}");

    // An update with the record's etag marks it as registered, so that it does not expire.
    let known = RegistryPolicy { registration: RegistrationMode::Known.into(), record_ttl: None };
    let set = UpdateRegistryPolicyRequest { policy: Some(known) };
    let set = client
        .update_registry_policy(set)
        .await
        .expect("UpdateRegistryPolicy should succeed")
        .into_inner()
        .policy;
    assert_eq!(set.expect("response should contain the policy").registration(), RegistrationMode::Known);
    let adopt = UpdateDeviceRequest { etag: device.etag, enabled: true, ..update(&["enabled"]) };
    let adopted = client.update_device(adopt).await.expect("UpdateDevice should succeed").into_inner().device;
    assert!(adopted.expect("response should contain the device").registered);
}
