//! Tests broken and slow links between nodes while the cluster has a leader. Calls fail or slow
//! down, but no lease expires.

use std::time::Duration;

use anyhow::ensure;
use rollcall_cluster_tests::{
    Cluster, ClusterPlan, DeviceBuilder, FORM_TIMEOUT, HEAL_TIMEOUT, Proxy, ProxyMode, SPREAD_TIMEOUT,
    TestDevice, call, not_run, refusal, retry_if_stalled, wait_until,
};
use rollcall_proto::api::{InvokeRequest, NodeState};
use rollcall_registry::{faults::Failpoint, limits::LEASE_TTL};
use tokio::time::Instant;

/// Long enough for a lease that is not renewed to expire, and for the expiry to be detected.
const BEYOND_A_LEASE: Duration = LEASE_TTL.saturating_add(Duration::from_secs(1));
/// The one-way latency of a slow link.
const DELAY: Duration = Duration::from_millis(100);

/// Checks that every node reports all nodes as up, that no election took place, and that `device`
/// kept its session.
async fn unchanged(cluster: &Cluster, term: u64, device: &TestDevice, epoch: u64) -> anyhow::Result<()> {
    for node in &cluster.nodes {
        let nodes = node.api()?.nodes().await?;
        ensure!(
            nodes.iter().all(|seen| seen.state() == NodeState::Up),
            "all nodes should be up, but {} reports {nodes:?}",
            node.name
        );
        let now = node.api()?.cluster().await?.term;
        ensure!(now == term, "term on {} changed from {term} to {now}", node.name);
    }
    let (_, now) = device.attached(SPREAD_TIMEOUT).await?;
    ensure!(now == epoch, "epoch changed from {epoch} to {now}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn node_without_links_keeps_lease_and_serves_local_calls() -> anyhow::Result<()> {
    retry_if_stalled(without_links).await
}

async fn without_links() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(3).with_faults().start().await?;
    let (leader, caller, holder) = cluster.leader_and_two_others().await?;
    let device = DeviceBuilder::new("behind", "wired").capacity(4).attach(&[holder.device_url()]).await?;
    let _other = DeviceBuilder::new("before", "wired").capacity(4).attach(&[leader.device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let (_, epoch) = device.attached(SPREAD_TIMEOUT).await?;
    let term = leader.api()?.cluster().await?.term;
    caller.api()?.echo("wired", "behind").await?;

    holder.switch(&[Failpoint::LinksCut]).await?;
    let refused = async || {
        // A call sent before the broken link is detected waits for its reply.
        let timeout = Some(Duration::from_millis(500).try_into()?);
        let request = InvokeRequest { device_id: "behind".into(), timeout, ..call("wired", "echo") };
        let refused = refusal(caller.api()?.call(request).await)?;
        let brief = (refused.reason.as_str(), refused.outcome.as_str());
        ensure!(brief == ("HOLDER_UNREACHABLE", "NOT_EXECUTED"), "{refused:?}");
        Ok(())
    };
    wait_until("calls through other nodes are rejected", SPREAD_TIMEOUT, &refused).await?;
    let until = Instant::now() + BEYOND_A_LEASE;
    while Instant::now() < until {
        refused().await?;
        let own = holder.api()?.echo("wired", "behind").await?;
        ensure!(own.node == holder.name, "{own:?}");
        let of_group = caller.api()?.call(call("wired", "echo")).await?;
        ensure!(of_group.node == leader.name, "{of_group:?}");
        unchanged(&cluster, term, &device, epoch).await?;
    }
    holder.switch(&[]).await?;
    wait_until("forwarded calls succeed again", HEAL_TIMEOUT, async || {
        caller.api()?.echo("wired", "behind").await
    })
    .await?;
    unchanged(&cluster, term, &device, epoch).await?;
    cluster.finish().await
}

/// On loopback, every node's certificate covers the address of every other.
#[tokio::test(flavor = "multi_thread")]
async fn broken_path_is_relayed_between_nodes_with_distinct_certificates() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(3).own_network().secured().start().await?;
    let Some(network) = cluster.network() else {
        not_run("requires permission to create an isolated network");
        return cluster.finish().await;
    };
    let (_, caller, holder) = cluster.leader_and_two_others().await?;
    let access = cluster.certificates()?.access(Some("harness"))?;
    let _device = DeviceBuilder::new("far", "wired").access(access).attach(&[holder.device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    network.part(&[caller.addresses.host], &[holder.addresses.host])?;
    let payload = bytes::Bytes::from(vec![7; 200_000]);
    let reply = wait_until("a large call is relayed", HEAL_TIMEOUT, async || {
        let timeout = Some(Duration::from_secs(3).try_into()?);
        let request = InvokeRequest {
            device_id: "far".into(),
            payload: payload.clone(),
            timeout,
            ..call("wired", "echo")
        };
        Ok(caller.api()?.call(request).await?)
    })
    .await?;
    ensure!(reply.payload == payload, "the payload has changed");
    network.heal()?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_link_only_adds_latency() -> anyhow::Result<()> {
    retry_if_stalled(on_a_slow_wire).await
}

async fn on_a_slow_wire() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(3).prepare().await?;
    let (near, far) = (cluster.node("n1")?, cluster.node("n2")?);
    let wire = Proxy::to((far.addresses.host, far.addresses.peer).into())?;
    for node in &cluster.nodes {
        let advertised = ["--advertise-peer-addr", &wire.address().to_string()];
        node.start_with(if node.name == far.name { &advertised } else { &[] })?;
    }
    cluster.settled(FORM_TIMEOUT).await?;
    let device = DeviceBuilder::new("far", "wired").attach(&[far.device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let (_, epoch) = device.attached(SPREAD_TIMEOUT).await?;
    let term = near.api()?.cluster().await?.term;

    wire.set(ProxyMode::Delay(DELAY));
    let until = Instant::now() + BEYOND_A_LEASE;
    while Instant::now() < until {
        let begun = Instant::now();
        near.api()?.echo("wired", "far").await?;
        ensure!(
            begun.elapsed() >= 2 * DELAY,
            "call should be delayed by the proxy, took {:?}",
            begun.elapsed()
        );
        unchanged(&cluster, term, &device, epoch).await?;
    }
    cluster.finish().await
}
