//! Counts and charts state what they cover, and agree with the lists that they link to.

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{ClusterPlan, DeviceBuilder, HEAL_TIMEOUT, SPREAD_TIMEOUT, wait_until};
use serde_json::json;

use super::Fixture;

/// A label value that needs quotes in a search, and adds an element if it is rendered as HTML.
const ODD_SITE: &str = "<b>Hall \"3\"</b>, west";

#[tokio::test(flavor = "multi_thread")]
async fn fleet_is_counted_by_label_and_by_agent() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::signed_in(ClusterPlan::of(1)).await? else { return Ok(()) };
    let (tab, servers) = (&fixture.tab, fixture.cluster.device_urls());
    let attach = async |id, site| DeviceBuilder::new(id, "kiosks").label("site", site).attach(&servers).await;
    let _connected = [attach("kiosk-1", "oslo").await?, attach("kiosk-2", ODD_SITE).await?];
    tab.api("RegistryService/CreateDevice", json!({"device_id": "kiosk-3"})).await?;
    attach("kiosk-3", "oslo").await?.shutdown().await;
    tab.api("RegistryService/CreateDevice", json!({"device_id": "spare-1"})).await?;
    let kiosk = tab.api("RegistryService/GetDevice", json!({"device_id": "kiosk-1"})).await?;
    let agent = kiosk["device"]["agent"].as_str().context("the device should have an agent")?;

    tab.go("#/devices").await?;
    tab.click("By label").await?;
    tab.wait_for_text(&format!("{agent} 3 2 1 Not reported 1 0 0")).await?;
    tab.click(agent).await?;
    tab.wait_for_rows(&["kiosk-1", "kiosk-2", "kiosk-3"]).await?;

    tab.go("#/labels").await?;
    tab.click("site").await?;
    tab.wait_for_text(&format!("oslo 2 1 1 {ODD_SITE} 1 1 0 Without this label 1 0 0")).await?;
    for (search, link, text, ids) in [
        ("", "a.row", ODD_SITE, &["kiosk-2"][..]),
        ("", "a[href*=oslo][href*=Connected]", "1", &["kiosk-1"]),
        ("site%3Doslo", "a[href*=Missing]", "1", &["kiosk-3"]),
        ("-3", "a.row", "oslo", &["kiosk-3"]),
    ] {
        tab.go(&format!("#/labels?by=site&q={search}")).await?;
        tab.click_in(link, text).await?;
        tab.wait_for_rows(ids).await?;
    }
    fixture.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn device_page_shows_its_agent_and_last_disconnect_after_a_restart() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::signed_in(ClusterPlan::of(1)).await? else { return Ok(()) };
    let (tab, node) = (&fixture.tab, &fixture.cluster.nodes[0]);
    DeviceBuilder::new("kiosk-1", "kiosks").attach(&[node.device_url()]).await?.shutdown().await;
    tab.go("#/devices").await?;
    tab.wait_for_text("kiosk-1 Offline").await?;
    node.stop().await?;
    node.start()?;
    fixture.cluster.settled(HEAL_TIMEOUT).await?;

    let _kiosk = DeviceBuilder::new("kiosk-1", "kiosks").attach(&[node.device_url()]).await?;
    tab.go("#/devices/kiosk-1").await?;
    for text in ["kiosk-1 Ready", "Agent rollcall", "Last disconnect Reason Left", "Last sign of life 2"] {
        tab.wait_for_text(text).await?;
    }
    fixture.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn device_counts_match_their_lists_in_the_chosen_namespace() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::signed_in(ClusterPlan::of(1)).await? else { return Ok(()) };
    let tab = &fixture.tab;
    let _kiosk = DeviceBuilder::new("kiosk-1", "kiosks").attach(&fixture.cluster.device_urls()).await?;
    for id in ["locker-1", "locker-2"] {
        tab.api("RegistryService/CreateDevice", json!({"namespace": "acme", "device_id": id})).await?;
    }
    tab.go("#/?namespace=acme").await?;
    tab.wait_for_text("0 of 2 devices connected in acme").await?;
    tab.wait_for_text("Connected devices 1 in all namespaces").await?;

    // The only connected device is in another namespace, so no link to a list of `acme` may count it.
    let counts_it = "[...document.querySelectorAll('main a[href^=\"#/devices\"]')]
        .some((link) => /\\b[13]\\b/.test(link.innerText))";
    for (page, text) in
        [("", "Top groups"), ("nodes", "3 devices in all namespaces"), ("nodes/n1", "Details")]
    {
        tab.go(&format!("#/{page}?namespace=acme")).await?;
        tab.wait_for_text(text).await?;
        tab.wait_for(&format!("!document.querySelector('.skeleton') && !{counts_it}")).await?;
    }
    tab.go("#/").await?;
    tab.click("1 of 1 device connected in default").await?;
    tab.wait_for_rows(&["kiosk-1"]).await?;
    fixture.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn health_filters_are_shown_only_if_they_have_devices_or_are_chosen() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::signed_in(ClusterPlan::of(1)).await? else { return Ok(()) };
    let tab = &fixture.tab;
    tab.api("RegistryService/CreateDevice", json!({"device_id": "spare-1"})).await?;
    for (query, filters) in
        [("", "All,Offline1"), ("health=silent", "All,Silent0,Offline1"), ("state=Missing", "All,Missing0")]
    {
        tab.go(&format!("#/devices?{query}")).await?;
        let shown = "[...document.querySelectorAll('.chips a')].map((link) => link.textContent).join()";
        tab.wait_for(&format!("{shown} === '{filters}'")).await?;
    }
    fixture.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn failures_first_counts_the_good_calls_of_all_nodes() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::start(ClusterPlan::of(3)).await? else { return Ok(()) };
    fixture.add_role("anyone", r#"{ may = ["invoke"], groups = ["*"], actions = ["*"] }"#).await?;
    let (tab, nodes) = (&fixture.tab, &fixture.cluster.nodes);
    let _kiosk = DeviceBuilder::new("kiosk-1", "kiosks").attach(&fixture.cluster.device_urls()).await?;
    fixture.cluster.caught_up(SPREAD_TIMEOUT).await?;
    for (node, action, calls) in [(0, "echo", 30), (1, "echo", 30), (2, "echo", 30), (0, "fail", 3)] {
        let request = json!({"group": "kiosks", "action": action});
        for _ in 0..calls {
            let (status, body) = nodes[node].post_json("InvokeService/Invoke", &request).await?;
            ensure!((status == 200) == (action == "echo"), "{status}: {body}");
        }
    }
    tab.go("#/calls").await?;
    tab.click("Failures first").await?;
    tab.wait_for_text("by failures Group Calls Failed Mean kiosks 93 3.2%").await?;
    fixture.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn charts_retain_the_devices_of_a_restarted_node_and_mark_its_lost_calls() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::signed_in(ClusterPlan::of(3)).await? else { return Ok(()) };
    let (tab, node) = (&fixture.tab, &fixture.cluster.nodes[1]);
    let kiosk = DeviceBuilder::new("kiosk-1", "kiosks").attach(&[node.device_url()]).await?;
    wait_until("three intervals have counted the device", HEAL_TIMEOUT, async || {
        let activity = tab.api("ClusterService/GetActivity", json!({"intervals": 3})).await?;
        ensure!(activity["devices"] == json!([1, 1, 1]), "{activity}");
        Ok(())
    })
    .await?;
    kiosk.shutdown().await;
    node.stop().await?;
    node.start()?;
    fixture.cluster.settled(HEAL_TIMEOUT).await?;

    tab.go("#/").await?;
    tab.wait_for_text("Connected devices 0").await?;
    tab.wait_for(&shows_in_a_tooltip("devices", "Devices: 1")).await?;
    tab.wait_for(&shows_in_a_tooltip("calls", "Some nodes are missing")).await?;
    tab.wait_for_text("The shaded part lacks any calls of").await?;
    tab.start_call("checkout", "kiosks/actions/echo", "").await?;
    tab.go("#/calls").await?;
    tab.wait_for_text("n2 before").await?;
    fixture.finish().await
}

/// Returns a script that moves the pointer across a chart, and tests whether its tooltip ever has `text`.
fn shows_in_a_tooltip(series: &str, text: &str) -> String {
    format!(
        "(async (area) => {{
            const {{ left, right, top }} = area?.getBoundingClientRect() ?? {{}};
            for (let clientX = right - 2; clientX > left; clientX -= 2) {{
                const pointer = {{ clientX, clientY: top + 5, movementX: -2 }};
                for (const type of ['mouseenter', 'mousemove']) area.dispatchEvent(new MouseEvent(type, pointer));
                await Promise.resolve();
                if (area.querySelector('.tooltip').textContent.includes('{text}')) return true;
            }}
            return false;
        }})(document.querySelector('[aria-label=\"Chart of {series}\"] .u-over'))"
    )
}
