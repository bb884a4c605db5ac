//! Tests of the gateway with web pages and HTTP clients.
//!
//! The tests report NOT RUN without Debian's `chromium`, `curl` or `nginx`.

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
    ClusterPlan, HEAL_TIMEOUT, Page, SPREAD_TIMEOUT, SharedCluster, SharedClusterGuard, WebSite, not_run,
    wait_until,
};

use crate::sole_browser::SoleBrowser;

/// Allows pages from 127.0.0.1. The same pages served from `localhost` have a disallowed origin.
static CLUSTER: SharedCluster =
    SharedCluster::new(|| ClusterPlan::of(2).flag("allowed-origins", "http://127.0.0.1:*"));

const PAGES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/integration/web/pages");
const PACKAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../agent/js");

/// Fails if the page has lost its connection since it loaded. Checking the session is not enough,
/// because a session survives a reconnect.
async fn was_never_lost(page: &Page) -> anyhow::Result<()> {
    let losses = page.eval("window.losses").await?;
    ensure!(losses == 0, "page lost its connection {losses} times; {}", page.log());
    Ok(())
}

/// A cluster, a browser, and a web site whose pages are devices.
struct Web {
    cluster: SharedClusterGuard,
    browser: SoleBrowser,
    site: WebSite,
    curl: curl::Curl,
}

impl Web {
    /// Returns `None` if the browser or curl is not installed.
    async fn open() -> anyhow::Result<Option<Self>> {
        let Some(curl) = curl::Curl::require() else { return Ok(None) };
        let Some(browser) = SoleBrowser::start().await? else {
            not_run("Chromium is not installed");
            return Ok(None);
        };
        let site =
            WebSite::serve(&[("pages", PAGES.as_ref()), ("rollcall-gateway", PACKAGE.as_ref())]).await?;
        Ok(Some(Self { cluster: CLUSTER.acquire().await?, browser, site, curl }))
    }

    /// Opens a page that connects to `url` as `device_id`, without waiting for it to attach.
    async fn open_device(&self, origin: &str, device_id: &str, url: &str) -> anyhow::Result<Page> {
        let url = url.replace("http://", "ws://");
        self.browser.open(&format!("{origin}/pages/device.html?id={device_id}&node={url}")).await
    }

    /// Like [`Self::open_device`], but waits until every node has the device in its registry.
    async fn device(&self, device_id: &str, url: &str) -> anyhow::Result<Page> {
        let page = self.open_device(self.site.origin(), device_id, url).await?;
        wait_until("the page has attached as a device", HEAL_TIMEOUT, async || {
            let state = page.eval("window.device?.state.name").await?;
            ensure!(state == "attached", "device state is {state}; {}", page.log());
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
