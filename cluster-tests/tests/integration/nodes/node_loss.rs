//! Tests killing, stopping and restarting nodes. The other nodes keep serving, devices reconnect,
//! and no acknowledged write is lost.

use std::{sync::Arc, time::Duration};

use anyhow::{bail, ensure};
use rollcall_cluster_tests::{
    Cluster, DeviceBuilder, HEAL_TIMEOUT, Node, RawDevice, RawProfile, SPREAD_TIMEOUT, TestDevice, call,
    refusal, retry_if_stalled, wait_until,
};
use rollcall_proto::{
    api::InvokeRequest,
    device::{Detach, attach_request::Frame as Up},
};
use tokio::time::Instant;

/// Attaches one device to each node, `d-n1` to n1 and so on. Each device can fail over to any other
/// node.
async fn movable_devices(cluster: &Cluster) -> anyhow::Result<Vec<TestDevice>> {
    let mut devices = Vec::new();
    for (number, node) in cluster.nodes.iter().enumerate() {
        let mut servers = cluster.device_urls();
        servers.rotate_left(number);
        let device = DeviceBuilder::new(&format!("d-{}", node.name), "movable").attach(&servers).await?;
        let (holder, _) = device.attached(SPREAD_TIMEOUT).await?;
        ensure!(holder == node.name, "{} first attached to the wrong node: {holder}", device.device_id);
        devices.push(device);
    }
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    Ok(devices)
}

/// Waits until every device is callable through every running node.
async fn all_callable(cluster: &Cluster, devices: &[TestDevice]) -> anyhow::Result<()> {
    for node in cluster.running() {
        let api = node.api()?;
        for device in devices {
            let what = format!("{} is callable through {}", device.device_id, node.name);
            wait_until(&what, HEAL_TIMEOUT, async || api.echo("movable", &device.device_id).await).await?;
        }
    }
    Ok(())
}

/// Kills a node and checks every step of the recovery.
async fn lose_and_regain(cluster: &Cluster, devices: &[TestDevice], lost: &Arc<Node>) -> anyhow::Result<()> {
    let others: Vec<_> = cluster.nodes.iter().filter(|node| node.name != lost.name).cloned().collect();
    lost.kill9()?;

    // Devices on the surviving nodes stay callable through those nodes without interruption.
    for through in &others {
        for holder in &others {
            let answer = through.api()?.echo("movable", &format!("d-{}", holder.name)).await?;
            ensure!(answer.node == holder.name, "{answer:?}");
        }
    }
    all_callable(cluster, devices).await?;
    let moved = others[0].api()?.echo("movable", &format!("d-{}", lost.name)).await?;
    ensure!(moved.node != lost.name, "device is still held by the killed node: {moved:?}");
    let late = DeviceBuilder::new(&format!("while-{}-was-down", lost.name), "movable")
        .attach(&[others[0].device_url()])
        .await?;

    lost.start()?;
    cluster.settled(HEAL_TIMEOUT).await?;
    cluster.caught_up(HEAL_TIMEOUT).await?;
    let seen = lost.api()?.device(&late.device_id).await?;
    ensure!(
        seen.session.is_some_and(|session| session.node == others[0].name),
        "{} missed the session that opened while it was down",
        lost.name
    );
    all_callable(cluster, devices).await?;
    late.shutdown().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_survives_follower_crash_and_restart() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let devices = movable_devices(&cluster).await?;
    let (_, follower, _) = cluster.leader_and_two_others().await?;
    lose_and_regain(&cluster, &devices, &follower).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_survives_leader_crash_and_restart() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let devices = movable_devices(&cluster).await?;
    let leader = cluster.leader(SPREAD_TIMEOUT).await?;
    lose_and_regain(&cluster, &devices, &leader).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn devices_and_records_survive_crash_of_all_nodes() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let devices = movable_devices(&cluster).await?;
    // The record of a disconnected device must survive the restart too.
    DeviceBuilder::new("gone", "records")
        .label("site", "hz1")
        .attach(&[cluster.nodes[0].device_url()])
        .await?
        .shutdown()
        .await;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let before = cluster.nodes[0].api()?.cluster().await?;
    let mut epochs = Vec::new();
    for device in &devices {
        epochs.push(device.attached(SPREAD_TIMEOUT).await?.1);
    }

    cluster.nodes.iter().try_for_each(|node| node.kill9())?;
    cluster.nodes.iter().try_for_each(|node| node.start())?;
    cluster.settled(HEAL_TIMEOUT).await?;

    for node in &cluster.nodes {
        let api = node.api()?;
        let after = api.cluster().await?;
        ensure!(after.cluster_id == before.cluster_id, "cluster ID changed after the restart: {after:?}");
        let record = api.device("gone").await?;
        ensure!(record.groups == ["records"] && record.labels["site"] == "hz1", "{record:?}");
        ensure!(record.session.is_none(), "{record:?}");
        for device in &devices {
            api.device(&device.device_id).await?;
        }
    }
    all_callable(&cluster, &devices).await?;
    for (device, before) in devices.iter().zip(epochs) {
        let (_, epoch) = device.attached(SPREAD_TIMEOUT).await?;
        ensure!(epoch > before, "{}: epoch {epoch} should be greater than {before}", device.device_id);
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn paused_leader_does_not_block_calls_between_followers() -> anyhow::Result<()> {
    retry_if_stalled(call_without_the_leader).await
}

async fn call_without_the_leader() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let devices = movable_devices(&cluster).await?;
    let (leader, one, two) = cluster.leader_and_two_others().await?;
    leader.pause()?;
    // Call before any node can have detected the failure. These calls do not depend on the leader.
    for (through, holder) in [(&one, &two), (&two, &one), (&one, &one), (&two, &two)] {
        let api = through.api()?;
        let begun = Instant::now();
        let answer = api.echo("movable", &format!("d-{}", holder.name)).await?;
        ensure!(answer.node == holder.name, "{answer:?}");
        ensure!(begun.elapsed() < Duration::from_millis(500), "call was too slow: {:?}", begun.elapsed());
    }
    // Calls to the paused leader's devices fail promptly with the right error instead of hanging.
    let request = InvokeRequest { device_id: format!("d-{}", leader.name), ..call("movable", "echo") };
    let begun = Instant::now();
    let answer =
        wait_until("a call to the paused holder ends", SPREAD_TIMEOUT, async || match tokio::time::timeout(
            Duration::from_secs(2),
            one.api()?.call(request.clone()),
        )
        .await
        {
            Ok(answer) => Ok(answer),
            Err(_) => bail!("call is still pending after {:?}", begun.elapsed()),
        })
        .await?;
    let refused = refusal(answer)?;
    ensure!(
        ["HOLDER_UNREACHABLE", "NOT_CONNECTED"].contains(&refused.reason.as_str()),
        "unexpected error for a call to the paused holder: {refused:?}"
    );
    leader.resume()?;
    cluster.settled(HEAL_TIMEOUT).await?;
    all_callable(&cluster, &devices).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn node_without_quorum_serves_local_devices() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let last = cluster.node("n2")?;
    let _device = DeviceBuilder::new("own", "own").attach(&[last.device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    for name in ["n1", "n3"] {
        cluster.node(name)?.kill9()?;
    }
    // Keep calling until after the lease has expired. These calls do not depend on any other node.
    let until = Instant::now() + Duration::from_secs(6);
    while Instant::now() < until {
        let answer = last.api()?.echo("own", "own").await?;
        ensure!(answer.node == "n2", "{answer:?}");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    cluster.node("n1")?.start()?;
    cluster.settled(HEAL_TIMEOUT).await?;
    wait_until("the device is callable through the restarted node", HEAL_TIMEOUT, async || {
        cluster.node("n1")?.api()?.echo("own", "own").await
    })
    .await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn graceful_stop_moves_devices_to_other_nodes() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let devices = movable_devices(&cluster).await?;
    let leaving = cluster.node("n3")?;
    let status = leaving.stop().await?;
    ensure!(status.success(), "node exited with {status}");
    all_callable(&cluster, &devices).await?;
    leaving.start()?;
    cluster.settled(HEAL_TIMEOUT).await?;
    all_callable(&cluster, &devices).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn stale_close_from_resumed_node_is_ignored() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let (_, sleeper, awake) = cluster.leader_and_two_others().await?;
    for round in 0..5 {
        let device_id = format!("moved-{round}");
        let profile = RawProfile::new(&device_id, "movable");
        let (old, first) = RawDevice::attached(&sleeper.device_url(), &profile).await?;
        cluster.caught_up(SPREAD_TIMEOUT).await?;
        sleeper.pause()?;
        let new = DeviceBuilder::new(&device_id, "movable").attach(&[awake.device_url()]).await?;
        let (_, epoch) = new.attached(SPREAD_TIMEOUT).await?;
        ensure!(epoch > first.epoch, "epoch {epoch} should be greater than {}", first.epoch);
        // When the node resumes, it reads the old session's detach before it has applied the new
        // session.
        old.send(1, Up::Detach(Detach { reason: "over".into() }))?;
        sleeper.resume()?;
        cluster.caught_up(SPREAD_TIMEOUT).await?;
        // Attach another device to the same node as a barrier: its Raft entry follows any session
        // close that the node proposed.
        DeviceBuilder::new("marker", "marker").attach(&[sleeper.device_url()]).await?.shutdown().await;
        cluster.caught_up(SPREAD_TIMEOUT).await?;
        for node in cluster.running() {
            let seen = node.api()?.device(&device_id).await?.session;
            let at = seen.as_ref().map(|session| (session.node.clone(), session.epoch));
            ensure!(
                at == Some((awake.name.clone(), epoch)),
                "{} reports the wrong session for {device_id}: {at:?}",
                node.name
            );
            node.api()?.echo("movable", &device_id).await?;
        }
    }
    cluster.finish().await
}
