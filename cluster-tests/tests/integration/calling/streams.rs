//! Tests `InvokeStream`: many concurrent calls share one stream, complete in any order, and fail
//! independently.

use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use bytes::Bytes;
use rollcall_cluster_tests::{
    ClusterPlan, DeviceBuilder, Node, SPREAD_TIMEOUT, SharedCluster, call, sleep_for,
};
use rollcall_proto::api::{
    CancelCall, InvokeRequest, InvokeStreamRequest, InvokeStreamResponse, Outcome, Reason,
    invoke_stream_request::Kind, invoke_stream_response::Result as StreamResult,
};
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

static CLUSTER: SharedCluster = SharedCluster::new(|| ClusterPlan::of(2));

/// The request and response halves of a stream to a node.
struct Calls {
    send: mpsc::Sender<InvokeStreamRequest>,
    answers: Streaming<InvokeStreamResponse>,
}

impl Calls {
    async fn open(node: &Node) -> anyhow::Result<Self> {
        let (send, requests) = mpsc::channel(1_024);
        let answers = node.api()?.invoke.invoke_stream(ReceiverStream::new(requests)).await?.into_inner();
        Ok(Self { send, answers })
    }

    async fn call(&self, tag: u64, request: InvokeRequest) -> anyhow::Result<()> {
        Ok(self.send.send(InvokeStreamRequest { tag, kind: Some(Kind::Call(request.into())) }).await?)
    }

    async fn next(&mut self) -> anyhow::Result<(u64, StreamResult)> {
        let answer = timeout(SPREAD_TIMEOUT, self.answers.message())
            .await
            .context("timed out waiting for a result")??;
        let answer = answer.context("stream ended unexpectedly")?;
        Ok((answer.tag, answer.result.context("stream response has no result")?))
    }
}

fn echo(group: &str, payload: &str) -> InvokeRequest {
    InvokeRequest { payload: Bytes::from(payload.to_owned()), ..call(group, "echo") }
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_calls_on_stream_get_matching_replies() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let device = DeviceBuilder::new("streamed", "streamed").capacity(2_000);
    let _device = device.attach(&[cluster.nodes[1].device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let mut calls = Calls::open(&cluster.nodes[0]).await?;
    let send = calls.send.clone();
    let sender = tokio::spawn(async move {
        for tag in 0..2_000_u64 {
            let request = echo("streamed", &tag.to_string());
            send.send(InvokeStreamRequest { tag, kind: Some(Kind::Call(request.into())) }).await?;
        }
        anyhow::Ok(())
    });
    let mut seen = BTreeMap::new();
    while seen.len() < 2_000 {
        match calls.next().await? {
            (tag, StreamResult::Response(answer)) => {
                ensure!(
                    answer.payload == tag.to_string(),
                    "tag {tag} got the wrong payload {:?}",
                    answer.payload
                );
                ensure!(seen.insert(tag, ()).is_none(), "duplicate reply for tag {tag}");
            }
            (tag, StreamResult::Failure(failure)) => anyhow::bail!("tag {tag} failed: {failure:?}"),
        }
    }
    sender.await??;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn fast_call_overtakes_slow_call() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let _device =
        DeviceBuilder::new("passing", "passing").capacity(2).attach(&[cluster.nodes[1].device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let mut calls = Calls::open(&cluster.nodes[0]).await?;
    calls.call(1, sleep_for("passing", 700)).await?;
    calls.call(2, echo("passing", "quick")).await?;
    let order = [calls.next().await?.0, calls.next().await?.0];
    ensure!(order == [2, 1], "replies arrived in the wrong order: {order:?}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_call_does_not_end_stream() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let _device = DeviceBuilder::new("sturdy", "sturdy").attach(&[cluster.nodes[0].device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let mut calls = Calls::open(&cluster.nodes[1]).await?;
    let broken = [
        (call("nobody-here", "echo"), Reason::NoDevice),
        (call("sturdy", "dance"), Reason::ActionUnknown),
        (call("", "echo"), Reason::InvalidArgument),
        (InvokeRequest { device_id: "nobody".into(), ..call("sturdy", "echo") }, Reason::NotConnected),
    ];
    for (tag, (request, reason)) in (1..).zip(broken) {
        calls.call(tag, request).await?;
        match calls.next().await? {
            (answered, StreamResult::Failure(failure)) if answered == tag => {
                ensure!(failure.reason() == reason, "expected {reason:?}, got {failure:?}");
                ensure!(failure.outcome() == Outcome::NotExecuted, "{failure:?}");
            }
            other => anyhow::bail!("expected a failure for tag {tag}, got {other:?}"),
        }
    }
    calls.call(99, echo("sturdy", "still here")).await?;
    match calls.next().await? {
        (99, StreamResult::Response(answer)) => ensure!(answer.payload == "still here", "{answer:?}"),
        other => anyhow::bail!("{other:?}"),
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_call_can_be_cancelled_by_tag() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let device =
        DeviceBuilder::new("stopped", "stopped").capacity(2).attach(&[cluster.nodes[1].device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let mut calls = Calls::open(&cluster.nodes[0]).await?;
    calls.call(7, sleep_for("stopped", 60_000)).await?;
    device.runs(1).await?;
    calls.send.send(InvokeStreamRequest { tag: 7, kind: Some(Kind::Cancel(CancelCall {})) }).await?;
    match calls.next().await? {
        (7, StreamResult::Failure(failure)) => {
            ensure!(failure.reason() == Reason::Cancelled, "{failure:?}");
            ensure!(
                failure.outcome() != Outcome::NotExecuted,
                "started call should not be NOT_EXECUTED: {failure:?}"
            );
        }
        other => anyhow::bail!("{other:?}"),
    }
    device.runs(0).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn half_close_lets_in_flight_calls_finish() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let _device =
        DeviceBuilder::new("tidy", "tidy").capacity(5).attach(&[cluster.nodes[1].device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let Calls { send, mut answers } = Calls::open(&cluster.nodes[0]).await?;
    for tag in 0..5 {
        let kind = Some(Kind::Call(sleep_for("tidy", 300).into()));
        send.send(InvokeStreamRequest { tag, kind }).await?;
    }
    drop(send);
    let mut done = 0;
    while let Some(answer) = timeout(SPREAD_TIMEOUT, answers.message()).await?? {
        ensure!(matches!(answer.result, Some(StreamResult::Response(_))), "{answer:?}");
        done += 1;
    }
    ensure!(done == 5, "expected 5 replies, got {done}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_over_stream_limit_are_rejected_individually() -> anyhow::Result<()> {
    const BOUND: u64 = 10_000;
    let cluster = CLUSTER.acquire().await?;
    let device = DeviceBuilder::new("crowded", "crowded").capacity(20_000);
    let device = device.attach(&[cluster.nodes[0].device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let mut calls = Calls::open(&cluster.nodes[0]).await?;
    // Use a long timeout, so that no call ends before the last one arrives.
    let timeout = Some(prost_types::Duration { seconds: 300, nanos: 0 });
    for tag in 0..BOUND {
        calls.call(tag, InvokeRequest { timeout, ..sleep_for("crowded", 600_000) }).await?;
    }
    device.runs(BOUND as usize).await?;
    for tag in BOUND..BOUND + 20 {
        calls.call(tag, echo("crowded", "one more")).await?;
        match calls.next().await? {
            (answered, StreamResult::Failure(failure)) if answered == tag => {
                ensure!(failure.reason() == Reason::Overloaded, "{failure:?}");
                ensure!(failure.outcome() == Outcome::NotExecuted, "{failure:?}");
            }
            other => anyhow::bail!("expected a failure for tag {tag}, got {other:?}"),
        }
    }
    // Cancelling one call frees capacity for another.
    calls.send.send(InvokeStreamRequest { tag: 5, kind: Some(Kind::Cancel(CancelCall {})) }).await?;
    ensure!(calls.next().await?.0 == 5, "next result should belong to the cancelled call");
    calls.call(BOUND, echo("crowded", "still here")).await?;
    match calls.next().await? {
        (BOUND, StreamResult::Response(answer)) => ensure!(answer.payload == "still here", "{answer:?}"),
        other => anyhow::bail!("{other:?}"),
    }
    ensure!(
        device.started() as u64 == BOUND + 1,
        "unexpected number of started handlers: {}",
        device.started()
    );
    cluster.finish().await
}
