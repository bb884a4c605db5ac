//! Tests the Rust client: which calls it retries after losing a node, which it never retries, and
//! how its call streams behave.

use std::{sync::Arc, time::Duration};

use anyhow::{Context, ensure};
use futures::future::{join_all, try_join_all};
use rollcall_cluster_tests::{
    Cluster, ClusterPlan, DeviceBuilder, Node, SPREAD_TIMEOUT, SharedCluster, call, sleep_for,
};
use rollcall_proto::{
    api::{InvokeRequest, Outcome, Reason},
    client::Client,
};
use tokio::time::timeout;
use tonic::Code;

static CLUSTER: SharedCluster = SharedCluster::new(|| ClusterPlan::of(2));

fn client_for(nodes: &[&Arc<Node>]) -> anyhow::Result<Client> {
    Ok(Client::builder(nodes.iter().map(|node| node.api_url())).build()?)
}

#[tokio::test(flavor = "multi_thread")]
async fn client_fails_over_after_node_loss() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let (leader, one, other) = cluster.leader_and_two_others().await?;
    let _device = DeviceBuilder::new("kept", "kept").capacity(50).attach(&[leader.device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let client = client_for(&[&one, &leader, &other])?;
    try_join_all((0..9).map(|_| client.invoke(call("kept", "echo")))).await?;
    one.kill9()?;
    // Use idempotent calls at first: a call sent before the client detects the closed connection
    // may have executed.
    for _ in 0..6 {
        client.invoke(InvokeRequest { idempotent: true, ..call("kept", "echo") }).await?;
    }
    for _ in 0..20 {
        client.invoke(call("kept", "echo")).await?;
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn only_idempotent_call_is_retried_after_node_loss() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let (leader, lost, other) = cluster.leader_and_two_others().await?;
    let device = DeviceBuilder::new("once", "once").capacity(4).attach(&[leader.device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    // Each client sends its first call through the node that will be killed.
    let (idempotent, plain) = (client_for(&[&lost, &other])?, client_for(&[&lost, &other])?);
    let twice = InvokeRequest { idempotent: true, ..sleep_for("once", 3_000) };
    let twice = tokio::spawn(async move { idempotent.invoke(twice).await });
    let once = tokio::spawn(async move { plain.invoke(sleep_for("once", 3_000)).await });
    device.runs(2).await?;
    lost.kill9()?;
    let answer = timeout(2 * SPREAD_TIMEOUT, twice)
        .await
        .context("timed out waiting for the idempotent call")???;
    ensure!(answer.payload == "3000" && answer.request_id.len() == 24, "{answer:?}");
    let error = timeout(SPREAD_TIMEOUT, once)
        .await
        .context("timed out waiting for the non-idempotent call")??
        .err()
        .context("non-idempotent call should fail")?;
    ensure!(error.outcome == Outcome::Unknown && error.reason == Reason::Unspecified, "{error:?}");
    ensure!(device.started() == 2, "expected 2 started handlers, got {}", device.started());
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn client_timeout_applies_to_unary_and_stream_calls() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let device = DeviceBuilder::new("due", "due").attach(&[cluster.nodes[0].device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let client = Client::builder([cluster.nodes[1].api_url()]).timeout(Duration::from_millis(500)).build()?;
    let late = client.invoke(sleep_for("due", 60_000)).await.err().context("unary call should time out")?;
    ensure!(late.code == Code::DeadlineExceeded && late.outcome == Outcome::Unknown, "{late:?}");
    ensure!(late.stage.is_some(), "deadline error should include the stage reported by the node: {late:?}");
    device.runs(0).await?;
    let stream = client.stream(2).await?;
    let late = stream.call(sleep_for("due", 60_000)).await.err().context("stream call should time out")?;
    ensure!(late.reason == Reason::Deadline && late.stage.is_some(), "{late:?}");
    device.runs(0).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_limits_concurrency_to_its_credits() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let device = DeviceBuilder::new("credited", "credited")
        .capacity(50)
        .attach(&[cluster.nodes[1].device_url()])
        .await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let stream = client_for(&[&cluster.nodes[0]])?.stream(5).await?;
    let answers = try_join_all((0..40).map(|_| stream.call(sleep_for("credited", 50)))).await?;
    ensure!(
        answers.len() == 40 && device.peak_concurrency() == 5,
        "expected 40 replies and a peak of 5 concurrent handlers, got a peak of {}",
        device.peak_concurrency()
    );
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_call_does_not_affect_others_on_stream() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let device = DeviceBuilder::new("narrow", "narrow").attach(&[cluster.nodes[1].device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    // Exceed the client's message limit, then the node's limit of 16 MiB.
    for (message_bytes, payload) in [(100_000, 100_000), (64 << 20, 17 << 20)] {
        let client = Client::builder([cluster.nodes[0].api_url()]).message_bytes(message_bytes).build()?;
        let stream = client.stream(2).await?;
        let large = InvokeRequest { payload: vec![0; payload].into(), ..call("narrow", "echo") };
        let (answer, refused) = tokio::join!(stream.call(sleep_for("narrow", 500)), stream.call(large));
        let refused = refused.err().context("oversized call should be rejected")?;
        ensure!(
            refused.reason == Reason::PayloadTooLarge && refused.outcome == Outcome::NotExecuted,
            "{refused:?}"
        );
        ensure!(answer.is_ok(), "{answer:?}");
    }
    ensure!(device.started() == 2, "expected 2 started handlers, got {}", device.started());
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_outlives_runtime_that_opened_it() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let _device = DeviceBuilder::new("moved", "moved").attach(&[cluster.nodes[1].device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let client = client_for(&[&cluster.nodes[0]])?;
    client.invoke(call("moved", "echo")).await?;
    let opened = tokio::task::spawn_blocking(move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        anyhow::Ok(runtime.block_on(client.stream(2))?)
    });
    let stream = opened.await??;
    let answer =
        timeout(SPREAD_TIMEOUT, stream.call(call("moved", "echo"))).await.context("stream call timed out")?;
    ensure!(answer.is_ok(), "{answer:?}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn dropping_call_cancels_only_its_handler() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let device =
        DeviceBuilder::new("dropped", "dropped").capacity(3).attach(&[cluster.nodes[1].device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let stream = client_for(&[&cluster.nodes[0]])?.stream(3).await?;
    let calls: Vec<_> = [60_000, 60_000, 1_500]
        .map(|millis| {
            let stream = stream.clone();
            tokio::spawn(async move { stream.call(sleep_for("dropped", millis)).await })
        })
        .into();
    device.runs(3).await?;
    calls[0].abort();
    calls[1].abort();
    let ended = join_all(calls).await;
    ensure!(ended[2].as_ref().is_ok_and(Result::is_ok), "{:?}", ended[2]);
    device.runs(0).await?;
    ensure!(device.dropped() == 2, "expected 2 cancelled handlers, got {}", device.dropped());
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_reports_correct_outcomes_after_node_loss() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let (leader, lost, _) = cluster.leader_and_two_others().await?;
    let device = DeviceBuilder::new("cut", "cut").capacity(4).attach(&[leader.device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let stream = client_for(&[&lost])?.stream(4).await?;
    let calling = {
        let stream = stream.clone();
        tokio::spawn(async move { stream.call(sleep_for("cut", 60_000)).await })
    };
    device.runs(1).await?;
    lost.kill9()?;
    let error = timeout(SPREAD_TIMEOUT, calling)
        .await
        .context("timed out waiting for the in-flight call to fail")??
        .err()
        .context("in-flight call should fail when its node is killed")?;
    ensure!(error.outcome == Outcome::Unknown, "{error:?}");
    let after =
        stream.call(sleep_for("cut", 1)).await.err().context("call on a broken stream should fail")?;
    ensure!(after.outcome == Outcome::NotExecuted, "unsent call should be NOT_EXECUTED: {after:?}");
    cluster.finish().await
}
