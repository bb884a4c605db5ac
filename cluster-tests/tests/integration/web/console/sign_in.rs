//! Signing in, and what users with few permissions see.

use std::fs;

use anyhow::ensure;
use rollcall_cluster_tests::{ClusterPlan, DeviceBuilder, tokens::sha256};
use serde_json::json;

use super::{Fixture, rules, token};

/// A JWT with the claims `{"exp":1}`.
const EXPIRED_JWT: &str = "e30.eyJleHAiOjF9.c2ln";

#[tokio::test(flavor = "multi_thread")]
async fn sign_in_explains_rejected_tokens_and_tenant_sees_only_its_group() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::start(ClusterPlan::of(1)).await? else { return Ok(()) };
    let tab = &fixture.tab;
    // The harness needs public access to start the cluster.
    fs::write(&fixture.access_file, rules("", ""))?;
    let address = fixture.cluster.nodes[0].api_url().replace("http://", "");
    tab.wait_for_text(&format!("Sign in to the cluster at {address}")).await?;
    for (id, group) in [("locker-1", "lockers"), ("safe-1", "safes")] {
        let device = json!({"namespace": "acme", "device_id": id, "groups": [group]});
        tab.api("RegistryService/CreateDevice", device).await?;
    }

    for (rejected, explanation) in [
        (token("stranger"), "not in this cluster’s access rules"),
        (sha256(&token("tenant")), "This looks like the sha256"),
        (EXPIRED_JWT.to_owned(), "This JWT expired"),
        ("“rollcall_quoted”".to_owned(), "Paste the whole contents of the token file"),
    ] {
        tab.fill("token", &rejected).await?;
        tab.press_button("Sign in").await?;
        tab.wait_for_text(explanation).await?;
        ensure!(tab.page.eval("sessionStorage.length").await? == 0, "{rejected} should not be stored");
    }

    // The tenant lands in its own namespace, and is led to the only group that it may read.
    tab.fill("token", &format!(" Bearer {} ", token("tenant"))).await?;
    tab.press_button("Sign in").await?;
    tab.wait_for_text("In the namespace acme, you have the read permission only for these groups").await?;
    tab.go("#/devices?namespace=acme").await?;
    tab.click("lockers").await?;
    tab.wait_for_rows(&["locker-1"]).await?;
    tab.go("#/devices/safe-1?namespace=acme").await?;
    tab.wait_for("Boolean(document.querySelector('.empty'))").await?;
    ensure!(!tab.text().await?.contains("safes"), "the group of a forbidden device should be hidden");

    fs::write(&fixture.access_file, rules("revoked = ['token:tenant']", ""))?;
    tab.wait_for_text("Your token is no longer accepted").await?;
    fixture.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn read_only_user_is_offered_no_changes_and_operator_switches_namespace() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::start(ClusterPlan::of(1)).await? else { return Ok(()) };
    let tab = &fixture.tab;
    let kiosk = DeviceBuilder::new("kiosk-1", "kiosks").attach(&fixture.cluster.device_urls()).await?;

    let controls =
        "main :is(button, [type=checkbox], textarea:read-write), [href^='#/call?'], [href='#/call']";
    let count_controls = format!(
        "[...document.querySelectorAll({})].filter((it) => it.textContent !== 'Export').length",
        json!(controls)
    );
    for (link, text) in [
        ("#/", "Single voter: no fault tolerance"),
        ("#/devices", "kiosk-1"),
        ("#/devices/kiosk-1", "The route is open, but you may not make calls"),
        ("#/groups/kiosks", "1 of 1 device"),
        ("#/groups/kiosks/policy", "read-only"),
        ("#/commands", "No matching commands"),
        ("#/enrolment", "No enrolled devices"),
        ("#/nodes/n1", "Peer address"),
        ("#/samples", "It needs the administer permission"),
        ("#/call", "You do not have permission to call devices"),
    ] {
        tab.go(link).await?;
        tab.wait_for_text(text).await?;
        let found = tab.page.eval(&count_controls).await?;
        ensure!(found == 0, "{link} should offer a read-only user no actions, but has {found}");
        tab.wait_for("!document.querySelector('.route .bad')").await?;
    }

    tab.switch_to("operator").await?;
    let locker = json!({"namespace": "acme", "device_id": "locker-1", "groups": ["lockers"]});
    tab.api("RegistryService/CreateDevice", locker).await?;
    tab.page.eval("window.isStale = true").await?;
    tab.page.reload().await?;
    tab.wait_for("!window.isStale && document.querySelector('option')?.value === 'acme'").await?;
    tab.go("#/devices").await?;
    tab.wait_for_rows(&["kiosk-1"]).await?;
    ensure!(tab.page.eval(&count_controls).await? != 0, "the operator should be offered actions");
    tab.page.eval("document.querySelector('select').focus()").await?;
    tab.page.press("ArrowUp").await?;
    tab.wait_for_rows(&["locker-1"]).await?;

    kiosk.shutdown().await;
    fixture.finish().await
}
