//! Tests, on the kernel's TCP, that the probes between nodes find a wrong MTU without overloading a
//! slow link, and without blaming it for the node's own traffic.

use std::time::Duration;

use anyhow::{Context, ensure};
use futures::future::try_join;
use rollcall_cluster_tests::{
    Api, Cluster, ClusterPlan, HEAL_TIMEOUT, Loss, Node, Process, binaries, call, not_run, retry_if_stalled,
    tool, wait_until,
};
use rollcall_proto::api::{InvokeRequest, SendCommandRequest, command_service_client::CommandServiceClient};
use rollcall_registry::limits::{FLAP_WINDOW, PROBE_INTERVAL};
use tokio::time::{Instant, sleep, sleep_until};

const NO_NETWORK: &str = "requires permission to create an isolated network";
const REPLY_BYTES: usize = 600_000;

/// Starts the device `d` in the namespace of `holder`, so that faults affect only the traffic between nodes.
async fn local_device(cluster: &Cluster, holder: &Node) -> anyhow::Result<Process> {
    let host = cluster.network().context(NO_NETWORK)?.host(holder.addresses.host)?;
    let (agent, server) = (binaries().await?.agent.display().to_string(), holder.device_url());
    let zeros = format!("zeros=exec:head -c {REPLY_BYTES} /dev/zero");
    let arguments = [
        &["netns", "exec", &host.namespace, &agent, "--server", &server][..],
        &["--device-id", "d", "--group", "g", "--capacity", "8", "--action", "echo=echo", "--action", &zeros],
    ];
    let log = cluster.scratch().path().join("agent.log");
    let process = Process::spawn("agent", &tool("ip").context("ip is missing")?, &arguments.concat(), &log)?;
    for node in &cluster.nodes {
        wait_until("the device replies", HEAL_TIMEOUT, async || node.api()?.echo("g", "d").await).await?;
    }
    Ok(process)
}

async fn large_reply(api: &Api) -> anyhow::Result<()> {
    let timeout = Some(Duration::from_secs(60).try_into()?);
    let reply = api.call(InvokeRequest { device_id: "d".into(), timeout, ..call("g", "zeros") }).await?;
    ensure!(reply.payload.len() == REPLY_BYTES, "the reply has {} bytes", reply.payload.len());
    Ok(())
}

#[tokio::test]
async fn idle_voter_stays_ready_at_192_kbit() -> anyhow::Result<()> {
    retry_if_stalled(on_a_slow_link).await
}

async fn on_a_slow_link() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(3).own_network().start().await?;
    let Some(network) = cluster.network() else {
        not_run(NO_NETWORK);
        return cluster.finish().await;
    };
    let (_, _, slow) = cluster.leader_and_two_others().await?;
    if let Err(error) = network.limit_rate(slow.addresses.host, 192_000, 64_000) {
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
    let (api, _agent) = (origin.api()?, local_device(&cluster, &holder).await?);

    let slowdown = Instant::now() + Duration::from_secs(2);
    let transfers = async || {
        while Instant::now() < slowdown + Duration::from_secs(3) {
            large_reply(&api).await?;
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

#[tokio::test]
async fn links_do_not_need_frames_that_are_larger_than_a_probe() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(3).own_network().prepare().await?;
    let Some(network) = cluster.network() else {
        not_run(NO_NETWORK);
        return cluster.finish().await;
    };
    network.set_mtu(65_520)?;
    cluster.nodes.iter().try_for_each(|node| node.start())?;
    cluster.settled(HEAL_TIMEOUT).await?;
    let (_, origin, holder) = cluster.leader_and_two_others().await?;
    let _agent = local_device(&cluster, &holder).await?;
    network.lose(Loss::LargeOneWay(holder.addresses.host, origin.addresses.host, 10_000))?;
    large_reply(&origin.api()?).await?;
    network.heal()?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn voter_stays_ready_while_entries_fill_its_slow_link() -> anyhow::Result<()> {
    retry_if_stalled(during_replication).await
}

async fn during_replication() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(3).own_network().start().await?;
    let Some(network) = cluster.network() else {
        not_run(NO_NETWORK);
        return cluster.finish().await;
    };
    let (leader, _, slow) = cluster.leader_and_two_others().await?;
    if let Err(error) = network.limit_rate(slow.addresses.host, 1_000_000, 64_000) {
        not_run(format!("requires traffic control: {error:#}"));
        return cluster.finish().await;
    }
    let _agent = local_device(&cluster, &leader).await?;
    // A probe is late only compared with an earlier one.
    sleep(2 * PROBE_INTERVAL).await;
    let mut commands = CommandServiceClient::new(leader.api()?.channel);
    for _ in 0..20 {
        let request = SendCommandRequest {
            group: "g".into(),
            action: "echo".into(),
            device_id: "d".into(),
            payload: vec![7; 30_000].into(),
            ..Default::default()
        };
        commands.send_command(request).await?;
    }
    let until = Instant::now() + Duration::from_secs(15);
    while Instant::now() < until {
        let (_, reasons) = slow.get("/readyz").await?;
        ensure!(!reasons.contains("packet"), "{reasons}");
        sleep(Duration::from_millis(500)).await;
    }
    cluster.finish().await
}
