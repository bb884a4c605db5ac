//! Tests reads of unreplicated data: the live state of devices, and the recent history of devices
//! and nodes.

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{DeviceBuilder, HEAL_TIMEOUT, SPREAD_TIMEOUT, call, wait_until};
use rollcall_proto::api::{
    DisconnectReason, GetActivityRequest, GetDeviceStatusRequest, InvokeRequest, Reason, SessionState,
};
use serde_json::json;

use super::reading::CLUSTER;

#[tokio::test(flavor = "multi_thread")]
async fn remote_node_reports_device_status_and_disconnect_reason() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let (queried, caller, holder) = (&cluster.nodes[0], &cluster.nodes[1], &cluster.nodes[2]);
    let device = DeviceBuilder::new("Told-1", "told").capacity(4).attach(&[holder.device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let fails =
        InvokeRequest { payload: "no paper".into(), request_id: "r-1".into(), ..call("told", "fail") };
    ensure!(caller.api()?.call(fails).await.is_err(), "call to the `fail` action should fail");

    let mut registry = queried.api()?.registry;
    let status_request = || GetDeviceStatusRequest { device_id: "Told-1".into(), ..Default::default() };
    let device_status = registry.get_device_status(status_request()).await?.into_inner();
    let session =
        device_status.session.as_ref().context("status should include the session from the holder")?;
    let is_expected = (&*session.node, session.state(), session.capacity) == ("n3", SessionState::Ready, 4);
    ensure!(is_expected && session.remote_addr.starts_with("127.0.0.1:"), "{device_status:?}");
    ensure!(session.connect_time.is_some() && session.heard_time.is_some(), "{device_status:?}");
    ensure!(
        device_status.unanswered.is_empty()
            && device_status.last_end.is_none()
            && device_status.takeovers == 0,
        "{device_status:?}"
    );
    let failed = device_status.failed_calls.first().context("status should include the failed call")?;
    let failure = failed.failure.clone().unwrap_or_default();
    ensure!((&*failed.action, &*failed.request_id, &*failed.node) == ("fail", "r-1", "n2"), "{failed:?}");
    ensure!((failure.reason(), &*failure.message) == (Reason::DeviceError, "no paper"), "{failed:?}");

    let (status, by_http) =
        queried.post_json("RegistryService/GetDeviceStatus", &json!({"device_id": "Told-1"})).await?;
    ensure!(status == 200 && by_http["session"]["node"] == "n3", "{status} {by_http}");
    let by_command = queried.cli(&["devices", "status", "Told-1"]).await?;
    for part in ["ready", "n3", "127.0.0.1:", "DEVICE_ERROR", "no paper"] {
        ensure!(by_command.stdout.contains(part), "{part:?} is missing: {by_command:?}");
    }

    device.shutdown().await;
    let gone = wait_until("the status includes the disconnect reason", SPREAD_TIMEOUT, async || {
        let device_status = registry.get_device_status(status_request()).await?.into_inner();
        ensure!(device_status.session.is_none() && device_status.last_end.is_some(), "{device_status:?}");
        Ok(device_status)
    })
    .await?;
    let end = gone.last_end.clone().unwrap_or_default();
    ensure!((end.reason(), &*end.node) == (DisconnectReason::Left, "n3"), "{gone:?}");
    let list = ["devices", "list", "--disconnected", "--id-contains", "told-", "--output", "json"];
    wait_until("the device is listed as disconnected", SPREAD_TIMEOUT, async || {
        let list = queried.cli(&list).await?.json()?;
        ensure!(list["devices"][0]["device_id"] == "Told-1", "{list}");
        ensure!(list["devices"][0]["disconnect_time"].is_string(), "{list}");
        Ok(())
    })
    .await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn node_reports_cluster_activity_and_caller_identity() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let nobody = cluster.nodes[1].api()?.call(call("nobody", "echo")).await;
    ensure!(nobody.is_err(), "{nobody:?}");
    let mut api = cluster.nodes[0].api()?.cluster;
    wait_until("the activity report includes the failed call", HEAL_TIMEOUT, async || {
        let activity = api.get_activity(GetActivityRequest::default()).await?.into_inner();
        let names: Vec<_> = activity.nodes.iter().map(|node| node.node.as_str()).collect();
        ensure!(names == ["n1", "n2", "n3"], "{activity:?}");
        let queried = &activity.nodes[1];
        ensure!(queried.problem.is_empty() && queried.calls.len() == queried.devices.len(), "{activity:?}");
        ensure!(queried.failures.iter().sum::<u32>() > 0, "no failure yet: {activity:?}");
        Ok(())
    })
    .await?;
    let table = cluster.nodes[2].cli(&["nodes", "activity"]).await?;
    ensure!(table.code == Some(0) && table.stdout.contains("n2"), "{table:?}");

    let (_, me) = cluster.nodes[0].post_json("ClusterService/WhoAmI", &json!({})).await?;
    ensure!(me["name"] == "anyone" && me["open"] == true && me["node"] == "n1", "{me}");
    let me = cluster.nodes[0].cli(&["whoami"]).await?;
    ensure!(me.stdout.contains("all requests are allowed"), "{me:?}");
    cluster.finish().await
}
