//! Enrolment tokens, and the command that enrols a device.

use std::fs;

use anyhow::ensure;
use rollcall_cluster_tests::ClusterPlan;
use serde_json::json;

use super::{Fixture, rules, tab::Tab};

async fn create_token(tab: &Tab, device_id: &str, group: &str) -> anyhow::Result<()> {
    tab.click("New token").await?;
    tab.fill("device_id", device_id).await?;
    tab.fill("groups", group).await?;
    tab.click("Create token").await?;
    tab.wait_for_text("Copy the token now").await
}

#[tokio::test(flavor = "multi_thread")]
async fn command_names_all_nodes_that_are_running() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::start(ClusterPlan::of(3).advertised()).await? else { return Ok(()) };
    let nodes = &fixture.cluster.nodes;
    let tab = Tab { page: fixture.browser.open(&format!("{}/console/", nodes[1].api_url())).await? };
    tab.switch_to("operator").await?;
    nodes[0].stop().await?;
    tab.go("#/nodes").await?;
    tab.wait_for_text("n1 Down").await?;
    tab.go("#/enrolment").await?;
    create_token(&tab, "phone-1", "phones").await?;
    tab.wait_for_text(&format!("--server {},{} ", nodes[1].device_url(), nodes[2].device_url())).await?;
    fixture.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn command_reports_the_nodes_whose_address_is_unknown() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::signed_in(ClusterPlan::of(3)).await? else { return Ok(()) };
    let tab = &fixture.tab;
    tab.go("#/enrolment").await?;
    create_token(tab, "phone-1", "phones").await?;
    tab.wait_for_text(&format!("--server {} ", fixture.cluster.nodes[0].device_url())).await?;
    tab.wait_for_text("The command omits n2, n3").await?;
    fixture.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn administrator_of_a_group_lists_and_revokes_its_tokens() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::start(ClusterPlan::of(1)).await? else { return Ok(()) };
    let (tab, node) = (&fixture.tab, &fixture.cluster.nodes[0]);
    tab.switch_to("gate").await?;
    // The public role would let every user read all groups.
    let role = "[[roles]]\nname = 'gates'\nmembers = ['token:gate']
        allow = [{ may = ['read', 'administer'], groups = ['gates'] }]";
    fs::write(&fixture.access_file, rules("", role))?;
    node.hang_up()?;
    node.logged("the access rules have changed").await?;
    tab.reload().await?;
    tab.api("RegistryService/InviteDevice", json!({"device_id": "safe-1", "groups": ["safes"]})).await?;

    tab.go("#/enrolment").await?;
    create_token(tab, "gate-1", "gates").await?;
    tab.click("Close").await?;
    tab.wait_for_text("gate-1 Token unused").await?;
    ensure!(!tab.text().await?.contains("safe-1"), "the tokens of other groups should be hidden");
    // The node refuses the copy, because the token no longer exists.
    tab.resend("RevokeEnrolment").await?;
    tab.click("Revoke").await?;
    tab.click("Revoke").await?;
    tab.wait_for_text("Revoked the token of gate-1").await?;
    tab.wait_for_text("No enrolled devices or tokens in your groups").await?;
    fixture.finish().await
}
