//! Tests streamed replies while the node that reads them for an HTTP or gRPC caller is stopping.

use std::time::Duration;

use anyhow::ensure;
use rollcall_cluster_tests::{
    ClusterPlan, HEAL_TIMEOUT, StreamCaller, StreamingDevice, call, pattern, wait_until,
};
use rollcall_proto::api::InvokeRequest;
use tokio::time::sleep;

use super::streamed_replies::attach;

/// More than the buffers between a handler and its caller can hold.
const BYTES: usize = 20 * 1024 * 1024;

/// Waits until the handler is paused. The node then has no read in flight.
async fn until_paused(device: &StreamingDevice) -> anyhow::Result<()> {
    wait_until("the handler has paused", HEAL_TIMEOUT, async || {
        let before = device.produced();
        sleep(Duration::from_millis(500)).await;
        ensure!(
            (1..BYTES).contains(&before) && device.produced() == before,
            "it had produced {before} bytes"
        );
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_waits_for_a_paused_reader() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(3).flag("drain-grace", "60s").start().await?;
    let (node, device) = (&cluster.nodes[0], attach(&cluster, "paused").await?);
    let reader = StreamCaller::Grpc.open(node, ["paused", "pattern", &BYTES.to_string()]).await?;
    until_paused(&device).await?;
    let read = async {
        // An idle node exits within this time.
        sleep(Duration::from_secs(2)).await;
        reader.rest().await
    };
    let (_, bytes) = tokio::try_join!(node.stop(), read)?;
    ensure!(bytes == pattern(BYTES), "the bytes differ");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn end_of_a_drain_stops_the_handlers_of_its_streams() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(3).flag("drain-grace", "4s").start().await?;
    let node = &cluster.nodes[0];
    let (mut endless, paused) = (attach(&cluster, "endless").await?, attach(&cluster, "paused").await?);
    let mut reader = StreamCaller::Grpc.open(node, ["endless", "feed", "one"]).await?;
    let feed = endless.next_feed().await?;
    reader.expect("one").await?;
    let _paused_reader = StreamCaller::Grpc.open(node, ["paused", "pattern", &BYTES.to_string()]).await?;
    until_paused(&paused).await?;

    node.stop().await?;
    let failure = reader.failure().await?;
    ensure!(failure.contains("SHUTTING_DOWN"), "{failure}");
    feed.stopped().await?;
    // The device has a capacity of 1.
    cluster.nodes[1].api()?.call(InvokeRequest { payload: "1".into(), ..call("paused", "pattern") }).await?;
    cluster.finish().await
}
