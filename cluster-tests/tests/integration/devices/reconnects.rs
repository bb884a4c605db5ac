//! Tests session resumption: calls complete when their device loses its connection and reconnects
//! to the same node or another one.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use rollcall_cluster_tests::{
    Cluster, ClusterPlan, DeviceBuilder, HEAL_TIMEOUT, Node, PendingCall, Proxy, ProxyMode, RawDevice,
    RawProfile, SPREAD_TIMEOUT, SharedCluster, TestDevice, call, metric, refusal, sleep_for, wait_until,
};
use rollcall_proto::{
    api::InvokeRequest,
    device::{CloseCode, Result as CallResult, attach_request::Frame as Up, attach_response::Frame as Down},
};
use tokio::time::Instant;
use tonic::Code;

/// Returns a cluster plan with a short heartbeat interval, so that stalled connections are detected
/// quickly. This interval requires a resume window of at least 3.2 s.
fn plan() -> ClusterPlan {
    with_window("10s")
}

fn with_window(window: &str) -> ClusterPlan {
    ClusterPlan::of(3).flag("heartbeat-interval", "500ms").flag("resume-window", window)
}

static CLUSTER: SharedCluster = SharedCluster::new(plan);

/// The resume window of [`plan`].
const WINDOW: Duration = Duration::from_secs(10);

/// Starts a call whose handler runs for `millis` milliseconds. `device` must be the only one in its
/// group.
fn sleep_call(through: &Node, device: &str, millis: u32) -> anyhow::Result<PendingCall> {
    through.start_call(InvokeRequest { device_id: device.into(), ..sleep_for(device, millis) })
}

/// Attaches a device as the only member of a group with the same name.
async fn device(cluster: &Cluster, id: &str, servers: &[String]) -> anyhow::Result<TestDevice> {
    let device = DeviceBuilder::new(id, id).capacity(8).attach(servers).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    Ok(device)
}

#[tokio::test(flavor = "multi_thread")]
async fn brief_disconnect_preserves_session_and_calls() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let proxy = Proxy::to(cluster.nodes[1].device_socket())?;
    let device = device(&cluster, "flapping", &[proxy.url()]).await?;
    let (_, before) = device.attached(SPREAD_TIMEOUT).await?;
    let resumed = metric(&cluster.nodes[1], "rollcall_device_sessions_resumed_total").await?;
    let mut calls = Vec::new();
    for node in &cluster.nodes {
        // One call finishes while the device is disconnected, and one after it reconnects.
        calls.push((sleep_call(node, "flapping", 600)?, "600"));
        calls.push((sleep_call(node, "flapping", 4_000)?, "4000"));
    }
    device.starts(6).await?;
    proxy.set(ProxyMode::Reset);
    let lost = Instant::now();
    wait_until("a new call fails because the device is disconnected", SPREAD_TIMEOUT, async || {
        // A call sent before the node detects the disconnect waits for the device.
        let timeout = Some(Duration::from_millis(500).try_into()?);
        let request = InvokeRequest { device_id: "flapping".into(), timeout, ..call("flapping", "echo") };
        let refused = refusal(cluster.nodes[0].api()?.call(request).await)?;
        ensure!(
            refused.brief() == (Code::FailedPrecondition, "NOT_CONNECTED", "NOT_EXECUTED"),
            "{refused:?}"
        );
        Ok(())
    })
    .await?;
    device.runs(3).await?;
    proxy.set(ProxyMode::Forward);
    for (call, payload) in calls {
        ensure!(call.await??.payload == payload);
    }
    ensure!(lost.elapsed() < WINDOW, "calls should finish within the resume window");
    ensure!(
        device.started() == 6 && device.dropped() == 0,
        "expected 6 started handlers and none cancelled, {} started",
        device.started()
    );
    let (node, after) = device.attached(SPREAD_TIMEOUT).await?;
    ensure!(node == "n2" && after == before, "expected epoch {before} on n2, got {after} on {node}");
    let now = metric(&cluster.nodes[1], "rollcall_device_sessions_resumed_total").await?;
    ensure!(now > resumed, "session was not resumed");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_survive_device_moving_to_another_node() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let proxy = Proxy::to(cluster.nodes[1].device_socket())?;
    let device = device(&cluster, "moving", &[proxy.url(), cluster.nodes[2].device_url()]).await?;
    let (node, before) = device.attached(SPREAD_TIMEOUT).await?;
    ensure!(node == "n2", "device first attached to the wrong node {node}");
    let mut calls = Vec::new();
    for node in &cluster.nodes {
        calls.push((sleep_call(node, "moving", 200)?, "200"));
        calls.push((sleep_call(node, "moving", 3_000)?, "3000"));
    }
    device.starts(6).await?;
    proxy.set(ProxyMode::Reset);
    for (call, payload) in calls {
        let answer = call.await??;
        ensure!(answer.payload == payload, "{answer:?}");
        ensure!(answer.epoch == before, "reply has epoch {}, expected {before}", answer.epoch);
    }
    ensure!(
        device.started() == 6 && device.dropped() == 0,
        "expected 6 started handlers and none cancelled, {} started",
        device.started()
    );
    let (node, after) = device.attached(SPREAD_TIMEOUT).await?;
    ensure!(node == "n3" && after > before, "expected a newer epoch on n3, got {after} on {node}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn agent_detects_half_open_connection_and_fails_over() -> anyhow::Result<()> {
    // Use a long resume window. The agent first retries its last working node, which would use up
    // most of the usual window.
    let cluster = with_window("60s").start().await?;
    let proxy = Proxy::to(cluster.nodes[1].device_socket())?;
    let device = device(&cluster, "stalled", &[proxy.url(), cluster.nodes[2].device_url()]).await?;
    let waiting = sleep_call(&cluster.nodes[0], "stalled", 200)?;
    let long = sleep_call(&cluster.nodes[1], "stalled", 2_500)?;
    device.starts(2).await?;
    proxy.set(ProxyMode::Stall);
    ensure!(long.await??.payload == "2500");
    // This reply was sent on the dead connection before the agent detected the loss.
    ensure!(waiting.await??.payload == "200");
    ensure!(
        device.started() == 2 && device.dropped() == 0,
        "expected 2 started handlers and none cancelled, {} started",
        device.started()
    );
    let (node, _) = device.attached(SPREAD_TIMEOUT).await?;
    ensure!(node == "n3", "device should have moved to n3, but is on {node}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_survive_killed_holder() -> anyhow::Result<()> {
    let cluster = plan().start().await?;
    let (leader, holder, successor) = cluster.leader_and_two_others().await?;
    let device = device(&cluster, "orphan", &[holder.device_url(), successor.device_url()]).await?;
    let (node, _) = device.attached(SPREAD_TIMEOUT).await?;
    ensure!(node == holder.name, "device first attached to the wrong node {node}");
    let mut calls = Vec::new();
    for through in [&leader, &successor] {
        calls.push((sleep_call(through, "orphan", 4_500)?, "4500"));
        calls.push((sleep_call(through, "orphan", 5_000)?, "5000"));
        calls.push((through.start_call(sleep_for("orphan", 5_000))?, "5000"));
    }
    device.starts(6).await?;
    // For a long-running call to a group, the holder reports which device it picked to the origin
    // (the node that received the call).
    wait_until("each origin has been notified of the picked device", SPREAD_TIMEOUT, async || {
        for origin in [&leader, &successor] {
            let picked = metric(origin, "rollcall_picked_devices_total").await?;
            ensure!(picked == 1.0, "{} counted {picked} picked devices, expected 1", origin.name);
        }
        Ok(())
    })
    .await?;
    holder.kill9()?;
    for (call, payload) in calls {
        let answer = call.await?.context("call failed after its holder was killed")?;
        ensure!(answer.payload == payload && answer.node == successor.name, "{answer:?}");
    }
    ensure!(
        device.started() == 6 && device.dropped() == 0,
        "expected 6 started handlers and none cancelled, {} started",
        device.started()
    );
    holder.start()?;
    cluster.settled(HEAL_TIMEOUT).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn outcome_is_unknown_after_resume_window() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let proxy = Proxy::to(cluster.nodes[1].device_socket())?;
    let device = device(&cluster, "gone", &[proxy.url()]).await?;
    let calls =
        [sleep_call(&cluster.nodes[0], "gone", 20_000)?, sleep_call(&cluster.nodes[1], "gone", 20_000)?];
    device.runs(2).await?;
    proxy.set(ProxyMode::Reset);
    let lost = Instant::now();
    for call in calls {
        let refused = refusal(call.await?)?;
        ensure!(refused.brief() == (Code::Aborted, "DEVICE_LOST", "UNKNOWN"), "{refused:?}");
        let waited = lost.elapsed();
        ensure!(
            waited >= WINDOW && waited < WINDOW * 2,
            "call should fail shortly after the resume window, failed after {waited:?}"
        );
    }
    wait_until("the session is closed", SPREAD_TIMEOUT, async || {
        let seen = cluster.nodes[0].api()?.device("gone").await?;
        ensure!(seen.session.is_none(), "{seen:?}");
        Ok(())
    })
    .await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn reconnect_to_another_node_after_window_starts_new_session() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let (proxy, late) =
        (Proxy::to(cluster.nodes[1].device_socket())?, Proxy::to(cluster.nodes[2].device_socket())?);
    let device = device(&cluster, "late", &[proxy.url(), late.url()]).await?;
    let (node, previous) = device.attached(SPREAD_TIMEOUT).await?;
    ensure!(node == "n2", "device first attached to the wrong node {node}");
    let calls =
        [sleep_call(&cluster.nodes[0], "late", 5_000)?, sleep_call(&cluster.nodes[1], "late", 5_000)?];
    device.runs(2).await?;
    // Block both of the device's connections until the calls have failed, so that the device
    // computes the replies but never delivers them.
    late.set(ProxyMode::Reset);
    proxy.set(ProxyMode::Reset);
    for call in calls {
        let refused = refusal(call.await?)?;
        ensure!(refused.brief() == (Code::Aborted, "DEVICE_LOST", "UNKNOWN"), "{refused:?}");
    }
    late.set(ProxyMode::Forward);
    let epoch = wait_until("the device is attached to the other node", HEAL_TIMEOUT, async || {
        let (node, epoch) = device.attached(SPREAD_TIMEOUT).await?;
        ensure!(
            node == "n3" && epoch > previous,
            "expected an epoch above {previous} on n3, got {epoch} on {node}"
        );
        Ok(epoch)
    })
    .await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    for node in &cluster.nodes {
        let answer = node.api()?.echo("late", "late").await?;
        ensure!(answer.node == "n3" && answer.epoch == epoch, "{answer:?}");
    }
    ensure!(
        device.started() == 5,
        "expected 5 started handlers with no re-execution, got {}",
        device.started()
    );
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn new_device_process_fails_pending_calls_immediately() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let proxy = Proxy::to(cluster.nodes[1].device_socket())?;
    let previous = device(&cluster, "reborn", &[proxy.url()]).await?;
    let calls =
        [sleep_call(&cluster.nodes[0], "reborn", 20_000)?, sleep_call(&cluster.nodes[1], "reborn", 20_000)?];
    previous.runs(2).await?;
    proxy.set(ProxyMode::Reset);
    let lost = Instant::now();
    let _successor = DeviceBuilder::new("reborn", "reborn").attach(&[cluster.nodes[2].device_url()]).await?;
    for call in calls {
        let refused = refusal(call.await?)?;
        ensure!(refused.brief() == (Code::Aborted, "DEVICE_LOST", "UNKNOWN"), "{refused:?}");
    }
    ensure!(
        lost.elapsed() < WINDOW,
        "calls should fail before the resume window ends, took {:?}",
        lost.elapsed()
    );
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn expired_resume_token_and_replayed_attach_are_rejected() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let proxy = Proxy::to(cluster.nodes[1].device_socket())?;
    let first = RawProfile::new("watched", "watched");
    let (mut connection, session) = RawDevice::attached(&proxy.url(), &first).await?;
    // An attacker replays the device's messages.
    let replays = async {
        for profile in [first.clone(), RawProfile { attach_number: 1, ..first.clone().returning(&session) }] {
            let mut replayed = RawDevice::handshake(&cluster.nodes[1].device_url()).await?;
            match replayed.refused(1, &profile).await? {
                Down::AttachRefused(refused) => {
                    ensure!(refused.code() == CloseCode::Superseded, "{refused:?}");
                }
                other => bail!("replayed attach should be refused, got {other:?}"),
            }
        }
        // Once this attach is applied, so is any effect of the replays.
        let later = RawProfile::new("watched-later", "watched");
        RawDevice::attached(&cluster.nodes[1].device_url(), &later).await?;
        let seen = cluster.nodes[1].api()?.device("watched").await?.session;
        let is_same = seen.as_ref().is_some_and(|held| held.epoch == session.epoch);
        ensure!(is_same, "replay changed the session from {session:?} to {seen:?}");
        Ok(())
    };
    // Keep receiving, so that the device responds to the node's pings.
    tokio::select! {
        frame = connection.recv_within(HEAL_TIMEOUT) => bail!("device unexpectedly received {frame:?}"),
        replayed = replays => replayed?,
    }
    proxy.set(ProxyMode::Reset);
    drop(connection);
    wait_until("the resume window has expired", WINDOW * 3, async || {
        let seen = cluster.nodes[1].api()?.device("watched").await?;
        ensure!(seen.session.is_none(), "{seen:?}");
        Ok(())
    })
    .await?;
    // Once the window has passed, even the real device's frames cannot resume the session.
    let late = first.returning(&session);
    let (_late, opened) = RawDevice::attached(&cluster.nodes[1].device_url(), &late).await?;
    ensure!(!opened.resumed && opened.epoch > session.epoch, "{opened:?}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn stolen_token_cannot_resume_session() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let url = cluster.nodes[1].device_url();
    let victim = RawProfile::new("victim", "victims");
    let (mut connection, session) = RawDevice::attached(&url, &victim).await?;
    // Keep receiving, so that the device responds to the node's pings.
    tokio::select! {
        frame = connection.recv_within(HEAL_TIMEOUT) => bail!("device unexpectedly received {frame:?}"),
        caught_up = cluster.caught_up(SPREAD_TIMEOUT) => caught_up?,
    }
    let waiting = {
        let api = cluster.nodes[0].api()?;
        tokio::spawn(async move { api.echo("victims", "victim").await })
    };
    let taken = match connection.recv().await? {
        Some((1, Down::Call(call))) => call,
        other => bail!("expected a Call frame, got {other:?}"),
    };
    // Another process presents the victim's resume token and claims to have finished its call.
    let thief =
        RawProfile { instance: victim.instance.wrapping_add(1), ..victim.clone() }.returning(&session);
    let (claimed, stolen) = RawDevice::attached(&url, &thief.finished(&taken.token)).await?;
    ensure!(!stolen.resumed && stolen.epoch > session.epoch, "{stolen:?}");
    // Forge the reply that the caller expects.
    let payload = taken.payload.clone();
    let forged = CallResult {
        tag: 0,
        token: taken.token.clone(),
        epoch: taken.epoch,
        payload,
        ..CallResult::default()
    };
    claimed.send(1, Up::Result(forged.clone().into()))?;
    // Another device presents the victim's token as its own.
    let other = RawProfile::new("thief", "thieves").returning(&session).finished(&taken.token);
    let (other, refused) = RawDevice::attached(&url, &other).await?;
    ensure!(!refused.resumed && !refused.replay, "{refused:?}");
    other.send(1, Up::Result(forged.into()))?;
    let answer = waiting.await?;
    ensure!(answer.is_err(), "forged reply was accepted: {answer:?}");
    cluster.finish().await
}
