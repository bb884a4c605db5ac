//! Changes to devices apply to what the user sees, and are reported as they happened.

use anyhow::ensure;
use rollcall_cluster_tests::{ClusterPlan, DeviceBuilder};
use serde_json::json;

use super::{Fixture, LAPTOP, PHONE, tab::Tab};

/// Ticks all devices of the page, and opens the dialog of `action`.
async fn act_on_all(tab: &Tab, action: &str) -> anyhow::Result<()> {
    tab.click_in("th input", "").await?;
    tab.click_in(".bulk button", action).await
}

#[tokio::test(flavor = "multi_thread")]
async fn action_that_changes_nothing_registers_no_device() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::signed_in(ClusterPlan::of(1)).await? else { return Ok(()) };
    let tab = &fixture.tab;
    let _kiosk = DeviceBuilder::new("kiosk-1", "kiosks").attach(&fixture.cluster.device_urls()).await?;
    tab.api("RegistryService/CreateDevice", json!({"device_id": "spare-1", "labels": {"ring": "a"}})).await?;
    tab.go("#/devices").await?;
    tab.wait_for_rows(&["kiosk-1", "spare-1"]).await?;

    for (action, removed, result) in [
        ("Label", Some("canary"), "No change was needed for 2 devices"),
        ("Label", Some("ring"), "Labelled 1 of 2 devices; the rest needed no change"),
        ("Enable", None, "No change was needed for 2 devices"),
        ("Disconnect", None, "Disconnected 1 of 2 devices; the rest needed no change"),
    ] {
        act_on_all(tab, action).await?;
        if let Some(label) = removed {
            tab.fill("remove", label).await?;
        }
        tab.click(action).await?;
        tab.wait_for_text(result).await?;
    }
    let kiosk = tab.api("RegistryService/GetDevice", json!({"device_id": "kiosk-1"})).await?;
    ensure!(kiosk["device"]["registered"].is_null(), "{kiosk}");
    fixture.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn change_whose_response_is_lost_is_checked_or_reported_as_unknown() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::signed_in(ClusterPlan::of(1)).await? else { return Ok(()) };
    let tab = &fixture.tab;
    tab.go("#/devices").await?;
    tab.resend("CreateDevice").await?;
    tab.click("Import").await?;
    tab.choose_file("device_id,groups,label:site\npi-1,pis,oslo\npi-2,pis,oslo\n").await?;
    tab.click("Preview").await?;
    tab.click("Apply").await?;
    tab.wait_for_text("Changed 2 of 2 devices").await?;
    tab.wait_for_rows(&["pi-1", "pi-2"]).await?;

    tab.resend("UpdateDevice").await?;
    act_on_all(tab, "Label").await?;
    tab.fill("set", "ring=a").await?;
    tab.click("Label").await?;
    tab.wait_for_text("Labelled 2 devices").await?;

    tab.disconnect_during("UpdateDevice").await?;
    act_on_all(tab, "Disable").await?;
    tab.click("Disable").await?;
    tab.wait_for_text("Disabled 0 of 2 devices, and possibly 2 more").await?;
    tab.wait_for_text("The outcome is unknown for 2 devices").await?;
    tab.restore_network().await?;

    tab.api("RegistryService/CreateDevice", json!({"device_id": "pi-3"})).await?;
    tab.go("#/devices/pi-3").await?;
    tab.click("Dismiss").await?;
    tab.lose_response("DismissDevice").await?;
    tab.click("Dismiss").await?;
    tab.wait_for_text("The request may still have taken effect").await?;
    tab.click("Cancel").await?;

    tab.resend("DeleteDevice").await?;
    tab.click("Delete").await?;
    tab.click("Delete").await?;
    tab.wait_for_text("Deleted pi-3").await?;
    fixture.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn similar_ids_are_shown_in_full_before_a_delete() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::signed_in(ClusterPlan::of(1)).await? else { return Ok(()) };
    let tab = &fixture.tab;
    let mut ids = Vec::from_iter((41..=46).map(|number| format!("kiosk-berlin-00{number}")));
    ids.push(format!("kiosk-{}", "x".repeat(120)));
    for id in &ids {
        let labels =
            json!({"address": "Friedrichstrasse 140, 10117 Berlin", "image": "kiosk-os-2027.01.04-stable"});
        let device =
            json!({"device_id": id, "groups": ["kiosks-germany", "payment-terminals"], "labels": labels});
        tab.api("RegistryService/CreateDevice", device).await?;
    }
    tab.go("#/devices").await?;
    tab.wait_for_rows(&Vec::from_iter(ids.iter().map(String::as_str))).await?;
    let none_is_cut = "[...document.querySelectorAll('td:has(a.row)')].every((cell) =>
        cell.scrollWidth <= cell.clientWidth && cell.getBoundingClientRect().right <= innerWidth)";
    for screen in [LAPTOP, PHONE] {
        tab.page.resize(screen, 1.0).await?;
        tab.wait_for(none_is_cut).await?;
    }
    act_on_all(tab, "Delete").await?;
    let named = tab.text_of("dialog pre").await?;
    ensure!(named == ids.join("\n"), "{named}");
    tab.check_accessibility().await?;
    fixture.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_of_the_previous_search_cannot_be_selected() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::signed_in(ClusterPlan::of(1)).await? else { return Ok(()) };
    let tab = &fixture.tab;
    for id in ["keep-1", "old-1"] {
        tab.api("RegistryService/CreateDevice", json!({"device_id": id})).await?;
    }
    tab.go("#/devices").await?;
    tab.wait_for_rows(&["keep-1", "old-1"]).await?;
    tab.page.eval("void (window.held = new Promise((resolve) => (window.release = resolve)))").await?;
    tab.intercept("(_, __, send) => held.then(send)").await?;
    tab.go("#/devices?q=old").await?;
    tab.page.eval("document.querySelector('th input').click(); release()").await?;
    tab.wait_for_rows(&["old-1"]).await?;
    ensure!(!tab.text().await?.contains("selected"), "keep-1 does not match the search");
    act_on_all(tab, "Delete").await?;
    tab.wait_for_text("Delete old-1?").await?;
    fixture.finish().await
}
