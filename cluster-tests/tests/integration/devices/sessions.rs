//! Tests sessions: which node holds a device, and what happens when the same device connects twice.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::{Duration, Instant},
};

use anyhow::{bail, ensure};
use rollcall_agent::{AgentState, CloseCode};
use rollcall_cluster_tests::{
    ClusterPlan, DeviceBuilder, HEAL_TIMEOUT, Proxy, ProxyMode, RawDevice, RawProfile, SPREAD_TIMEOUT,
    SharedCluster, SharedClusterGuard, call, metric, refusal, wait_until,
};
use rollcall_proto::{
    api::{Device, DisconnectDeviceRequest, InvokeRequest},
    device::{Detach, attach_request::Frame as Up, attach_response::Frame as Down},
};

static CLUSTER: SharedCluster = SharedCluster::new(|| ClusterPlan::of(3));

/// Waits until every node reports the device with `epoch`.
async fn everywhere_at(cluster: &SharedClusterGuard, device_id: &str, epoch: u64) -> anyhow::Result<Device> {
    wait_until(&format!("every node reports {device_id} at epoch {epoch}"), SPREAD_TIMEOUT, async || {
        let mut seen = Device::default();
        for node in &cluster.nodes {
            seen = node.api()?.device(device_id).await?;
            let at = seen.session.as_ref().map(|session| session.epoch);
            ensure!(at == Some(epoch), "{} reports epoch {at:?}", node.name);
        }
        Ok(seen)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn newer_session_supersedes_and_notifies_older() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let profile = RawProfile::new("twin", "twins");
    let (mut older, first) = RawDevice::attached(&cluster.nodes[0].device_url(), &profile).await?;
    everywhere_at(&cluster, "twin", first.epoch).await?;
    let newer = DeviceBuilder::new("twin", "twins").attach(&[cluster.nodes[1].device_url()]).await?;
    let (node, epoch) = newer.attached(SPREAD_TIMEOUT).await?;
    ensure!(
        node == "n2" && epoch > first.epoch,
        "expected an epoch above {} on n2, got {epoch} on {node}",
        first.epoch
    );
    match older.recv().await? {
        Some((1, Down::Superseded(notice))) => {
            ensure!(
                notice.winner_epoch == epoch && !notice.same_instance,
                "expected a different instance with winner epoch {epoch}, got {notice:?}"
            );
        }
        other => bail!("older session expected a Superseded frame, got {other:?}"),
    }
    everywhere_at(&cluster, "twin", epoch).await?;
    for through in &cluster.nodes {
        let answer = through.api()?.echo("twins", "twin").await?;
        ensure!(answer.node == "n2" && answer.epoch == epoch, "{answer:?}");
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn late_close_does_not_affect_newer_session() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let profile = RawProfile::new("late-close", "late-close");
    let (older, first) = RawDevice::attached(&cluster.nodes[0].device_url(), &profile).await?;
    everywhere_at(&cluster, "late-close", first.epoch).await?;
    let newer =
        DeviceBuilder::new("late-close", "late-close").attach(&[cluster.nodes[2].device_url()]).await?;
    let (_, epoch) = newer.attached(SPREAD_TIMEOUT).await?;
    // The older session detaches long after the newer one has opened, and then closes its
    // connection.
    older.send(1, Up::Detach(Detach { reason: "late".into() })).ok();
    drop(older);
    // Use another device's attach and close on the same node as a barrier: they follow the detach
    // in the log.
    DeviceBuilder::new("marker", "marker").attach(&[cluster.nodes[0].device_url()]).await?.shutdown().await;
    wait_until("the marker device is detached", SPREAD_TIMEOUT, async || {
        let marker = cluster.nodes[2].api()?.device("marker").await?;
        ensure!(marker.session.is_none(), "{marker:?}");
        Ok(())
    })
    .await?;
    let seen = everywhere_at(&cluster, "late-close", epoch).await?;
    ensure!(seen.session.is_some_and(|session| session.node == "n3"), "newer session should still be on n3");
    for through in &cluster.nodes {
        ensure!(
            through.api()?.echo("late-close", "late-close").await?.epoch == epoch,
            "reply should have the epoch of the newer session"
        );
    }
    ensure!(newer.state().is_attached(), "{:?}", newer.state());
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn superseded_agent_does_not_reclaim_session() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let older = DeviceBuilder::new("rival", "rivals").attach(&[cluster.nodes[0].device_url()]).await?;
    let newer = DeviceBuilder::new("rival", "rivals").attach(&[cluster.nodes[1].device_url()]).await?;
    let (_, epoch) = newer.attached(SPREAD_TIMEOUT).await?;
    wait_until("the older agent is superseded", SPREAD_TIMEOUT, async || match older.state() {
        AgentState::Refused { code: CloseCode::Superseded, .. } => Ok(()),
        other => bail!("agent state is {other:?}"),
    })
    .await?;
    everywhere_at(&cluster, "rival", epoch).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn stale_attach_from_same_instance_is_refused() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let second = RawProfile { attach_number: 2, ..RawProfile::new("ordered", "ordered") };
    let (_held, attached) = RawDevice::attached(&cluster.nodes[0].device_url(), &second).await?;
    everywhere_at(&cluster, "ordered", attached.epoch).await?;
    let delayed = RawProfile { attach_number: 1, ..second };
    let refused = RawDevice::attached(&cluster.nodes[1].device_url(), &delayed).await;
    ensure!(refused.is_err(), "stale attach from the same instance was accepted: {refused:?}");
    everywhere_at(&cluster, "ordered", attached.epoch).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn device_reconnects_after_operator_disconnects_it() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let device = DeviceBuilder::new("ended", "ended").attach(&[cluster.nodes[0].device_url()]).await?;
    let (_, first) = device.attached(SPREAD_TIMEOUT).await?;
    everywhere_at(&cluster, "ended", first).await?;
    let disconnect =
        |epoch| DisconnectDeviceRequest { device_id: "ended".into(), epoch, ..Default::default() };
    let wrong = cluster.nodes[1].api()?.registry.disconnect_device(disconnect(first + 1)).await;
    ensure!(wrong.is_err(), "disconnect with the wrong epoch succeeded: {wrong:?}");
    let ended = cluster.nodes[1].api()?.registry.disconnect_device(disconnect(first)).await?.into_inner();
    ensure!(ended.epoch == first, "{ended:?}");
    let again = wait_until("the device has reattached with a newer epoch", SPREAD_TIMEOUT, async || {
        match device.state() {
            AgentState::Attached { epoch, .. } if epoch > first => Ok(epoch),
            other => bail!("agent state is {other:?}"),
        }
    })
    .await?;
    everywhere_at(&cluster, "ended", again).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn namespaces_do_not_collide() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let _device = DeviceBuilder::new("same", "same").attach(&[cluster.nodes[0].device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let elsewhere = InvokeRequest { namespace: "another".into(), ..call("same", "echo") };
    let refused = refusal(cluster.nodes[0].api()?.call(elsewhere).await)?;
    ensure!(refused.reason == "NO_DEVICE", "{refused:?}");
    cluster.finish().await
}

/// Simulates a supervisor that restarts the agent whenever it loses the session or fails to open
/// one.
async fn restart_agent_until_stopped(device_id: &str, url: String, stop: Arc<AtomicBool>) {
    while !stop.load(SeqCst) {
        let agent = DeviceBuilder::new(device_id, device_id).capacity(16).start(std::slice::from_ref(&url));
        while !stop.load(SeqCst) && !matches!(agent.state(), AgentState::Refused { .. }) {
            tokio::time::sleep(Duration::from_millis(25)).await;
        }
        agent.shutdown().await;
    }
}

/// Returns the sum of a metric over all nodes.
async fn total(cluster: &SharedClusterGuard, name: &str) -> anyhow::Result<f64> {
    let mut sum = 0.0;
    for node in &cluster.nodes {
        sum += metric(node, name).await?;
    }
    Ok(sum)
}

#[tokio::test(flavor = "multi_thread")]
async fn duplicate_device_id_takeovers_are_damped_and_calls_continue() -> anyhow::Result<()> {
    const REFUSED: &str = r#"rollcall_device_attaches_refused_total{reason="CLOSE_CODE_SUPERSEDED"}"#;
    let cluster = CLUSTER.acquire().await?;
    let (begun, refused) = (Instant::now(), total(&cluster, REFUSED).await?);
    let stop = Arc::new(AtomicBool::new(false));
    let rivals = [0, 1].map(|node| {
        let (url, stop) = (cluster.nodes[node].device_url(), Arc::clone(&stop));
        tokio::spawn(restart_agent_until_stopped("contested", url, stop))
    });
    wait_until("at least five attaches have been refused", HEAL_TIMEOUT * 2, async || {
        let refusals = total(&cluster, REFUSED).await? - refused;
        ensure!(refusals >= 5.0, "only {refusals} attaches have been refused");
        Ok(())
    })
    .await?;
    let api = cluster.nodes[2].api()?;
    wait_until("fifty consecutive calls succeed", HEAL_TIMEOUT * 2, async || {
        for _ in 0..50 {
            api.echo("contested", "contested").await?;
        }
        Ok(())
    })
    .await?;
    // Nodes damp repeated takeovers by temporarily refusing attaches. Without damping, the two
    // agents would take the session from each other several times a second.
    let (flaps, seconds) =
        (total(&cluster, "rollcall_device_flaps_total").await?, begun.elapsed().as_secs_f64());
    ensure!(flaps >= 1.0 && flaps <= 4.0 + seconds / 2.0, "unexpected takeover rate: {flaps} in {seconds} s");
    let has_warning = |log: &str| {
        log.lines().any(|line| {
            line.contains("repeatedly taken over by different agent processes")
                && line.contains("former_from")
        })
    };
    wait_until("a node logs the repeated takeovers", SPREAD_TIMEOUT, async || {
        let logs = cluster.nodes.iter().map(|node| node.output()).collect::<anyhow::Result<Vec<_>>>()?;
        ensure!(logs.iter().any(|log| has_warning(log)), "no node has logged the takeovers");
        Ok(())
    })
    .await?;
    stop.store(true, SeqCst);
    for rival in rivals {
        rival.await?;
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn repeatedly_restarting_device_is_always_admitted() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let mut proxies = Vec::new();
    for node in &cluster.nodes[..2] {
        proxies.push(Proxy::to(node.device_socket())?);
    }
    // Restart eight times. If the node mistook the restarts for two devices competing for one ID,
    // it would refuse the eighth attach for more than 30 seconds.
    let mut dead = Vec::new();
    for restart in 0..8 {
        let proxy = &proxies[restart % 2];
        proxy.set(ProxyMode::Forward);
        let profile = RawProfile::new("restless", "restless");
        let alive = wait_until("the device is admitted", HEAL_TIMEOUT, async || {
            RawDevice::attached(&proxy.url(), &profile).await
        });
        // Simulate a power failure, which leaves the connection open.
        dead.push(alive.await?);
        proxy.set(ProxyMode::Stall);
    }
    cluster.finish().await
}
