//! Tests, on the kernel's TCP, that the probes between nodes find a wrong MTU without overloading a
//! slow link, and without blaming it for the node's own traffic.

use std::time::Duration;

use anyhow::{Context, ensure};
use futures::future::try_join;
use rollcall_cluster_tests::{
    ClusterPlan, HEAL_TIMEOUT, Loss, Process, binaries, call, not_run, retry_if_stalled, tool, wait_until,
};
use rollcall_proto::api::InvokeRequest;
use rollcall_registry::limits::{FLAP_WINDOW, PADDED_PROBE_INTERVAL};
use tokio::time::{Instant, sleep, sleep_until};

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
    if let Err(error) = network.limit_rate(slow.addresses.host, 256_000, 64_000) {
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

#[tokio::test(flavor = "multi_thread")]
async fn holder_keeps_serving_when_its_network_slows_down_during_large_replies() -> anyhow::Result<()> {
    retry_if_stalled(during_a_slowdown).await
}

async fn during_a_slowdown() -> anyhow::Result<()> {
    const REPLY_BYTES: usize = 600_000;
    /// One second at 1 Mbit/s.
    const QUEUE_BYTES: u32 = 125_000;
    let cluster = ClusterPlan::of(3).own_network().start().await?;
    let Some(network) = cluster.network() else {
        not_run(NO_NETWORK);
        return cluster.finish().await;
    };
    let (_, origin, holder) = cluster.leader_and_two_others().await?;
    if let Err(error) = network.limit_rate(holder.addresses.host, 20_000_000, QUEUE_BYTES) {
        not_run(format!("requires traffic control: {error:#}"));
        return cluster.finish().await;
    }
    // The device shares the holder's namespace, so that only the links between nodes are slow.
    let (agent, zeros) = (
        binaries().await?.agent.display().to_string(),
        format!("zeros=exec:head -c {REPLY_BYTES} /dev/zero"),
    );
    let namespace = &network.host(holder.addresses.host)?.namespace;
    let arguments = [
        "netns",
        "exec",
        namespace,
        &agent,
        "--server",
        &holder.device_url(),
        "--device-id",
        "d",
        "--group",
        "g",
        "--capacity",
        "8",
        "--action",
        "echo=echo",
        "--action",
        &zeros,
    ];
    let log = cluster.scratch().path().join("agent.log");
    let _agent = Process::spawn("agent", &tool("ip").context("ip is missing")?, &arguments, &log)?;
    let api = origin.api()?;
    wait_until("the device replies", HEAL_TIMEOUT, async || api.echo("g", "d").await).await?;

    let slowdown = Instant::now() + Duration::from_secs(2);
    let transfers = async || {
        while Instant::now() < slowdown + Duration::from_secs(3) {
            let timeout = Some(Duration::from_secs(60).try_into()?);
            let reply =
                api.call(InvokeRequest { device_id: "d".into(), timeout, ..call("g", "zeros") }).await?;
            ensure!(reply.payload.len() == REPLY_BYTES, "the reply has {} bytes", reply.payload.len());
        }
        // Late probes count only once faster ones follow.
        sleep(Duration::from_secs(3)).await;
        anyhow::Ok(())
    };
    let small_calls = async {
        sleep_until(slowdown).await;
        network.limit_rate(holder.addresses.host, 1_000_000, QUEUE_BYTES)?;
        loop {
            api.echo("g", "d").await?;
            sleep(Duration::from_millis(250)).await;
        }
    };
    tokio::select! {
        result = try_join(transfers(), transfers()) => result.map(drop)?,
        failed = small_calls => return failed,
    }
    let (status, reasons) = holder.get("/readyz").await?;
    ensure!(status == 200, "{status}: {reasons}");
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
