//! Tests a leader whose wall clock jumps by an hour and back. Only the timestamps in Raft entries
//! may be affected.

use std::time::Duration;

use anyhow::ensure;
use rollcall_cluster_tests::{
    Cluster, ClusterPlan, DeviceBuilder, HEAL_TIMEOUT, SPREAD_TIMEOUT, TestDevice, cluster::runbook::run_cli,
    retry_if_stalled, wait_until,
};
use rollcall_proto::api::NodeState;
use rollcall_registry::{faults::Failpoint, limits::LEASE_TTL};
use tokio::time::Instant;

/// Long enough for a lease that is not renewed to expire, and for the expiry to be detected.
const BEYOND_A_LEASE: Duration = LEASE_TTL.saturating_add(Duration::from_secs(1));

/// Attaches, calls and detaches devices on every node for longer than a lease, and checks that
/// `devices` stay connected.
async fn check_cluster_stays_healthy(
    cluster: &Cluster,
    devices: &[TestDevice],
    when: &str,
) -> anyhow::Result<()> {
    let observer = cluster.node("n1")?.api()?;
    let term = observer.cluster().await?.term;
    let mut epochs = Vec::new();
    for device in devices {
        epochs.push(device.attached(SPREAD_TIMEOUT).await?);
    }
    let until = Instant::now() + BEYOND_A_LEASE;
    for round in 0.. {
        for node in &cluster.nodes {
            let name = format!("{when}-{}-{round}", node.name);
            let passing = DeviceBuilder::new(&name, "clocks").attach(&[node.device_url()]).await?;
            node.api()?.echo("clocks", &passing.device_id).await?;
            passing.shutdown().await;
            for device in devices {
                node.api()?.echo("clocks", &device.device_id).await?;
            }
        }
        let nodes = observer.nodes().await?;
        ensure!(nodes.iter().all(|node| node.state() == NodeState::Up), "{nodes:?}");
        if Instant::now() > until {
            break;
        }
    }
    for (device, before) in devices.iter().zip(epochs) {
        let now = device.attached(SPREAD_TIMEOUT).await?;
        ensure!(now == before, "session of {} changed from {before:?} to {now:?}", device.device_id);
    }
    let now = observer.cluster().await?.term;
    ensure!(now == term, "term changed from {term} to {now}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_clock_jump_preserves_sessions_and_records() -> anyhow::Result<()> {
    retry_if_stalled(with_a_clock_that_jumps).await
}

async fn with_a_clock_that_jumps() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(3).with_faults().start().await?;
    let (_, jumping, other) = cluster.leader_and_two_others().await?;
    let mut devices = Vec::new();
    for node in &cluster.nodes {
        let name = format!("stays-{}", node.name);
        devices.push(DeviceBuilder::new(&name, "clocks").attach(&[node.device_url()]).await?);
    }
    DeviceBuilder::new("gone", "clocks").attach(&[other.device_url()]).await?.shutdown().await;
    cluster.caught_up(SPREAD_TIMEOUT).await?;

    jumping.switch(&[Failpoint::ClockAhead]).await?;
    // A new leader immediately checks for expired records, using its own clock.
    run_cli(&other, &["cluster", "transfer-leadership", "--node", &jumping.name]).await?;
    check_cluster_stays_healthy(&cluster, &devices, "ahead").await?;
    other.stop().await?;
    other.start()?;
    wait_until("the restarted node logs a clock skew warning", HEAL_TIMEOUT, async || {
        let log = other.output()?;
        ensure!(log.contains("large clock skew") && log.contains(&jumping.name), "{log}");
        Ok(())
    })
    .await?;
    cluster.settled(HEAL_TIMEOUT).await?;
    jumping.switch(&[]).await?;
    check_cluster_stays_healthy(&cluster, &devices, "back").await?;

    cluster.caught_up(SPREAD_TIMEOUT).await?;
    wait_until("every node has every record", SPREAD_TIMEOUT, async || {
        for node in &cluster.nodes {
            for record in ["gone", "ahead-n1-0", "back-n1-0"] {
                let record = node.api()?.device(record).await?;
                ensure!(record.session.is_none(), "{} still reports a session: {record:?}", node.name);
            }
        }
        Ok(())
    })
    .await?;
    cluster.finish().await
}
