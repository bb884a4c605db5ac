//! An operator's everyday tasks with devices, calls, commands, events and enrolment.

use std::{fs, path::Path};

use anyhow::ensure;
use rollcall_cluster_tests::{ClusterPlan, DeviceBuilder, Process, binaries, path_with, require};
use serde_json::json;
use tokio::process::Command;

use super::{Fixture, token};

/// A payload with characters that are special in shells and in HTML.
const PAYLOAD: &str = r#"{"it's": ["$HOME", "<b>", null]}"#;
/// A name that adds an element to the page if it is rendered as HTML.
const HOSTILE: &str = "<img src=x onerror=\"document.title='hacked'\">";

fn kiosk(id: &str) -> DeviceBuilder {
    DeviceBuilder::new(id, "kiosks").label("site", "hz1").capacity(4)
}

#[tokio::test(flavor = "multi_thread")]
async fn operator_finds_and_calls_a_device() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::start(ClusterPlan::of(3)).await? else { return Ok(()) };
    let (tab, servers) = (&fixture.tab, fixture.cluster.device_urls());
    let first = kiosk("kiosk-1").attach(&servers).await?;
    tab.go("#/").await?;
    tab.wait_for_text("No problems found Tolerates the loss of 1 of 3 voters").await?;
    // The operator also sees findings about the machine, such as a slow disk.
    tab.switch_to("operator").await?;

    // The list follows the devices, and renders their IDs as text.
    tab.go("#/devices").await?;
    tab.wait_for_rows(&["kiosk-1"]).await?;
    kiosk("kiosk-2").attach(&servers).await?.shutdown().await;
    tab.wait_for_text("kiosk-2 Offline").await?;
    let hostile = kiosk(HOSTILE).attach(&servers).await?;
    tab.click(HOSTILE).await?;
    tab.wait_for_text(&format!("{HOSTILE} Ready")).await?;
    tab.page.press("Escape").await?;
    tab.wait_for("document.activeElement.matches('a.row')").await?;

    // The keyboard searches, selects the first row and opens it.
    tab.page.press("/").await?;
    tab.page.insert("KIOSK site=hz1").await?;
    tab.wait_for_rows(&["kiosk-1", "kiosk-2"]).await?;
    tab.page.press("ArrowDown").await?;
    tab.page.press("Enter").await?;
    tab.wait_for_text("A call would reach a device").await?;

    // The call page suggests the group's actions.
    let sample = json!({"name": "all", "sample": {"answered": true, "payloads": true}});
    tab.api("RegistryService/SetGroupPolicy", json!({"policy": {"group": "kiosks", "rules": [sample]}}))
        .await?;
    tab.click("Call").await?;
    tab.click("echo").await?;
    tab.fill("payload", PAYLOAD).await?;
    tab.click("Call").await?;
    tab.wait_for_text("kiosk-1 replied").await?;
    tab.wait_for_text("on the device").await?;
    run_curl_snippet(&fixture).await?;
    tab.click("fail").await?;
    tab.click("Call").await?;
    tab.wait_for_text("The device ran the call.").await?;

    for (link, text) in [
        ("#/devices/kiosk-1", "DEVICE_ERROR"),
        ("#/calls?caller=token:operator&action=fail", "Failures 1 100% of calls"),
        ("#/samples", PAYLOAD),
        ("#/groups", "1 rule"),
    ] {
        tab.go(link).await?;
        tab.wait_for_text(text).await?;
    }

    // A node that fails is reported on the first page, which leads to it.
    first.shutdown().await;
    hostile.shutdown().await;
    fixture.cluster.nodes[2].kill9()?;
    tab.go("#/").await?;
    tab.wait_for_text("Degraded: cannot lose another voter").await?;
    tab.click_in("[data-kind$=NODE_DOWN] a.row", "").await?;
    tab.wait_for_text("n3 Down").await?;
    fixture.finish().await
}

/// Runs the `curl` command that the call page shows, in a directory that contains the token.
async fn run_curl_snippet(fixture: &Fixture) -> anyhow::Result<()> {
    let Some(curl) = require("curl") else { return Ok(()) };
    let directory = fixture.scratch.path();
    fs::write(directory.join("my.token"), token("operator"))?;
    let command = fixture.tab.text_of(".code pre").await?;
    let path = path_with(&directory.join("bin"), &[curl])?;
    let output =
        Command::new("sh").args(["-c", &command]).env("PATH", path).current_dir(directory).output().await?;
    ensure!(output.stdout == PAYLOAD.as_bytes(), "{command}\n{output:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn bulk_actions_and_commands_cover_all_pages() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::signed_in(ClusterPlan::of(1)).await? else { return Ok(()) };
    let tab = &fixture.tab;
    let connected = kiosk("kiosk-1").attach(&fixture.cluster.device_urls()).await?;
    for number in 10..62 {
        let device = json!({"device_id": format!("spare-{number}"), "groups": ["kiosks"]});
        tab.api("RegistryService/CreateDevice", device).await?;
    }

    tab.go("#/devices").await?;
    tab.wait_for_text("1–50 of 53").await?;
    tab.click("Next").await?;
    tab.wait_for_rows(&["spare-59", "spare-60", "spare-61"]).await?;
    // While a slow response is pending, "Next" must not use the page token of the previous order.
    tab.click("First").await?;
    tab.wait_for_text("1–50 of 53").await?;
    let delayed = "(...request) => new Promise((go) => setTimeout(go, 500)).then(() => direct(...request))";
    tab.wait_for(&format!("(window.direct ??= fetch.bind(window), window.fetch = {delayed}, true)")).await?;
    tab.click_in("th a", "Health").await?;
    tab.click_in("th a", "Health").await?;
    tab.click("Next").await?;
    tab.wait_for_rows(&["spare-11", "spare-10", "kiosk-1"]).await?;
    tab.wait_for("(window.fetch = direct, true)").await?;

    // The commands of a group show their progress, and can be cancelled together.
    tab.go("#/commands").await?;
    tab.click("Send command").await?;
    for (name, value) in [("group", "kiosks"), ("action", "echo"), ("key", "v2")] {
        tab.fill(name, value).await?;
    }
    tab.click("Send").await?;
    tab.wait_for_text("1 of 53 commands ended").await?;
    tab.click("Cancel commands").await?;
    tab.wait_for_text("Cancel the commands v2 in kiosks?").await?;
    tab.click("Cancel commands").await?;
    tab.wait_for_text("53 of 53 commands ended").await?;

    // "Select all" covers the matches on later pages, and no other device.
    tab.go("#/devices").await?;
    tab.click("Offline").await?;
    tab.wait_for_text("52 matching devices").await?;
    tab.click_in("th input", "").await?;
    tab.click("Select all 52").await?;
    tab.click_in("button", "Disable").await?;
    tab.click("Disable").await?;
    tab.wait_for_text("Disabled 52 devices").await?;
    tab.go("#/devices?health=ready").await?;
    tab.wait_for_rows(&["kiosk-1"]).await?;

    tab.click_in("td input", "").await?;
    tab.click("Label").await?;
    tab.fill("set", "floor").await?;
    tab.click("Label").await?;
    tab.wait_for_text("is not a label: write KEY=VALUE").await?;
    tab.fill("set", "floor=\"2 west\"").await?;
    tab.click("Label").await?;
    tab.wait_for_text("Labelled kiosk-1").await?;
    tab.click("floor=2 west").await?;
    tab.click_in("a.row", "kiosk-1").await?;
    tab.click_in("button", "Disable").await?;
    tab.click("Disable").await?;
    tab.wait_for_text("Disabled by an administrator").await?;

    connected.shutdown().await;
    fixture.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn bulk_action_applies_only_to_what_the_search_shows() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::signed_in(ClusterPlan::of(1)).await? else { return Ok(()) };
    let tab = &fixture.tab;
    for id in ["keep-1", "old-1"] {
        tab.api("RegistryService/CreateDevice", json!({"device_id": id})).await?;
    }
    tab.go("#/devices").await?;
    for (search, problem) in [
        ("old 1", "only one part of the ID"),
        ("group:a group:b", "only one group"),
        ("a=1 a=2", "given twice"),
        ("group:a,b", "lists are not supported"),
        ("group:\"\"", "needs a value"),
        ("site=\"Hall 3", "unclosed or misplaced quote"),
    ] {
        tab.fill("q", search).await?;
        tab.wait_for_text(problem).await?;
        tab.wait_for_rows(&[]).await?;
    }

    for id in ["keep-1", "old-1"] {
        tab.fill("q", id).await?;
        tab.wait_for_rows(&[id]).await?;
        tab.click_in("th input", "").await?;
    }
    tab.click("Label").await?;
    tab.fill("set", "ring=a,floor=2").await?;
    tab.click("Label").await?;
    tab.wait_for_text("Labelled old-1").await?;
    let labelled = tab.api("RegistryService/GetDevice", json!({"device_id": "old-1"})).await?;
    ensure!(labelled["device"]["labels"] == json!({"ring": "a", "floor": "2"}), "{labelled}");

    // An action applies to the device as it is then, not as it was when it was selected.
    tab.click_in("th input", "").await?;
    let device = kiosk("old-1").attach(&fixture.cluster.device_urls()).await?;
    tab.click("Disconnect").await?;
    tab.click("Disconnect").await?;
    tab.wait_for_text("Disconnected old-1").await?;
    tab.go("#/devices/old-1").await?;
    tab.wait_for_text("an operator disconnected the device").await?;
    device.shutdown().await;
    fixture.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn device_enrols_with_a_console_token_and_events_arrive_live() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::signed_in(ClusterPlan::of(1)).await? else { return Ok(()) };
    let (tab, servers) = (&fixture.tab, fixture.cluster.device_urls());

    tab.go("#/enrolment").await?;
    tab.click("New token").await?;
    tab.fill("device_id", "phone-1").await?;
    tab.fill("groups", "phones").await?;
    tab.click("Create token").await?;
    let command = tab.text_of("dialog p + .code pre").await?;
    tab.click("Close").await?;
    let directory = fixture.scratch.directory("phone")?;
    // The function replaces the shell, so that the agent ends with the test.
    let script = format!(r#"cd "$0"; agent=$1; rollcall-agent() {{ exec "$agent" "$@"; }}; {command}"#);
    let arguments = [Path::new("-c"), Path::new(&script), &directory, &binaries().await?.agent];
    let _phone = Process::spawn("phone-1", Path::new("bash"), &arguments, &directory.join("agent.log"))?;
    tab.wait_for_text("phone-1 Enrolled").await?;
    tab.click("Revoke").await?;
    tab.click("Revoke").await?;
    tab.wait_for_text("No enrolled devices").await?;

    let publisher = kiosk("kiosk-1").attach(&servers).await?;
    tab.go("#/events?topic=door*").await?;
    tab.wait_for_text("Events Live").await?;
    publisher.emit("battery", "filtered out")?;
    publisher.emit("door.opened", HOSTILE)?;
    tab.wait_for_text(&format!("kiosk-1 door.opened {HOSTILE}")).await?;
    tab.click("Pause").await?;
    publisher.emit("door.closed", "while paused")?;
    tab.wait_for_text("2 events received").await?;
    ensure!(!tab.text().await?.contains("while paused"), "a paused list should not change");
    tab.click("Resume").await?;
    tab.wait_for_text("while paused").await?;

    publisher.shutdown().await;
    fixture.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn events_page_warns_if_events_may_be_missing() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::signed_in(ClusterPlan::of(1)).await? else { return Ok(()) };
    let (tab, servers) = (&fixture.tab, fixture.cluster.device_urls());
    let replaced = kiosk("kiosk-1").attach(&servers).await?;
    tab.go("#/events").await?;
    tab.wait_for_text("Events Live").await?;
    ensure!(!tab.text().await?.contains("may be missing"), "a new subscription has no gap");
    // The node cannot tell whether the replaced process had unsent events.
    let successor = kiosk("kiosk-1").attach(&servers).await?;
    tab.wait_for_text("Events may be missing").await?;
    drop((replaced, successor));
    fixture.finish().await
}
