//! Tests that failing calls end promptly, with the right code, exactly one `ErrorInfo` and the
//! correct outcome.

use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use rollcall_cluster_tests::{
    ClusterPlan, DeviceBuilder, IMMEDIATE, Refused, SPREAD_TIMEOUT, SharedCluster, SharedClusterGuard, call,
    metric, refusal, retry_if_stalled, wait_until,
};
use rollcall_proto::api::{InvokeRequest, invoke_service_client::InvokeServiceClient};
use tokio::time::Instant;
use tonic::{Code, Request};

/// The default time for which a node waits for a disconnected device to resume its calls.
const RESUME_WINDOW: Duration = Duration::from_millis(12_200);

static CLUSTER: SharedCluster = SharedCluster::new(|| ClusterPlan::of(3));

/// Sends `request` through every node, and checks that each rejects it immediately.
async fn refused_immediately(
    cluster: &SharedClusterGuard,
    request: &InvokeRequest,
) -> anyhow::Result<Refused> {
    let mut last = None;
    for node in &cluster.nodes {
        let api = node.api()?;
        let refuse = async || {
            let begun = Instant::now();
            let refused = refusal(api.call(request.clone()).await)?;
            ensure!(
                begun.elapsed() < IMMEDIATE,
                "{} took {:?} to return {refused:?}",
                node.name,
                begun.elapsed()
            );
            Ok(refused)
        };
        last = Some(retry_if_stalled(refuse).await?);
    }
    last.ok_or_else(|| anyhow::anyhow!("cluster has no nodes"))
}

#[tokio::test(flavor = "multi_thread")]
async fn call_to_empty_group_fails_immediately() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let refused = refused_immediately(&cluster, &call("nobody", "echo")).await?;
    ensure!(refused.brief() == (Code::FailedPrecondition, "NO_DEVICE", "NOT_EXECUTED"), "{refused:?}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn call_to_detached_device_fails_as_not_connected() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let device = DeviceBuilder::new("left", "leaving").attach(&[cluster.nodes[0].device_url()]).await?;
    device.shutdown().await;
    wait_until("every node reports the device as detached", SPREAD_TIMEOUT, async || {
        for node in &cluster.nodes {
            let device = node.api()?.device("left").await?;
            ensure!(device.session.is_none(), "{} still reports a session: {device:?}", node.name);
        }
        Ok(())
    })
    .await?;
    let named = InvokeRequest { device_id: "left".into(), ..call("leaving", "echo") };
    let refused = refused_immediately(&cluster, &named).await?;
    ensure!(refused.brief() == (Code::FailedPrecondition, "NOT_CONNECTED", "NOT_EXECUTED"), "{refused:?}");
    ensure!(refused.metadata.get("device_id").is_some_and(|id| id == "left"), "{refused:?}");
    let any = refused_immediately(&cluster, &call("leaving", "echo")).await?;
    ensure!(any.reason == "NO_DEVICE", "{any:?}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn unsupported_action_fails_with_action_unknown() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let _device = DeviceBuilder::new("dull", "dull").attach(&[cluster.nodes[1].device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    for device_id in ["", "dull"] {
        let request = InvokeRequest { device_id: device_id.into(), ..call("dull", "dance") };
        let refused = refused_immediately(&cluster, &request).await?;
        ensure!(refused.brief() == (Code::Unimplemented, "ACTION_UNKNOWN", "NOT_EXECUTED"), "{refused:?}");
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn malformed_request_error_names_field_and_is_counted() -> anyhow::Result<()> {
    const REFUSED: &str = "rollcall_calls_total{path=\"local\",outcome=\"NOT_EXECUTED\",reason=\"INVALID_ARGUMENT\",fault=\"caller\"}";
    let cluster = CLUSTER.acquire().await?;
    let before = metric(&cluster.nodes[0], REFUSED).await?;
    let long = "x".repeat(129);
    let wrong = [
        ("group", call("", "echo")),
        ("action", call("some", "")),
        ("group", call(&long, "echo")),
        ("device_id", InvokeRequest { device_id: long.clone(), ..call("some", "echo") }),
    ];
    for (field, request) in wrong {
        let answer = cluster.nodes[0].api()?.call(request).await;
        let message = answer.as_ref().err().map(|status| status.message().to_owned()).unwrap_or_default();
        let refused = refusal(answer)?;
        ensure!(
            refused.brief() == (Code::InvalidArgument, "INVALID_ARGUMENT", "NOT_EXECUTED"),
            "{refused:?}"
        );
        ensure!(message.contains(field), "{message:?} does not name {field}");
    }
    let counted = metric(&cluster.nodes[0], REFUSED).await? - before;
    ensure!(counted == 4.0, "expected 4 counted rejections, got {counted}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn handler_failure_returns_device_error() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let _device = DeviceBuilder::new("clumsy", "clumsy").attach(&[cluster.nodes[2].device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    for node in &cluster.nodes {
        let request = InvokeRequest { payload: Bytes::from("out of paper"), ..call("clumsy", "fail") };
        let answer = node.api()?.call(request).await;
        let message = answer.as_ref().err().map(|status| status.message().to_owned()).unwrap_or_default();
        let refused = refusal(answer)?;
        ensure!(refused.brief() == (Code::Unknown, "DEVICE_ERROR", "EXECUTED"), "{refused:?}");
        ensure!(message.contains("out of paper"), "{message:?}");
        ensure!(refused.metadata.get("node").is_some_and(|node| node == "n3"), "{refused:?}");
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn deadline_ends_call_and_cancels_handler() -> anyhow::Result<()> {
    retry_if_stalled(exceed_a_deadline).await
}

async fn exceed_a_deadline() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let device =
        DeviceBuilder::new("late", "late").capacity(4).attach(&[cluster.nodes[0].device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    for node in &cluster.nodes {
        let timeout = Some(prost_types::Duration { seconds: 0, nanos: 400_000_000 });
        let slow = InvokeRequest { payload: Bytes::from("60000"), timeout, ..call("late", "sleep") };
        let begun = Instant::now();
        let refused = refusal(node.api()?.call(slow).await)?;
        let took = begun.elapsed();
        ensure!(refused.brief() == (Code::DeadlineExceeded, "DEADLINE", "UNKNOWN"), "{refused:?}");
        // The error names the stage at which the call timed out. If the call was forwarded to the
        // device's node, also accept `forward`: on a loaded machine, that node's report that the
        // call reached the device may arrive after the deadline.
        let stages = if node.name == "n1" { &["device"][..] } else { &["device", "forward"] };
        ensure!(refused.metadata.get("stage").is_some_and(|stage| stages.contains(&&**stage)), "{refused:?}");
        ensure!(
            took >= Duration::from_millis(300) && took < IMMEDIATE,
            "call with a 400 ms timeout took {took:?}"
        );
    }
    device.runs(0).await?;
    ensure!(device.dropped() == 3, "expected 3 cancelled handlers, got {}", device.dropped());
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn grpc_timeout_header_sets_deadline() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let device = DeviceBuilder::new("grpc", "grpc-deadline").attach(&[cluster.nodes[0].device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let mut request =
        Request::new(InvokeRequest { payload: Bytes::from("5000"), ..call("grpc-deadline", "sleep") });
    request.metadata_mut().insert("grpc-timeout", "500m".parse()?);
    // A tonic channel enforces the header itself, and its timer would race with the node's response.
    let http = Client::builder(TokioExecutor::new()).http2_only(true).build_http();
    let mut client = InvokeServiceClient::with_origin(http, cluster.nodes[1].api_url().parse()?);
    let refused = refusal(client.invoke(request).await)?;
    ensure!(refused.brief() == (Code::DeadlineExceeded, "DEADLINE", "UNKNOWN"), "{refused:?}");
    device.runs(0).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn cancellation_propagates_to_device() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let device = DeviceBuilder::new("cancelled", "cancelled")
        .capacity(3)
        .attach(&[cluster.nodes[0].device_url()])
        .await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let mut calls = Vec::new();
    for node in &cluster.nodes {
        let api = node.api()?;
        let slow = InvokeRequest { payload: Bytes::from("60000"), ..call("cancelled", "sleep") };
        calls.push(tokio::spawn(async move { api.call(slow).await }));
    }
    device.runs(3).await?;
    calls.iter().for_each(|call| call.abort());
    device.runs(0).await?;
    ensure!(device.dropped() == 3, "expected 3 cancelled handlers, got {}", device.dropped());
    let answer = cluster.nodes[1].api()?.echo("cancelled", "cancelled").await?;
    ensure!(answer.device_id == "cancelled", "{answer:?}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn device_loss_fails_running_call_as_possibly_executed() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let device = DeviceBuilder::new("lost", "lost").attach(&[cluster.nodes[0].device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let api = cluster.nodes[1].api()?;
    let slow = InvokeRequest { payload: Bytes::from("60000"), ..call("lost", "sleep") };
    let pending = tokio::spawn(async move { api.call(slow).await });
    device.runs(1).await?;
    drop(device);
    let answer = tokio::time::timeout(RESUME_WINDOW + SPREAD_TIMEOUT, pending).await??;
    let refused = refusal(answer)?;
    ensure!(refused.outcome != "NOT_EXECUTED", "started call should not be NOT_EXECUTED: {refused:?}");
    ensure!(
        refused.code != Code::Unavailable,
        "code should not be UNAVAILABLE, which standard gRPC clients retry: {refused:?}"
    );
    cluster.finish().await
}
