//! Tests callers that use plain HTTP.

use anyhow::ensure;
use rollcall_cluster_tests::{DeviceBuilder, SPREAD_TIMEOUT, wait_until};

use super::{CLUSTER, curl::Curl};

#[tokio::test(flavor = "multi_thread")]
async fn http_caller_disconnect_cancels_call_on_device() -> anyhow::Result<()> {
    let Some(curl) = Curl::require() else { return Ok(()) };
    let cluster = CLUSTER.acquire().await?;
    let device =
        DeviceBuilder::new("long-sleeper", "sleepers").attach(&[cluster.nodes[0].device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    // Call through the holder, then through another node.
    for (node, cancelled) in cluster.nodes.iter().zip(1..=2) {
        let mut waiting =
            curl.command(&node.api_url(), "sleepers/sleep?timeout=60s", &["--data", "60000"]).spawn()?;
        device.runs(1).await?;
        waiting.kill().await?;
        wait_until("the device has cancelled the handler", SPREAD_TIMEOUT, async || {
            let dropped = device.dropped();
            ensure!(dropped == cancelled, "{dropped} of {cancelled} calls were cancelled");
            Ok(())
        })
        .await?;
    }
    device.shutdown().await;
    cluster.finish().await
}
