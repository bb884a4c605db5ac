//! Tests device records: a change through any node is replicated to all nodes and survives
//! restarts.

use std::time::Duration;

use anyhow::{bail, ensure};
use rollcall_agent::{AgentState, CloseCode};
use rollcall_cluster_tests::{
    Cluster, DeviceBuilder, HEAL_TIMEOUT, IMMEDIATE, RawDevice, RawProfile, SPREAD_TIMEOUT, call, refusal,
    retry_if_stalled, wait_until,
};
use rollcall_proto::{
    api::{
        CreateDeviceRequest, DeleteDeviceRequest, Device, InvokeRequest, RegistrationMode, RegistryPolicy,
        UpdateDeviceRequest, UpdateRegistryPolicyRequest,
    },
    device::attach_response::Frame as Down,
};
use tokio::time::Instant;
use tonic::Code;

fn update(device_id: &str, etag: &str, paths: &[&str]) -> UpdateDeviceRequest {
    let paths = paths.iter().map(ToString::to_string).collect();
    UpdateDeviceRequest {
        device_id: device_id.into(),
        etag: etag.into(),
        update_mask: Some(prost_types::FieldMask { paths }),
        ..Default::default()
    }
}

fn delete(device_id: &str, etag: &str) -> DeleteDeviceRequest {
    DeleteDeviceRequest { device_id: device_id.into(), etag: etag.into(), ..Default::default() }
}

/// Waits until the device's record satisfies `predicate` on every running node.
async fn everywhere(
    cluster: &Cluster,
    device_id: &str,
    what: &str,
    predicate: impl Fn(&Device) -> bool,
) -> anyhow::Result<()> {
    wait_until(
        &format!("every node reports {device_id} in the expected state ({what})"),
        SPREAD_TIMEOUT,
        async || {
            for node in cluster.running() {
                let device = node.api()?.device(device_id).await?;
                ensure!(predicate(&device), "{} reports {device:?}", node.name);
            }
            Ok(())
        },
    )
    .await
}

/// Waits until no running node has a record of the device.
async fn nowhere(cluster: &Cluster, device_id: &str, max_wait: Duration) -> anyhow::Result<()> {
    wait_until(&format!("no node has a record of {device_id}"), max_wait, async || {
        for node in cluster.running() {
            let found = node.api()?.device(device_id).await;
            ensure!(found.is_err(), "{} still reports {found:?}", node.name);
        }
        Ok(())
    })
    .await
}

async fn set_policy(cluster: &Cluster, node: &str, policy: RegistryPolicy) -> anyhow::Result<()> {
    let request = UpdateRegistryPolicyRequest { policy: Some(policy) };
    cluster.node(node)?.api()?.registry.update_registry_policy(request).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await
}

async fn register(cluster: &Cluster, node: &str, device_id: &str, group: &str) -> anyhow::Result<Device> {
    let request = CreateDeviceRequest {
        device_id: device_id.into(),
        groups: vec![group.into()],
        labels: [("site".to_owned(), "hz1".to_owned())].into(),
        ..Default::default()
    };
    let created = cluster.node(node)?.api()?.registry.create_device(request).await?.into_inner();
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    created.device.ok_or_else(|| anyhow::anyhow!("create response has no device"))
}

#[tokio::test(flavor = "multi_thread")]
async fn record_updates_work_through_any_node_and_check_etag() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let created = register(&cluster, "n1", "pad", "assigned").await?;
    ensure!(created.registered && created.enabled && !created.etag.is_empty(), "{created:?}");
    for node in cluster.running() {
        let again = CreateDeviceRequest { device_id: "pad".into(), ..Default::default() };
        let refused = refusal(node.api()?.registry.create_device(again).await)?;
        ensure!(refused.code == Code::AlreadyExists && refused.reason == "DEVICE_EXISTS", "{refused:?}");
        let refused = refusal(node.api()?.registry.update_device(update("nobody", "", &["groups"])).await)?;
        ensure!(refused.code == Code::NotFound && refused.reason == "NO_DEVICE", "{refused:?}");
        let refused = refusal(node.api()?.registry.update_device(update("pad", "", &[])).await)?;
        ensure!(refused.code == Code::InvalidArgument, "{refused:?}");
    }

    // The device requests a different group, but the group assigned by the administrator wins on
    // all nodes.
    let pad = DeviceBuilder::new("pad", "own").attach(&[cluster.node("n1")?.device_url()]).await?;
    let (_, epoch) = pad.attached(SPREAD_TIMEOUT).await?;
    everywhere(&cluster, "pad", "connected", |pad| pad.session.is_some() && pad.groups == ["assigned"])
        .await?;
    for node in cluster.running() {
        node.api()?.echo("assigned", "pad").await?;
        node.api()?.echo("assigned", "").await?;
        let refused = refusal(node.api()?.call(call("own", "echo")).await)?;
        ensure!(refused.reason == "NO_DEVICE", "{refused:?}");
    }

    // The update moves the session to another group without ending it. A client with an older
    // version of the record must read it again.
    let moved =
        UpdateDeviceRequest { groups: vec!["moved".into()], ..update("pad", &created.etag, &["groups"]) };
    let updated = cluster.node("n3")?.api()?.registry.update_device(moved.clone()).await?.into_inner();
    let updated = updated.device.unwrap_or_default();
    ensure!(updated.etag != created.etag && updated.groups == ["moved"], "{updated:?}");
    everywhere(&cluster, "pad", "moved", |pad| pad.groups == ["moved"]).await?;
    for node in cluster.running() {
        let answer = node.api()?.echo("moved", "").await?;
        ensure!(answer.epoch == epoch, "record update changed the session epoch: {answer:?}");
        let refused = refusal(node.api()?.registry.update_device(moved.clone()).await)?;
        ensure!(refused.code == Code::Aborted && refused.reason == "ETAG_MISMATCH", "{refused:?}");
        ensure!(refused.metadata.get("etag") == Some(&updated.etag), "{refused:?}");
        let refused = refusal(node.api()?.registry.delete_device(delete("pad", &created.etag)).await)?;
        ensure!(refused.code == Code::Aborted, "{refused:?}");
    }

    pad.shutdown().await;
    cluster.node("n2")?.api()?.registry.delete_device(delete("pad", &updated.etag)).await?;
    nowhere(&cluster, "pad", SPREAD_TIMEOUT).await?;
    let refused = refusal(cluster.node("n1")?.api()?.registry.delete_device(delete("pad", "")).await)?;
    ensure!(refused.code == Code::NotFound, "{refused:?}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn disabled_device_is_disconnected_and_not_callable() -> anyhow::Result<()> {
    retry_if_stalled(disable_a_device).await
}

async fn disable_a_device() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let device = DeviceBuilder::new("rogue", "rogues").attach(&[cluster.node("n1")?.device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let disable = update("rogue", "", &["enabled"]);
    cluster.node("n2")?.api()?.registry.update_device(disable).await?;
    wait_until("the agent is refused", SPREAD_TIMEOUT, async || match device.state() {
        AgentState::Refused { code: CloseCode::Forbidden, .. } => Ok(()),
        other => bail!("agent state is {other:?}"),
    })
    .await?;
    everywhere(&cluster, "rogue", "disabled", |rogue| !rogue.enabled && rogue.session.is_none()).await?;
    for node in cluster.running() {
        let named = InvokeRequest { device_id: "rogue".into(), ..call("rogues", "echo") };
        let begun = Instant::now();
        let refused = refusal(node.api()?.call(named).await)?;
        let expected = (Code::FailedPrecondition, "DEVICE_DISABLED", "NOT_EXECUTED");
        ensure!(refused.brief() == expected && begun.elapsed() < IMMEDIATE, "{refused:?}");
        let attach = RawDevice::attached(&node.device_url(), &RawProfile::new("rogue", "rogues")).await;
        assert!(attach.is_err(), "a disabled device attached at {}: {attach:?}", node.name);
    }
    let enable = UpdateDeviceRequest { enabled: true, ..update("rogue", "", &["enabled"]) };
    cluster.node("n3")?.api()?.registry.update_device(enable).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let (_raw, _) =
        RawDevice::attached(&cluster.node("n3")?.device_url(), &RawProfile::new("rogue", "rogues")).await?;
    everywhere(&cluster, "rogue", "reconnected", |rogue| rogue.enabled && rogue.session.is_some()).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn known_only_registration_is_enforced_across_restart() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let known = RegistryPolicy { registration: RegistrationMode::Known.into(), record_ttl: None };
    set_policy(&cluster, "n2", known).await?;
    register(&cluster, "n1", "invited", "guests").await?;
    let disabled = CreateDeviceRequest { device_id: "barred".into(), disabled: true, ..Default::default() };
    cluster.node("n1")?.api()?.registry.create_device(disabled).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    only_invited_attach(&cluster).await?;

    for node in &cluster.nodes {
        node.kill9()?;
    }
    for node in &cluster.nodes {
        node.start()?;
    }
    cluster.settled(HEAL_TIMEOUT).await?;
    everywhere(&cluster, "invited", "registered", |device| {
        device.registered && device.assigned.as_ref().is_some_and(|assigned| assigned.groups == ["guests"])
    })
    .await?;
    everywhere(&cluster, "barred", "disabled", |device| !device.enabled).await?;
    only_invited_attach(&cluster).await?;
    cluster.finish().await
}

async fn only_invited_attach(cluster: &Cluster) -> anyhow::Result<()> {
    for node in cluster.running() {
        for device_id in ["stranger", "barred"] {
            let mut raw = RawDevice::handshake(&node.device_url()).await?;
            let profile = RawProfile::new(device_id, "guests");
            match raw.refused(1, &profile).await? {
                Down::AttachRefused(refused) if refused.code() == CloseCode::Forbidden => {}
                other => {
                    bail!("expected a Forbidden refusal for {device_id}, got {other:?} from {}", node.name)
                }
            }
        }
        let invited = DeviceBuilder::new("invited", "own").attach(&[node.device_url()]).await?;
        invited.attached(SPREAD_TIMEOUT).await?;
        invited.shutdown().await;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn unused_self_registered_record_expires() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let soon = prost_types::Duration { seconds: 2, nanos: 0 };
    set_policy(&cluster, "n1", RegistryPolicy { registration: 0, record_ttl: Some(soon) }).await?;
    register(&cluster, "n3", "kept", "some").await?;
    let stays = DeviceBuilder::new("stays", "some").attach(&[cluster.node("n2")?.device_url()]).await?;
    let leaves = DeviceBuilder::new("leaves", "some").attach(&[cluster.node("n2")?.device_url()]).await?;
    leaves.shutdown().await;
    everywhere(&cluster, "leaves", "scheduled to expire", |device| device.expire_time.is_some()).await?;
    nowhere(&cluster, "leaves", HEAL_TIMEOUT).await?;
    everywhere(&cluster, "kept", "still registered", |device| device.registered).await?;
    everywhere(&cluster, "stays", "connected", |device| device.session.is_some()).await?;
    stays.shutdown().await;
    cluster.finish().await
}
