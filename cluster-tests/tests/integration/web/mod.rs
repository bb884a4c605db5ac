//! The gateway as web pages and `curl` see it. Without Debian's `chromium`, `curl` or `nginx` these tests say NOT RUN.

mod behind_nginx;
mod callers;
mod connect_clients;
mod console;
mod curl;
mod hidden;
mod openapi;
mod pages;
mod slow_line;

use anyhow::ensure;
use rollcall_cluster_tests::{
    Browser, ClusterPlan, HEAL_TIMEOUT, Page, SPREAD_TIMEOUT, SharedCluster, SharedClusterGuard, WebSite,
    not_run, wait_until,
};

/// Pages from 127.0.0.1 are allowed. From `localhost`, the same server's pages are foreign ones.
static CLUSTER: SharedCluster = SharedCluster::new(|| {
    ClusterPlan::of(3).flag("allowed-origins", "http://127.0.0.1:*").flag("websocket-heartbeat", "5s")
});

const PAGES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/integration/web/pages");
const PACKAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../agent/js");

/// Fails if the page has lost its connection since it was loaded. Its session would outlive that.
async fn was_never_lost(page: &Page) -> anyhow::Result<()> {
    let losses = page.eval("window.losses").await?;
    ensure!(losses == 0, "it has lost its connection {losses} times; {}", page.log());
    Ok(())
}

/// A cluster, a browser, and a web site whose pages are devices.
struct Web {
    cluster: SharedClusterGuard,
    browser: Browser,
    site: WebSite,
}

impl Web {
    /// `None`: there is no browser here.
    async fn open() -> anyhow::Result<Option<Self>> {
        let Some(browser) = Browser::start().await? else {
            not_run("no chromium");
            return Ok(None);
        };
        let site =
            WebSite::serve(&[("pages", PAGES.as_ref()), ("rollcall-gateway", PACKAGE.as_ref())]).await?;
        Ok(Some(Self { cluster: CLUSTER.acquire().await?, browser, site }))
    }

    /// Opens a page that is this device, and connects to a node by this URL. Does not wait for that.
    async fn open_device(&self, origin: &str, device_id: &str, url: &str) -> anyhow::Result<Page> {
        let url = url.replace("http://", "ws://");
        self.browser.open(&format!("{origin}/pages/device.html?id={device_id}&node={url}")).await
    }

    /// As [`Self::open_device`], and waits until every node knows the device.
    async fn device(&self, device_id: &str, url: &str) -> anyhow::Result<Page> {
        let page = self.open_device(self.site.origin(), device_id, url).await?;
        wait_until("the page is a device", HEAL_TIMEOUT, async || {
            let state = page.eval("window.device?.state.name").await?;
            ensure!(state == "attached", "it is {state}; {}", page.log());
            Ok(())
        })
        .await?;
        self.cluster.caught_up(SPREAD_TIMEOUT).await?;
        Ok(page)
    }

    async fn finish(self) -> anyhow::Result<()> {
        self.browser.finish().await?;
        self.cluster.finish().await
    }
}
