//! Tests that a device on a slow connection is not considered dead while it sends a large reply.

use std::time::Duration;

use anyhow::ensure;
use rollcall_cluster_tests::{Proxy, ProxyMode, retry_if_stalled};

use super::{Web, was_never_lost};

const LENGTH: usize = 16 * 1024 * 1024;
/// The delay per 64 KiB. The reply takes about 20 seconds, twice the node's timeout for a silent
/// device.
const DELAY: Duration = Duration::from_millis(80);

#[tokio::test(flavor = "multi_thread")]
async fn large_reply_over_slow_network_keeps_page_connected() -> anyhow::Result<()> {
    retry_if_stalled(reply_over_a_slow_line).await
}

async fn reply_over_a_slow_line() -> anyhow::Result<()> {
    let Some(web) = Web::open().await? else { return Ok(()) };
    let [holder, other, ..] = web.cluster.nodes.as_slice() else {
        anyhow::bail!("cluster should have at least two nodes")
    };
    let line = Proxy::to(holder.device_socket())?;
    let page = web.device("slow-tab", &line.url()).await?;
    line.set(ProxyMode::Delay(DELAY));
    let json = ["--header", "content-type: application/json", "--data", &LENGTH.to_string()];
    let answer = web.curl.call(&other.api_url(), "pages/blob?device_id=slow-tab&timeout=120s", &json).await?;
    ensure!(answer.status == 200, "{} {}; {}", answer.status, answer.text(), page.log());
    ensure!(answer.body.len() == LENGTH, "received {} of {LENGTH} bytes", answer.body.len());
    was_never_lost(&page).await?;
    web.finish().await
}
