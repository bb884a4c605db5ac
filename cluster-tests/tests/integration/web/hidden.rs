//! Tests that a device in a hidden tab stays connected, although browsers throttle its timers.

use std::time::Duration;

use anyhow::ensure;
use rollcall_cluster_tests::retry_if_stalled;
use tokio::time::sleep;

use super::{Web, was_never_lost};

/// Longer than the node's timeout for a silent device, so only heartbeats keep the tab connected.
const PAUSE: Duration = Duration::from_secs(15);

#[tokio::test(flavor = "multi_thread")]
async fn hidden_tab_stays_callable() -> anyhow::Result<()> {
    retry_if_stalled(async || stays_callable("hidden-tab", 1).await).await
}

/// Runs for ten minutes, because after five minutes Chromium runs the timers of a hidden page only
/// once a minute.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes ten minutes"]
async fn hidden_tab_stays_callable_for_ten_minutes() -> anyhow::Result<()> {
    retry_if_stalled(async || stays_callable("long-hidden-tab", 40).await).await
}

async fn stays_callable(device_id: &str, pauses: u32) -> anyhow::Result<()> {
    let Some(web) = Web::open().await? else { return Ok(()) };
    let page = web.device(device_id, &web.cluster.nodes[0].device_url()).await?;
    web.browser.open("about:blank").await?.show().await?;
    for _ in 0..pauses {
        sleep(PAUSE).await;
        let action = format!("pages/visibility?device_id={device_id}");
        let answer = web.curl.call(&web.cluster.nodes[1].api_url(), &action, &[]).await?;
        ensure!(answer.status == 200, "{} {}; {}", answer.status, answer.text(), page.log());
        ensure!(answer.text() == r#""hidden""#, "tab should be hidden, but is {}", answer.text());
        was_never_lost(&page).await?;
    }
    web.finish().await
}
