//! Tests that nodes close caller connections at their maximum age without losing a call.

use std::{process::Stdio, time::Duration};

use anyhow::{Context, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use rollcall_cluster_tests::{
    Cluster, ClusterPlan, DeviceBuilder, HEAL_TIMEOUT, SPREAD_TIMEOUT, TestDevice, call, metric, not_run,
    python_with_grpc, retry_if_stalled, wait_until,
};
use rollcall_proto::{
    api::{InvokeRequest, WatchDevicesRequest, registry_service_client::RegistryServiceClient},
    client::Client,
};
use rollcall_testkit::load::ClosedLoop;
use tokio::process::Command;
use tonic::Code;

const CALLER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/python/caller.py");
/// The number of connections that each node must close before the callers stop.
const RENEWALS: u64 = 6;

async fn start_with_short_connection_age(nodes: u16) -> anyhow::Result<(Cluster, TestDevice)> {
    let cluster = ClusterPlan::of(nodes).flag("max-connection-age", "1s").start().await?;
    let device =
        DeviceBuilder::new("aged", "aged").capacity(500).attach(&[cluster.nodes[0].device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    Ok((cluster, device))
}

/// Returns a short call that is not idempotent, and therefore must not be sent twice.
fn short() -> InvokeRequest {
    InvokeRequest { payload: Bytes::from_static(b"20"), ..call("aged", "sleep") }
}

/// Returns the number of connections that `node` has closed because of their age.
async fn ended(node: &rollcall_cluster_tests::Node) -> anyhow::Result<u64> {
    let series = "rollcall_connections_retired_total{listener=\"services\",end=\"closed\"}";
    Ok(metric(node, series).await? as u64)
}

/// Waits until every node has closed `more` additional connections because of their age.
async fn renewed(cluster: &Cluster, more: u64) -> anyhow::Result<()> {
    let all = cluster.nodes.iter().map(async |node| {
        let before = ended(node).await?;
        wait_until(
            "the node has closed enough connections at their maximum age",
            2 * HEAL_TIMEOUT,
            async || {
                let now = ended(node).await?;
                ensure!(
                    now >= before + more,
                    "only {} of {more} connections were closed on {}",
                    now - before,
                    node.name
                );
                Ok(())
            },
        )
        .await
    });
    try_join_all(all).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn max_connection_age_fails_no_rust_client_calls() -> anyhow::Result<()> {
    retry_if_stalled(renew_under_callers_in_rust).await
}

async fn renew_under_callers_in_rust() -> anyhow::Result<()> {
    let (cluster, device) = start_with_short_connection_age(2).await?;
    let client = Client::builder(cluster.nodes.iter().map(|node| node.api_url())).build()?;
    let streams = try_join_all((0..6).map(|_| client.stream(20))).await?;
    // Use many concurrent callers, so that a closing connection always has a call in flight.
    let mut callers = ClosedLoop::default();
    for _ in 0..30 {
        let client = client.clone();
        callers.spawn_fn(Duration::ZERO, move |_| {
            let client = client.clone();
            async move { client.invoke(short()).await.map(drop).context("unary call failed") }
        });
    }
    for stream in streams.iter().flat_map(|stream| vec![stream.clone(); 10]) {
        callers.spawn_fn(Duration::ZERO, move |_| {
            let stream = stream.clone();
            async move { stream.call(short()).await.map(drop).context("call on a stream failed") }
        });
    }
    let renewed = renewed(&cluster, RENEWALS).await;
    let calls = usize::try_from(callers.stop().await?.iter().sum::<u64>())?;
    renewed?;
    ensure!(device.started() == calls, "{} handlers ran for {calls} calls", device.started());
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn max_connection_age_fails_no_python_client_calls() -> anyhow::Result<()> {
    retry_if_stalled(renew_under_a_caller_in_python).await
}

async fn renew_under_a_caller_in_python() -> anyhow::Result<()> {
    let Some(python) = python_with_grpc().await else {
        not_run("Python with grpcio 1.83, grpcio-reflection and grpcio-status is not installed");
        return Ok(());
    };
    let (cluster, _device) = start_with_short_connection_age(2).await?;
    let callers = cluster.nodes.iter().map(|node| {
        let url = node.api_url();
        let mut caller = Command::new(&python);
        caller.args([CALLER, url.trim_start_matches("http://"), "aged", "once"]);
        let caller = caller.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        caller.kill_on_drop(true).spawn()
    });
    let callers: Vec<_> = callers.collect::<Result<_, _>>()?;
    let renewed = renewed(&cluster, 3).await;
    for mut caller in callers {
        drop(caller.stdin.take());
        let ran = tokio::time::timeout(2 * HEAL_TIMEOUT, caller.wait_with_output()).await??;
        let (report, errors) = (String::from_utf8_lossy(&ran.stdout), String::from_utf8_lossy(&ran.stderr));
        ensure!(ran.status.success(), "{report}\n{errors}");
        ensure!(report.contains(", 0 failed, 0 sent again"), "{report}");
    }
    renewed?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_ends_with_unavailable_at_max_connection_age() -> anyhow::Result<()> {
    let (cluster, _device) = start_with_short_connection_age(1).await?;
    let mut client = RegistryServiceClient::connect(cluster.nodes[0].api_url()).await?;
    let request = WatchDevicesRequest { group: "aged".into(), ..Default::default() };
    let mut changes = client.watch_devices(request).await?.into_inner();
    let end = async {
        loop {
            match changes.message().await {
                Ok(Some(_)) => {}
                Ok(None) => anyhow::bail!("watch ended without an error status"),
                Err(status) => return Ok(status),
            }
        }
    };
    let status =
        tokio::time::timeout(HEAL_TIMEOUT, end).await.context("watch should end with its connection")??;
    ensure!(status.code() == Code::Unavailable && status.message().contains("age"), "{status:?}");
    cluster.finish().await
}
