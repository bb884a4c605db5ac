//! Tests MQTT over WebSocket in a browser.

use std::path::Path;

use anyhow::ensure;
use rollcall_cluster_tests::{ClusterPlan, HEAL_TIMEOUT, WebSite, not_run, npm_packages, wait_until};
use rollcall_testkit::link::{Link, LinkProfile};

use super::request;
use crate::sole_browser::SoleBrowser;

/// Resolves to the code in CONNACK.
const DEVICE: &str = "new Promise((resolve) => {
  const client = mqtt.connect('URL', { clientId: 'page', username: 'pages', reconnectPeriod: 0 });
  client.on('message', (topic, payload) => client.publish(topic.replace('call', 'reply'), payload));
  client.on('connect', () => client.subscribe('call/#', () => resolve(0)));
  client.on('error', ({ code }) => resolve(code));
})";

#[tokio::test(flavor = "multi_thread")]
async fn mqtt_js_in_a_page_is_a_device_if_its_origin_is_allowed() -> anyhow::Result<()> {
    let Some(packages) = npm_packages("mqtt") else {
        not_run("requires the package mqtt");
        return Ok(());
    };
    let Some(browser) = SoleBrowser::start().await? else {
        not_run("requires Chromium");
        return Ok(());
    };
    let library = packages.join("mqtt/dist");
    let directories = [("mqtt", library.as_path()), ("pages", Path::new(super::stock_clients::PROGRAMS))];
    let allowed = WebSite::serve(&directories).await?;
    let foreign = WebSite::serve(&directories).await?;
    let cluster = ClusterPlan::of(1).flag("allowed-origins", allowed.origin()).start().await?;
    let node = &cluster.nodes[0];
    let link = Link::new(LinkProfile::MOBILE);
    let device = DEVICE.replace("URL", &format!("ws://{}/mqtt", link.route(node.device_socket())?));

    let mut pages = Vec::new();
    for (site, code) in [(&foreign, 5), (&allowed, 0)] {
        let page = browser.open(&format!("{}/pages/page.html", site.origin())).await?;
        wait_until("MQTT.js is loaded", HEAL_TIMEOUT, async || page.eval("mqtt.connect.name").await).await?;
        assert_eq!(page.eval(&device).await?, code);
        pages.push(page);
    }
    node.logged("cross-origin request denied").await?;
    let payload = "0123456".repeat(3_000);
    ensure!(
        node.api()?.call(request("pages", "echo", payload.clone())).await?.payload == payload,
        "wrong reply"
    );
    browser.finish().await?;
    cluster.finish().await
}
