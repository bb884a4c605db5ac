//! Tests that an idempotent call executes once, whichever node between caller and device is killed.

use std::{sync::Arc, time::Duration};

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{
    Cluster, ClusterPlan, DeviceBuilder, Node, SPREAD_TIMEOUT, TestDevice, refusal, sleep_for,
};
use rollcall_proto::api::InvokeRequest;
use tonic::Code;

/// Returns a call with `request_id` whose handler runs for `millis` milliseconds.
fn sleep_call(device: &str, request_id: &str, millis: u32) -> InvokeRequest {
    InvokeRequest {
        device_id: device.into(),
        request_id: request_id.into(),
        idempotent: true,
        ..sleep_for("once", millis)
    }
}

/// Attaches a device to one of two nodes. Returns the device, its holder and the other node.
async fn device_on_one_of(
    one: &Arc<Node>,
    other: &Arc<Node>,
    cluster: &Cluster,
) -> anyhow::Result<(TestDevice, Arc<Node>, Arc<Node>)> {
    let device = DeviceBuilder::new("once", "once")
        .capacity(4)
        .attach(&[one.device_url(), other.device_url()])
        .await?;
    let (holder, _) = device.attached(SPREAD_TIMEOUT).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let pair = if holder == one.name { (one, other) } else { (other, one) };
    Ok((device, Arc::clone(pair.0), Arc::clone(pair.1)))
}

#[tokio::test(flavor = "multi_thread")]
async fn same_request_id_executes_once_across_nodes() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(3).start().await?;
    let device =
        DeviceBuilder::new("once", "once").capacity(4).attach(&[cluster.nodes[1].device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let mut calls = Vec::new();
    for node in cluster.nodes.iter().chain(&cluster.nodes) {
        calls.push(node.start_call(sleep_call("once", "r-1", 1000))?);
    }
    for answer in calls {
        ensure!(answer.await??.payload == "1000");
    }
    let again = cluster.nodes[2].api()?.call(sleep_call("once", "r-1", 1000)).await?;
    ensure!(again.payload == "1000", "{again:?}");
    ensure!(device.started() == 1, "expected 1 started handler, got {}", device.started());
    let other = refusal(cluster.nodes[0].api()?.call(sleep_call("once", "r-1", 2)).await)?;
    ensure!(other.brief() == (Code::AlreadyExists, "REQUEST_ID_CONFLICT", "NOT_EXECUTED"), "{other:?}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn retry_joins_running_execution_after_origin_is_killed() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(3).start().await?;
    let (leader, caller, _) = cluster.leader_and_two_others().await?;
    let device = DeviceBuilder::new("once", "once").capacity(4).attach(&[leader.device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let lost = caller.start_call(sleep_call("once", "r-1", 4000))?;
    device.runs(1).await?;
    caller.kill9()?;
    ensure!(lost.await?.is_err(), "call through the killed node should fail");
    let other = cluster
        .running()
        .into_iter()
        .find(|node| node.name != leader.name)
        .context("no third node is running")?;
    let answer = other.api()?.call(sleep_call("once", "r-1", 4000)).await?;
    ensure!(answer.payload == "4000", "{answer:?}");
    ensure!(
        device.started() == 1 && device.dropped() == 0,
        "handler should start once and not be cancelled, started {} times",
        device.started()
    );
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn call_joins_running_execution_after_holder_is_killed() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(3).start().await?;
    let (leader, one, other) = cluster.leader_and_two_others().await?;
    let (device, holder, heir) = device_on_one_of(&one, &other, &cluster).await?;
    let waiting = leader.start_call(sleep_call("once", "r-1", 6000))?;
    device.runs(1).await?;
    holder.kill9()?;
    let answer = tokio::time::timeout(Duration::from_secs(20), waiting)
        .await
        .context("timed out waiting for the reply")???;
    ensure!(answer.payload == "6000" && answer.node == heir.name, "{answer:?}");
    ensure!(answer.attempts > 1, "expected more than 1 attempt, got {}", answer.attempts);
    ensure!(
        device.started() == 1 && device.dropped() == 0,
        "handler should start once and not be cancelled, started {} times",
        device.started()
    );
    cluster.finish().await
}
