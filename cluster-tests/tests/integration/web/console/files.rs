//! Export, import and the dismissal of a missing device.

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{ClusterPlan, DeviceBuilder};
use serde_json::json;

use super::Fixture;

#[tokio::test(flavor = "multi_thread")]
async fn edited_export_is_previewed_and_imported() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::signed_in(ClusterPlan::of(1)).await? else { return Ok(()) };
    let tab = &fixture.tab;
    for (id, site) in [("pi-1000", "Köln"), ("pi-101", "oslo"), ("other", "oslo")] {
        let device = json!({"device_id": id, "labels": {"site": site, "version": "1.10"}});
        tab.api("RegistryService/CreateDevice", device).await?;
    }
    tab.go("#/devices?q=pi-").await?;
    tab.wait_for_rows(&["pi-101", "pi-1000"]).await?;
    let capture =
        "const create = URL.createObjectURL; URL.createObjectURL = (blob) => create(window.saved = blob);
        const { click } = HTMLElement.prototype;
        HTMLAnchorElement.prototype.click = function () { if (!this.download) click.call(this); }; 0";
    tab.page.eval(capture).await?;
    tab.click("Export").await?;
    tab.wait_for_text("Exported devices-default.csv").await?;
    let csv = tab.page.eval("saved.text()").await?;
    let csv = csv.as_str().context("the export should be text")?.replace("oslo,1.10", "Tromsø,1.1");

    tab.click("Import").await?;
    let delimiters = csv.lines().next().context("the export should have a header")?.matches(',').count();
    tab.choose_file(&format!("{csv}pi-7,pis{}\n", ",".repeat(delimiters - 1))).await?;
    tab.click("Preview").await?;
    tab.wait_for_text("2 A spreadsheet has probably changed label:version from 1.10 to 1.1").await?;
    tab.click("Skip the reformatted cells").await?;
    tab.wait_for_text("2 pi-101 Update site=Tromsø 4 pi-7 Create in pis 1 row without changes").await?;
    tab.check_accessibility().await?;
    let get = async || tab.api("RegistryService/GetDevice", json!({"device_id": "pi-101"})).await;
    ensure!(get().await?["device"]["labels"]["site"] == "oslo", "the preview changed the device");
    tab.click("Apply").await?;
    tab.wait_for_text("Changed 2 of 2 devices").await?;
    ensure!(get().await?["device"]["labels"] == json!({"site": "Tromsø", "version": "1.10"}));

    // The imported device is expected to stay online once it has connected.
    DeviceBuilder::new("pi-7", "pis").attach(&fixture.cluster.device_urls()).await?.shutdown().await;
    tab.click("Missing").await?;
    tab.wait_for_rows(&["pi-7"]).await?;
    tab.go("#/").await?;
    tab.click_in("[data-kind$=MISSING] a.row", "").await?;
    tab.click("Dismiss").await?;
    tab.click("Dismiss").await?;
    tab.wait_for_text("Dismissed pi-7").await?;
    tab.go("#/").await?;
    tab.wait_for("!document.querySelector('[data-kind$=MISSING]')").await?;
    fixture.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn import_refuses_conflicts_and_spreadsheet_errors() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::signed_in(ClusterPlan::of(1)).await? else { return Ok(()) };
    let tab = &fixture.tab;
    for (id, site) in [("pi-1", "oslo"), ("pi-2", "lyon")] {
        tab.api("RegistryService/CreateDevice", json!({"device_id": id, "labels": {"site": site}})).await?;
    }
    let export = tab.api("RegistryService/ExportDevices", json!({"query": {}})).await?;
    let csv = export["csv"].as_str().context("the export should be text")?;
    let moved = json!({"device_id": "pi-1", "labels": {"site": "bergen"}, "update_mask": "labels"});
    tab.api("RegistryService/UpdateDevice", moved).await?;

    tab.go("#/devices").await?;
    tab.click("Import").await?;
    tab.choose_file(&csv.replace(",oslo", ",berlin").replace(",lyon", ",#N/A")).await?;
    tab.click("Preview").await?;
    for text in ["2 rows cannot be imported", "has changed from oslo to bergen since the export", "#N/A"] {
        tab.wait_for_text(text).await?;
    }
    fixture.finish().await
}
