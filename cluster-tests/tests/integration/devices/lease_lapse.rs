//! Tests a node that is paused until its lease expires. Devices that moved stay on their new node,
//! and devices that stayed do not have to reconnect.

use std::{fs, time::Duration};

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use rollcall_cluster_tests::{
    Cluster, ClusterPlan, DeviceBuilder, HEAL_TIMEOUT, Node, RawDevice, RawProfile, SPREAD_TIMEOUT,
    TestDevice, call, refusal, wait_until,
};
use rollcall_proto::{
    api::{InvokeRequest, NodeState},
    device::attach_response::Frame as Down,
};
use rollcall_registry::limits::{LEASE_HEARTBEAT, LEASE_TTL};

/// The number of devices that stay on the paused node, and also the number that move to another.
const DEVICES: usize = 5;
/// Much longer than the intervals between heartbeats and between lease checks.
const MOMENT: Duration = Duration::from_millis(500);
/// Pause durations that end before the lease expires, even if a renewal was due when the pause
/// began.
const SHORT_PAUSES: [Duration; 2] =
    [Duration::from_secs(1), LEASE_TTL.saturating_sub(LEASE_HEARTBEAT).saturating_sub(LEASE_HEARTBEAT)];
/// A pause longer than any lease.
const LONG_PAUSE: Duration = LEASE_TTL.saturating_add(MOMENT);

#[tokio::test(flavor = "multi_thread")]
async fn pause_stops_every_thread_of_node() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(1).start().await?;
    let sleeper = cluster.node("n1")?;
    for _ in 0..50 {
        sleeper.pause()?;
        for thread in fs::read_dir(format!("/proc/{}/task", sleeper.pid()?))? {
            let status = fs::read_to_string(thread?.path().join("status"))?;
            ensure!(status.contains("State:\tT"), "{status}");
        }
        sleeper.resume()?;
    }
    cluster.finish().await
}

async fn seen_down(node: &Node, from: &Node) -> anyhow::Result<()> {
    wait_until(&format!("{} is reported as down", node.name), HEAL_TIMEOUT, async || {
        let nodes = from.api()?.nodes().await?;
        let down = nodes.iter().any(|seen| seen.name == node.name && seen.state() == NodeState::Down);
        ensure!(down, "{nodes:?}");
        Ok(())
    })
    .await
}

async fn is_held_by(cluster: &Cluster, device_id: &str, holder: &str, epoch: u64) -> anyhow::Result<()> {
    for node in cluster.running() {
        let session = node.api()?.device(device_id).await?.session;
        let at = session.as_ref().map(|session| (session.node.as_str(), session.epoch));
        ensure!(
            at == Some((holder, epoch)),
            "{} reports {device_id} at {at:?}, expected {holder}",
            node.name
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn paused_node_resumes_only_sessions_that_did_not_move() -> anyhow::Result<()> {
    // With a long heartbeat interval, neither side closes the connection while the node is paused.
    let cluster = ClusterPlan::of(3).flag("heartbeat-interval", "15s").start().await?;
    let (_, sleeper, awake) = cluster.leader_and_two_others().await?;
    let mut stayed = Vec::new();
    let mut left = Vec::new();
    for number in 0..DEVICES {
        let profile = RawProfile::new(&format!("stays-{number}"), "lapse");
        stayed.push((RawDevice::attached(&sleeper.device_url(), &profile).await?, profile));
        let profile = RawProfile::new(&format!("moves-{number}"), "lapse");
        left.push((RawDevice::attached(&sleeper.device_url(), &profile).await?.0, profile.device_id));
    }
    let agent = DeviceBuilder::new("stays-with-an-agent", "lapse").attach(&[sleeper.device_url()]).await?;
    let (_, before) = agent.attached(SPREAD_TIMEOUT).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;

    sleeper.pause()?;
    seen_down(&sleeper, &awake).await?;
    let mut moved: Vec<TestDevice> = Vec::new();
    for (_, device_id) in &left {
        moved.push(DeviceBuilder::new(device_id, "lapse").attach(&[awake.device_url()]).await?);
    }
    sleeper.resume()?;
    cluster.settled(HEAL_TIMEOUT).await?;

    for ((mut stream, first), profile) in stayed {
        match stream.recv_within(HEAL_TIMEOUT).await? {
            Some((1, Down::Attached(again))) => {
                ensure!(
                    again.resumed && again.epoch > first.epoch,
                    "expected a resumed session with a newer epoch, got {again:?} after {first:?}"
                );
                cluster.caught_up(SPREAD_TIMEOUT).await?;
                is_held_by(&cluster, &profile.device_id, &sleeper.name, again.epoch).await?;
            }
            other => bail!("{} expected an Attached frame, got {other:?}", profile.device_id),
        }
    }
    let what = "the agent's session continues with a newer epoch";
    let epoch = wait_until(what, HEAL_TIMEOUT, async || {
        let (_, epoch) = agent.attached(SPREAD_TIMEOUT).await?;
        ensure!(epoch > before, "epoch is still {epoch}");
        Ok(epoch)
    })
    .await?;
    is_held_by(&cluster, &agent.device_id, &sleeper.name, epoch).await?;
    awake.api()?.echo("lapse", &agent.device_id).await?;

    for ((mut stream, device_id), new) in left.into_iter().zip(&moved) {
        match stream.recv_within(HEAL_TIMEOUT).await? {
            Some((1, Down::Superseded(notice))) => ensure!(!notice.same_instance, "{notice:?}"),
            other => bail!("expected a Superseded frame on the old stream of {device_id}, got {other:?}"),
        }
        let (holder, epoch) = new.attached(SPREAD_TIMEOUT).await?;
        ensure!(holder == awake.name, "{device_id} is attached to the wrong node {holder}");
        is_held_by(&cluster, &device_id, &awake.name, epoch).await?;
        ensure!(sleeper.api()?.echo("lapse", &device_id).await?.node == awake.name);
    }
    cluster.finish().await
}

/// Returns a call that runs briefly on the device.
fn short(device_id: &str) -> InvokeRequest {
    InvokeRequest {
        device_id: device_id.into(),
        payload: Bytes::from(MOMENT.as_millis().to_string()),
        timeout: Some(prost_types::Duration { seconds: 10, nanos: 0 }),
        ..call("lapse", "sleep")
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pause_within_the_lease_keeps_sessions_and_calls() -> anyhow::Result<()> {
    // Each pause needs its own cluster, because a node that pauses repeatedly gives up its lease.
    for length in SHORT_PAUSES {
        let cluster = ClusterPlan::of(3).flag("heartbeat-interval", "15s").start().await?;
        let (_, sleeper, awake) = cluster.leader_and_two_others().await?;
        let device =
            DeviceBuilder::new("sleeps", "lapse").capacity(4).attach(&[sleeper.device_url()]).await?;
        let (_, before) = device.attached(SPREAD_TIMEOUT).await?;
        cluster.caught_up(SPREAD_TIMEOUT).await?;
        awake.api()?.echo("lapse", "sleeps").await?;
        let api = awake.api()?;
        let begun = device.started();
        let mut running = tokio::spawn(async move { api.call(short("sleeps")).await });
        tokio::select! {
            biased;
            started = device.starts(begun + 1) => started?,
            ended = &mut running => bail!("call ended without starting before a pause of {length:?}: {ended:?}"),
        }
        sleeper.pause()?;
        tokio::time::sleep(length).await;
        sleeper.resume()?;
        running.await?.with_context(|| format!("call failed after a pause of {length:?}"))?;
        cluster.settled(HEAL_TIMEOUT).await?;
        cluster.caught_up(SPREAD_TIMEOUT).await?;
        is_held_by(&cluster, "sleeps", &sleeper.name, before).await?;
        cluster.finish().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn pause_beyond_the_lease_fences_the_node() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(3).flag("heartbeat-interval", "15s").start().await?;
    let (_, sleeper, awake) = cluster.leader_and_two_others().await?;
    let device = DeviceBuilder::new("sleeps", "lapse").capacity(4).attach(&[sleeper.device_url()]).await?;
    let (_, before) = device.attached(SPREAD_TIMEOUT).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    awake.api()?.echo("lapse", "sleeps").await?;
    let started = device.started();
    sleeper.pause()?;
    // The call is sent before the pause is detected, and the holder reads it after its lease has
    // expired.
    let api = awake.api()?;
    let late = tokio::spawn(async move { api.call(short("sleeps")).await });
    tokio::time::sleep(LONG_PAUSE).await;
    seen_down(&sleeper, &awake).await?;
    sleeper.resume()?;
    let refused = refusal(late.await?)?;
    ensure!(refused.outcome != "EXECUTED", "{refused:?}");
    let epoch = wait_until("the session continues with a newer epoch", HEAL_TIMEOUT, async || {
        let (_, epoch) = device.attached(SPREAD_TIMEOUT).await?;
        ensure!(epoch > before, "epoch is still {epoch}");
        Ok(epoch)
    })
    .await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    is_held_by(&cluster, "sleeps", &sleeper.name, epoch).await?;
    ensure!(device.started() == started, "node with an expired lease delivered a forwarded call");
    awake.api()?.echo("lapse", "sleeps").await?;
    cluster.finish().await
}
