//! Tests that a frozen device is ejected (excluded from routing) and later readmitted, that a
//! device that is merely slow is not ejected, and that identical devices receive equal shares of
//! calls.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context, ensure};
use bytes::Bytes;
use futures::future::{join_all, try_join_all};
use rollcall_cluster_tests::{
    AgentProcess, Api, ClusterPlan, DeviceBuilder, SPREAD_TIMEOUT, SharedCluster, call, metric, refusal,
    retry_if_stalled, wait_until,
};
use rollcall_proto::api::InvokeRequest;
use tonic::Code;

static CLUSTER: SharedCluster = SharedCluster::new(|| ClusterPlan::of(3).flag("heartbeat-interval", "1s"));

fn text(group: &str, action: &str, device_id: &str, payload: &str, timeout_s: i64) -> InvokeRequest {
    let payload = Bytes::from(payload.to_owned());
    let timeout = Some(prost_types::Duration { seconds: timeout_s, nanos: 0 });
    InvokeRequest { device_id: device_id.into(), payload, timeout, ..call(group, action) }
}

#[tokio::test(flavor = "multi_thread")]
async fn identical_devices_get_equal_shares_across_nodes() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let mut devices = Vec::new();
    for (node, count) in cluster.nodes.iter().zip([1, 3, 6]) {
        for number in 0..count {
            let id = format!("share-{}-{number}", node.name);
            devices.push(DeviceBuilder::new(&id, "share").capacity(4).attach(&[node.device_url()]).await?);
        }
    }
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let apis: Vec<Api> = cluster.nodes.iter().map(|node| node.api()).collect::<Result<_, _>>()?;
    let caller = |number: usize| {
        let api = &apis[number % 3];
        async move {
            for _ in 0..300 {
                api.call(text("share", "sleep", "", "2", 10)).await?;
            }
            anyhow::Ok(())
        }
    };
    try_join_all((0..12).map(caller)).await?;
    let counts: BTreeMap<_, _> =
        devices.iter().map(|device| (device.device_id.clone(), device.started())).collect();
    let mean = counts.values().sum::<usize>() as f64 / counts.len() as f64;
    for (device, count) in &counts {
        let deviation = (*count as f64 - mean).abs() / mean;
        ensure!(
            deviation <= 0.1,
            "{device} got {count} calls, more than 10% off the mean of {mean}: {counts:?}"
        );
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn call_timeouts_do_not_eject_healthy_device() -> anyhow::Result<()> {
    retry_if_stalled(exceed_deadlines).await
}

async fn exceed_deadlines() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let holder = &cluster.nodes[0];
    let _device = DeviceBuilder::new("slow", "slow").capacity(2).attach(&[holder.device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let before = metric(holder, "rollcall_device_health_calls_total").await?;
    for round in 0..8 {
        let api = cluster.nodes[round % 3].api()?;
        let calls = (0..2).map(|_| api.call(text("slow", "sleep", "slow", "20000", 1)));
        for ended in join_all(calls).await {
            let refused = refusal(ended)?;
            ensure!(refused.code == Code::DeadlineExceeded && refused.reason == "DEADLINE", "{refused:?}");
        }
    }
    let health_checks = metric(holder, "rollcall_device_health_calls_total").await? - before;
    ensure!(health_checks >= 1.0, "timeouts should trigger at least one health check");
    holder.api()?.echo("slow", "slow").await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn frozen_device_with_live_heartbeat_is_ejected_then_readmitted() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let holder = &cluster.nodes[1];
    let actions = ["block=block", "echo=echo"];
    let servers = [holder.device_url()];
    let _agent = AgentProcess::start(cluster.scratch(), &servers, "frozen", "frozen", &actions).await?;
    let through = cluster.nodes[0].api()?;
    wait_until("the device replies", SPREAD_TIMEOUT, async || through.echo("frozen", "frozen").await).await?;
    let epoch = through.device("frozen").await?.session.context("device should have a session")?.epoch;

    let late = refusal(through.call(text("frozen", "block", "frozen", "16000", 1)).await)?;
    ensure!(late.reason == "DEADLINE", "{late:?}");
    wait_until("the device is ejected", Duration::from_secs(14), async || {
        let refused = refusal(through.call(text("frozen", "echo", "frozen", "x", 1)).await)?;
        ensure!(refused.reason == "DEVICE_EJECTED", "{refused:?}");
        ensure!(refused.outcome == "NOT_EXECUTED" && refused.code == Code::Unavailable, "{refused:?}");
        Ok(())
    })
    .await?;
    ensure!(
        metric(holder, "rollcall_devices_ejected").await? >= 1.0,
        "gauge should include the ejected device"
    );
    ensure!(metric(holder, "rollcall_device_ejections_total").await? >= 1.0, "ejection was not counted");
    let session =
        through.device("frozen").await?.session.context("ejected device should keep its session")?;
    ensure!(session.epoch == epoch, "ejected device should not have reconnected");

    wait_until("the device is readmitted", Duration::from_secs(40), async || {
        through.echo("frozen", "frozen").await
    })
    .await?;
    cluster.finish().await
}
