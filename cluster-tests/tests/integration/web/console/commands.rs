//! Device commands and rollouts.

use std::fs;

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{ClusterPlan, DeviceBuilder, TestDevice};
use serde_json::{Value, json};

use super::{Fixture, PUBLIC_ROLE, rules, tab::Tab, token};

/// The payload `600000` in base64, for which `sleep` outlasts a test.
const TEN_MINUTES: &str = "NjAwMDAw";
const IN_DOUBT: &str = "The request may still have taken effect";

async fn attach(fixture: &Fixture, group: &str, count: usize) -> anyhow::Result<Vec<TestDevice>> {
    let mut devices = Vec::new();
    for number in 1..=count {
        let device = DeviceBuilder::new(&format!("{group}-{number}"), group);
        devices.push(device.attach(&fixture.cluster.device_urls()).await?);
    }
    Ok(devices)
}

fn starts(devices: &[TestDevice]) -> usize {
    devices.iter().map(TestDevice::started).sum()
}

/// Opens a dialog of the Commands page, and fills in its fields.
async fn open_form(tab: &Tab, button: &str, fields: &[(&str, &str)]) -> anyhow::Result<()> {
    tab.go("#/commands").await?;
    tab.click(button).await?;
    for (name, value) in fields {
        tab.fill(name, value).await?;
    }
    Ok(())
}

async fn close_dialog(tab: &Tab) -> anyhow::Result<()> {
    tab.click_in("footer [type=button]", "").await?;
    tab.wait_for("!document.querySelector('dialog')").await
}

/// Returns the rollout `key` as the CLI shows it, once the page shows the same.
async fn agrees_with_cli(fixture: &Fixture, key: &str) -> anyhow::Result<Value> {
    let rollout =
        fixture.cluster.nodes[0].cli(&["rollouts", "get", key, "--output", "json"]).await?.json()?;
    let counts = ["Succeeded", "Failed", "Running", "Waiting", "Not sent"]
        .map(|label| format!("{label} {}", rollout[label.to_lowercase().replace(' ', "_")]));
    fixture.tab.wait_for_text(&counts.join(" ")).await?;
    let text = fixture.tab.text().await?.to_lowercase();
    let field = |name: &str| rollout[name].as_str().map(str::to_lowercase).context("should be a string");
    let heading = format!("rollout {key} {} wave {} of", field("state")?, rollout["wave"]);
    ensure!(text.contains(&heading) && text.contains(&field("message")?), "{rollout}\n{text}");
    Ok(rollout)
}

#[tokio::test(flavor = "multi_thread")]
async fn paused_rollout_matches_the_cli_and_is_retried_and_resumed() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::signed_in(ClusterPlan::of(1)).await? else { return Ok(()) };
    let tab = &fixture.tab;
    let kiosks = attach(&fixture, "kiosks", 4).await?;
    let form =
        [("group", "kiosks"), ("action", "fail"), ("key", "v2"), ("waves", "25, 50, 100"), ("wait", "0s")];
    open_form(tab, "Start rollout", &form).await?;
    tab.click("Start").await?;
    tab.wait_for_text("Rollout v2 Paused Wave 1 of 3, 0 of 4 devices succeeded").await?;
    agrees_with_cli(&fixture, "v2").await?;
    let failed = &kiosks.iter().find(|kiosk| kiosk.started() == 1).context("one should have run")?.device_id;
    tab.click_in(".counts a", "Not sent").await?;
    tab.wait_for("document.querySelectorAll('tbody tr').length === 3").await?;
    tab.click_in(".counts a", "Failed").await?;
    tab.wait_for_text(&format!("{failed} Failed DEVICE_ERROR")).await?;
    tab.wait_for("document.querySelectorAll('tbody tr').length === 1").await?;

    // The retry fails too, so repeating its request would start the handler a third time.
    let first = tab.text_of("a.row").await?;
    tab.lose_socket_response("ResumeRollout").await?;
    tab.click("Retry failed").await?;
    tab.click("Retry").await?;
    tab.wait_for_text(IN_DOUBT).await?;
    tab.wait_for(&format!("(document.querySelector('a.row')?.textContent ?? '{first}') !== '{first}'"))
        .await?;
    tab.click("Retry").await?;
    tab.wait_for_text("because the first request may have taken effect").await?;
    ensure!(starts(&kiosks) == 2, "{kiosks:?}");
    close_dialog(tab).await?;

    tab.click("Resume").await?;
    tab.click("Resume").await?;
    tab.wait_for_text("Paused Wave 2 of 3").await?;
    let rollout = agrees_with_cli(&fixture, "v2").await?;
    ensure!(rollout["failed"] == 2 && starts(&kiosks) == 3, "{rollout}");
    fixture.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn further_wave_keeps_its_key_and_a_rollout_waits_for_its_start() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::signed_in(ClusterPlan::of(1)).await? else { return Ok(()) };
    let tab = &fixture.tab;
    let kiosks = attach(&fixture, "kiosks", 4).await?;
    let form = |waves| [("group", "kiosks"), ("action", "echo"), ("waves", waves), ("wait", "0s")];
    open_form(tab, "Start rollout", &form("25")).await?;
    tab.click("Start").await?;
    tab.wait_for_text("Passed Wave 1 of 1, 1 of 4 devices succeeded").await?;
    tab.wait_for_text("The waves end at 25%").await?;

    tab.reload().await?;
    open_form(tab, "Send command", &form("")[..2]).await?;
    tab.wait_for_text("Passed 1 of 1 1 of 4").await?;
    tab.click("Send").await?;
    tab.wait_for_text("use Start rollout to continue it").await?;
    close_dialog(tab).await?;
    open_form(tab, "Start rollout", &form("25, 100")).await?;
    tab.wait_for_text("This continues the rollout console-").await?;
    tab.click("Start").await?;
    tab.wait_for_text("Completed Wave 2 of 2, 4 of 4 devices succeeded").await?;
    ensure!(kiosks.iter().all(|kiosk| kiosk.started() == 1), "{kiosks:?}");

    open_form(tab, "Start rollout", &[("key", "later"), ("wait", "90s"), ("limit", "few")]).await?;
    tab.click("Start").await?;
    tab.wait_for_text("The failure limit must be a number or a percentage, not few").await?;
    tab.fill("limit", "2.5%").await?;
    let in_five_hours = "const input = document.querySelector('[name=start]');
        input.value = new Date(Date.now() + 5 * 3600e3).toLocaleString('sv').slice(0, 16);
        input.dispatchEvent(new Event('input'))";
    tab.page.eval(in_five_hours).await?;
    tab.click("Start").await?;
    tab.wait_for_text("Waves 25%, 100% Failure limit 2.5% Waiting time 1m 30s Start in 5 h").await?;
    let rollout = agrees_with_cli(&fixture, "later").await?;
    ensure!(rollout["state"] == "SCHEDULED" && starts(&kiosks) == 4, "{rollout}");
    fixture.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn cancel_affects_one_group_and_stops_handlers_only_if_forced() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::signed_in(ClusterPlan::of(1)).await? else { return Ok(()) };
    let tab = &fixture.tab;
    let (boards, kiosks) = (attach(&fixture, "boards", 1).await?, attach(&fixture, "kiosks", 1).await?);
    for group in ["boards", "kiosks"] {
        let command = json!({"group": group, "action": "sleep", "key": "v2", "all_devices": true, "payload": TEN_MINUTES});
        tab.api("CommandService/StartRollout", json!({"command": command})).await?;
    }
    boards[0].runs(1).await?;
    kiosks[0].runs(1).await?;

    tab.go("#/commands").await?;
    tab.wait_for_text("v2 kiosks / sleep Running").await?;
    tab.click_in("td button", "Cancel").await?;
    tab.wait_for_text("Cancel the rollout v2 in kiosks?").await?;
    tab.click("Cancel rollout").await?;
    tab.wait_for_text("v2 kiosks / sleep Cancelled").await?;
    tab.wait_for_text("kiosks-1 kiosks / sleep Running Cancellation requested").await?;
    ensure!(kiosks[0].running() == 1, "the handler should be left to finish");

    tab.click_in("a.row", "v2").await?;
    tab.click("Cancel rollout").await?;
    tab.click_in("label", "Also stop the running handlers").await?;
    tab.click("Cancel rollout").await?;
    kiosks[0].runs(0).await?;
    tab.wait_for_text("Cancelled 1 Running 0").await?;
    tab.go("#/commands").await?;
    tab.wait_for_text("v2 boards / sleep Running").await?;
    ensure!(boards[0].running() == 1, "the other group's handler should still run");

    // A reader sees the rollout, but is offered no changes.
    tab.click_in("tr:last-child a.row", "v2").await?;
    tab.wait_for_text("Cancel rollout").await?;
    tab.page.eval("sessionStorage.clear()").await?;
    tab.reload().await?;
    tab.wait_for_text("Rollout v2 Running").await?;
    tab.wait_for("!document.querySelector('main button')").await?;
    fixture.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn request_whose_response_was_lost_runs_once_even_after_a_reload() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::signed_in(ClusterPlan::of(1)).await? else { return Ok(()) };
    let tab = &fixture.tab;
    let kiosks = attach(&fixture, "kiosks", 1).await?;
    for (runs, button, method, submit, result) in [
        (1, "Send command", "SendCommand", "Send", "Stored 1 command"),
        (2, "Start rollout", "StartRollout", "Start", "Stored the rollout"),
    ] {
        let ended = format!("{runs} of {runs} command");
        open_form(tab, button, &[("group", "kiosks"), ("action", "echo")]).await?;
        tab.lose_response(method).await?;
        tab.click(submit).await?;
        tab.wait_for_text(IN_DOUBT).await?;
        tab.wait_for_text(&ended).await?;

        tab.reload().await?;
        open_form(tab, button, &[]).await?;
        tab.wait_for_text("The last request may have been stored").await?;
        tab.click(submit).await?;
        tab.wait_for_text(result).await?;
        let counts = tab.api("CommandService/CountCommands", json!({})).await?;
        ensure!(counts["succeeded"] == json!(runs.to_string()) && counts["active"].is_null(), "{counts}");
        ensure!(starts(&kiosks) == runs, "{kiosks:?}");
    }
    fixture.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_show_their_sender_and_what_their_state_omits() -> anyhow::Result<()> {
    let Some(fixture) = Fixture::signed_in(ClusterPlan::of(1)).await? else { return Ok(()) };
    let tab = &fixture.tab;
    let _kiosks = attach(&fixture, "kiosks", 1).await?;
    let form = [("group", "kiosks"), ("action", "blob"), ("device", "kiosks-1"), ("payload", "70000")];
    open_form(tab, "Send command", &form).await?;
    tab.click_in("label", "Idempotent").await?;
    tab.click("Send").await?;
    tab.wait_for_text("Succeeded Reply truncated token:operator").await?;
    tab.click_in("a.row", "").await?;
    tab.wait_for_text("Runs Possibly more than once (idempotent)").await?;
    open_form(tab, "Send command", &[]).await?;
    tab.wait_for("document.querySelector('[name=idempotent]').checked === false").await?;
    close_dialog(tab).await?;

    let overrun = json!({
        "group": "kiosks", "action": "sleep", "device_id": "kiosks-1", "payload": TEN_MINUTES,
        "timeout": "1s", "max_attempts": 1,
    });
    tab.api("CommandService/SendCommand", overrun).await?;
    tab.wait_for_text("Failed Outcome unknown").await?;
    tab.click_in("td a", "Failed").await?;
    tab.wait_for_text("Runs At most once").await?;
    tab.wait_for_text("The handler may have run").await?;

    tab.api("RegistryService/CreateDevice", json!({"device_id": "spare", "groups": ["spares"]})).await?;
    let command = json!({"group": "spares", "action": "echo", "key": "v2", "all_devices": true});
    let request = json!({"body": json!({"command": command}).to_string(), "bearer": token("export")});
    let path = "rollcall.v1.CommandService/StartRollout";
    tab.page
        .eval(&format!("import('./core/api.js').then(({{ post }}) => post('{path}', {request}))"))
        .await?;
    fs::write(&fixture.access_file, rules("revoked = ['token:export']", PUBLIC_ROLE))?;
    tab.go("#/commands").await?;
    tab.wait_for_text("Queued Sender revoked v2 token:export").await?;
    tab.click_in("a.row", "v2").await?;
    tab.wait_for_text("Sender token:export (revoked)").await?;
    fixture.finish().await
}
