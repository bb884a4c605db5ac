//! Tests, on the kernel's TCP, that the probes between nodes find a wrong MTU without overloading a
//! slow link.

use std::time::Duration;

use anyhow::ensure;
use rollcall_cluster_tests::{ClusterPlan, HEAL_TIMEOUT, Loss, not_run, retry_if_stalled, wait_until};
use rollcall_registry::limits::{FLAP_WINDOW, PADDED_PROBE_INTERVAL};
use tokio::time::{Instant, sleep};

const NO_NETWORK: &str = "requires permission to create an isolated network";

#[tokio::test]
async fn idle_voter_stays_ready_at_256_kbit() -> anyhow::Result<()> {
    retry_if_stalled(on_a_slow_link).await
}

async fn on_a_slow_link() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(3).own_network().start().await?;
    let Some(network) = cluster.network() else {
        not_run(NO_NETWORK);
        return cluster.finish().await;
    };
    let (_, _, slow) = cluster.leader_and_two_others().await?;
    if let Err(error) = network.limit_rate(slow.addresses.host, 256_000) {
        not_run(format!("requires traffic control: {error:#}"));
        return cluster.finish().await;
    }
    let until = Instant::now() + FLAP_WINDOW + Duration::from_secs(5);
    while Instant::now() < until {
        let (status, reasons) = slow.get("/readyz").await?;
        ensure!(status == 200, "{status}: {reasons}");
        sleep(Duration::from_secs(1)).await;
    }
    cluster.finish().await
}

#[tokio::test]
async fn voter_that_loses_only_jumbo_frames_withdraws() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(3).own_network().start().await?;
    let Some(network) = cluster.network() else {
        not_run(NO_NETWORK);
        return cluster.finish().await;
    };
    cluster.nodes.iter().try_for_each(|node| node.kill9())?;
    network.set_mtu(9_000)?;
    cluster.nodes.iter().try_for_each(|node| node.start())?;
    cluster.settled(HEAL_TIMEOUT).await?;
    // The first probe of a connection has the maximum size, so the fault must begin after it.
    sleep(2 * PADDED_PROBE_INTERVAL).await;

    let (_, _, faulty) = cluster.leader_and_two_others().await?;
    network.lose(Loss::Large(faulty.addresses.host, 8_900))?;
    wait_until("the node withdraws and names the MTU", HEAL_TIMEOUT, async || {
        let (status, reasons) = faulty.get("/readyz").await?;
        ensure!(status == 503 && reasons.contains("MTU"), "{status}: {reasons}");
        Ok(())
    })
    .await?;
    network.heal()?;
    cluster.finish().await
}
