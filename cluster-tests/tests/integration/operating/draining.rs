//! Tests draining. A draining node notifies its peers, which send it no new calls while another
//! node can take them. Callers switch to other nodes without a failed call.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use bytes::Bytes;
use futures::FutureExt;
use rollcall_cluster_tests::{
    ClusterPlan, DeviceBuilder, HEAL_TIMEOUT, SPREAD_TIMEOUT, call, retry_if_stalled, sleep_for, wait_until,
};
use rollcall_proto::{
    api::{InvokeRequest, NodeState},
    client::{CallStream, Client},
};
use tokio::{net::TcpStream, task::JoinHandle};

/// Makes sequential non-idempotent calls until one fails.
fn keep_calling(client: Client, stream: CallStream) -> JoinHandle<anyhow::Result<()>> {
    tokio::spawn(async move {
        loop {
            client.invoke(call("drained", "echo")).await.context("unary call failed")?;
            stream.call(call("drained", "echo")).await.context("call on a stream failed")?;
        }
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn draining_node_notifies_peers_and_receives_no_new_calls() -> anyhow::Result<()> {
    retry_if_stalled(drain_under_calls).await
}

async fn drain_under_calls() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(3).flag("drain-grace", "8s").start().await?;
    let (_, leaving, other) = cluster.leader_and_two_others().await?;
    let third = cluster.leader(SPREAD_TIMEOUT).await?;
    // The device cannot move, because it has only the address of the draining node.
    let busy = DeviceBuilder::new("busy", "drained").capacity(8).attach(&[leaving.device_url()]).await?;
    let free = DeviceBuilder::new("free", "drained").capacity(8).attach(&[other.device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let payload = Bytes::from_static(b"4000");
    let long = InvokeRequest { device_id: "busy".into(), payload, ..call("drained", "sleep") };
    let (api, near, through) = (third.api()?, leaving.api()?, long.clone());
    let running = tokio::spawn(async move { api.call(long).await });
    // A client opens its stream on the first node in its list.
    let client = Client::builder([leaving.api_url(), other.api_url()]).build()?;
    let stream = client.stream(10).await?;
    let (streamed, alone) = (stream.clone(), through.clone());
    let through_draining_node = [
        tokio::spawn(
            async move { near.call(alone).await.context("unary call through the draining node failed") },
        ),
        tokio::spawn(async move {
            streamed.call(through).await.context("call on a stream through the draining node failed")
        }),
    ];
    busy.runs(3).await?;
    let mut calling = keep_calling(client, stream);

    let checks = async {
        wait_until("the other nodes report the node as draining", SPREAD_TIMEOUT, async || {
            for node in [&third, &other] {
                let nodes = node.api()?.nodes().await?;
                let seen = nodes
                    .iter()
                    .find(|seen| seen.name == leaving.name)
                    .context("draining node should still be a member")?;
                ensure!(seen.state() == NodeState::Draining, "{} reports {seen:?}", node.name);
            }
            Ok(())
        })
        .await?;
        let listed = third.cli(&["nodes", "list"]).await?;
        ensure!(listed.stdout.contains("draining"), "{listed:?}");
        for _ in 0..20 {
            let answer = third.api()?.call(call("drained", "echo")).await?;
            ensure!(answer.node == other.name, "new call was routed to {}", answer.node);
        }
        let leaving_api = (leaving.addresses.host, leaving.addresses.api);
        ensure!(
            TcpStream::connect(leaving_api).await.is_err(),
            "draining node still accepts API connections"
        );
        ensure!(busy.running() >= 3, "in-flight calls ended too early for the test to be conclusive");
        let answer = running.await?.context("in-flight call should complete during the drain")?;
        ensure!(answer.device_id == "busy");
        for running in through_draining_node {
            ensure!(running.await??.device_id == "busy");
        }
        anyhow::Ok(())
    };
    let (status, checked) = tokio::join!(leaving.stop(), checks);
    checked?;
    let status = status?;
    ensure!(status.success(), "node exited with {status}");
    if let Some(failed) = (&mut calling).now_or_never() {
        failed??;
    }
    calling.abort();

    leaving.start()?;
    cluster.settled(HEAL_TIMEOUT).await?;
    drop((busy, free));
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn accepted_calls_outlast_the_grace_period() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(3).flag("drain-grace", "1s").start().await?;
    let (leader, origin, holder) = cluster.leader_and_two_others().await?;
    // Neither device can move.
    let far = DeviceBuilder::new("far", "far").attach(&[leader.device_url()]).await?;
    let held = DeviceBuilder::new("held", "held").attach(&[holder.device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    for (leaving, through, device, group) in
        [(&origin, &origin, &far, "far"), (&holder, &leader, &held, "held")]
    {
        let reply = through.start_call(sleep_for(group, 5_000))?;
        device.runs(1).await?;
        ensure!(leaving.stop().await?.success(), "{} did not stop cleanly", leaving.name);
        reply.await?.with_context(|| format!("the call to `{group}` failed"))?;
        leaving.start()?;
        cluster.settled(HEAL_TIMEOUT).await?;
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_without_quorum_finishes_within_grace_period() -> anyhow::Result<()> {
    let grace = Duration::from_secs(15);
    let cluster = ClusterPlan::of(3).flag("drain-grace", "15s").start().await?;
    let last = cluster.node("n2")?;
    let device = DeviceBuilder::new("own", "own").attach(&[last.device_url()]).await?;
    for name in ["n1", "n3"] {
        cluster.node(name)?.kill9()?;
    }
    let payload = Bytes::from_static(b"1000");
    let short = InvokeRequest { device_id: "own".into(), payload, ..call("own", "sleep") };
    let api = last.api()?;
    let running = tokio::spawn(async move { api.call(short).await });
    device.runs(1).await?;
    let stop_started = Instant::now();
    let status = last.stop().await?;
    ensure!(
        status.success() && stop_started.elapsed() < grace,
        "node exited with {status} after {:?}",
        stop_started.elapsed()
    );
    running.await?.context("in-flight call should complete during the drain")?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn stopping_node_closes_sessions_in_batches() -> anyhow::Result<()> {
    const DEVICES: usize = 50;
    let cluster = ClusterPlan::of(3).start().await?;
    let (leader, leaving, _) = cluster.leader_and_two_others().await?;
    let mut devices = Vec::new();
    for number in 0..DEVICES {
        // The devices cannot move, because they have only the address of the draining node.
        devices.push(
            DeviceBuilder::new(&format!("many-{number}"), "many").attach(&[leaving.device_url()]).await?,
        );
    }
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let api = leader.api()?;
    let before = api.cluster().await?.applied_index;
    let status = leaving.stop().await?;
    ensure!(status.success(), "node exited with {status}");
    wait_until("all sessions of the stopped node are closed", HEAL_TIMEOUT, async || {
        let nodes = api.nodes().await?;
        ensure!(nodes.iter().all(|node| node.sessions == 0), "{nodes:?}");
        Ok(())
    })
    .await?;
    let entries = api.cluster().await?.applied_index - before;
    ensure!(entries < DEVICES as u64 / 2, "used {entries} Raft entries to close {DEVICES} sessions");
    drop(devices);
    cluster.finish().await
}
