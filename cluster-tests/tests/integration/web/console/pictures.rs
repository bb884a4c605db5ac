//! Visits every page of a busy cluster, and checks that each is accessible and fits a phone's screen.
//!
//! With `UPDATE=1`, the test first generates three minutes of calls, and writes the screenshots for
//! the README and `docs/operating/console.md`.

use std::{fs, path::Path, time::Duration};

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{AgentProcess, ClusterPlan, DeviceBuilder, SPREAD_TIMEOUT, TestDevice};
use serde_json::{Value, json};

use super::{DESKTOP, Fixture, PHONE, tab::Tab};

const PICTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/operating/console");
const TICK: Duration = Duration::from_millis(250);

/// The groups, in the singular, and their shares of the devices.
const GROUPS: [(&str, usize); 4] = [("kiosk", 9), ("sensor", 6), ("board", 3), ("scanner", 2)];
const SITES: [&str; 4] = ["oslo", "bergen", "berlin", "lyon"];

/// The caller, call, payload and average number of calls per tick.
const TRAFFIC: [(&str, &str, &str, f64); 6] = [
    ("checkout", "kiosks/actions/sleep", "12", 3.0),
    ("dashboard", "kiosks/actions/echo", "{}", 0.8),
    ("dashboard", "sensors/actions/sleep", "4", 2.0),
    ("dashboard", "boards/actions/sleep", "7", 0.9),
    ("checkout", "scanners/actions/sleep", "18", 0.5),
    ("export", "kiosks/actions/echo", "{}", 0.25),
];

/// Each page's link, a text that shows it has loaded, and the name of its screenshot.
const PAGES: [(&str, &str, Option<&str>); 14] = [
    ("#/", "Top callers", Some("overview")),
    ("#/devices", "board-001", Some("devices")),
    ("#/devices/printer-12", "A call would", Some("device")),
    ("#/labels?by=site", "bergen", None),
    ("#/groups", "sensors", None),
    ("#/groups/kiosks", "Top actions", Some("group")),
    ("#/groups/kiosks/policy?rule=retire-export", "Rules in force", Some("policy")),
    ("#/calls?group=kiosks", "Recent failures", Some("calls")),
    ("#/commands", "layout-winter", Some("commands")),
    ("#/call?group=kiosks&action=echo", "As code", None),
    ("#/events", "Waiting for events", None),
    ("#/nodes/n1", "Peer address", None),
    ("#/enrolment", "Registration", None),
    ("#/access", "Permissions", None),
];

#[tokio::test(flavor = "multi_thread")]
async fn every_page_is_accessible_and_fits_a_phone() -> anyhow::Result<()> {
    let is_update = std::env::var_os("UPDATE").is_some();
    let Some(fixture) = Fixture::signed_in(ClusterPlan::of(3)).await? else { return Ok(()) };
    let (tab, servers) = (&fixture.tab, fixture.cluster.device_urls());
    let _devices = attach_fleet(&servers, if is_update { 12 } else { 1 }).await?;
    let _printer =
        AgentProcess::start(&fixture.scratch, &servers, "printer-12", "printers", &["render=block"]).await?;
    fixture.cluster.caught_up(SPREAD_TIMEOUT).await?;
    let rollout = configure(tab).await?;
    // The handler hangs, so the device is ejected.
    tab.start_call("checkout", "printers/actions/render?device_id=printer-12&timeout=1s", "600000").await?;
    generate_calls(tab, if is_update { 720 } else { 4 }).await?;

    for (link, text, picture) in PAGES.into_iter().chain([(rollout.as_str(), "Failure limit", None)]) {
        tab.page.resize(PHONE, 1.0).await?;
        tab.go(link).await?;
        tab.wait_for_text(text).await?;
        tab.wait_for("!document.querySelector('.skeleton')").await?;
        let width = tab.page.eval("document.documentElement.scrollWidth").await?;
        ensure!(width.as_u64() <= Some(PHONE.0.into()), "{link} is {width} pixels wide");
        tab.page.resize(DESKTOP, if is_update { 1.5 } else { 1.0 }).await?;
        tab.go(link).await?;
        if let Some(name) = picture.filter(|_| is_update) {
            fs::write(Path::new(PICTURES).join(format!("{name}.webp")), tab.page.picture().await?)?;
        }
        tab.check_accessibility().await?;
    }
    fixture.finish().await
}

/// Attaches `scale` devices for each share in [`GROUPS`], spread over the nodes.
async fn attach_fleet(servers: &[String], scale: usize) -> anyhow::Result<Vec<TestDevice>> {
    let mut devices = Vec::new();
    for (kind, share) in GROUPS {
        for number in 1..=share * scale {
            let device = DeviceBuilder::new(&format!("{kind}-{number:03}"), &format!("{kind}s"))
                .label("site", SITES[number % SITES.len()])
                .label("version", if number % 5 == 0 { "2.3.0" } else { "2.4.1" })
                .capacity(4);
            devices.push(device.attach(&servers[number % servers.len()..]).await?);
        }
    }
    Ok(devices)
}

/// Adds a policy, devices that are offline, and two rollouts. Returns the link to the last one.
async fn configure(tab: &Tab) -> anyhow::Result<String> {
    let rules = json!([
        {"name": "fair", "limit": {"per_second": 500, "each_caller": true}},
        {"name": "retire-export", "when": {"callers": ["token:export"]}, "deny": {}},
        {"name": "protect", "breaker": {"failure_percent": 50, "pause": "30s"}},
    ]);
    let policy = json!({"group": "kiosks", "default_timeout": "10s", "rules": rules});
    tab.api("RegistryService/SetGroupPolicy", json!({"policy": policy})).await?;
    for number in 1..=6 {
        let device = json!({"device_id": format!("spare-{number}"), "groups": ["boards"]});
        tab.api("RegistryService/CreateDevice", device).await?;
    }
    let mut started = Value::Null;
    for (group, key) in [("scanners", "firmware-2.4.1"), ("boards", "layout-winter")] {
        let command = json!({"group": group, "action": "echo", "key": key, "all_devices": true});
        let request = json!({"command": command, "waves": [10, 50, 100], "wave_wait": "70s"});
        started = tab.api("CommandService/StartRollout", request).await?;
    }
    Ok(format!("#/rollouts/{}", started["rollout"]["rollout_id"].as_str().context("the rollout has no ID")?))
}

/// Sends [`TRAFFIC`] at a rate that rises and falls.
async fn generate_calls(tab: &Tab, ticks: u32) -> anyhow::Result<()> {
    let mut interval = tokio::time::interval(TICK);
    let mut due = [1.0; TRAFFIC.len()];
    for tick in (0..ticks).map(f64::from) {
        interval.tick().await;
        for ((caller, call, payload, rate), due) in TRAFFIC.into_iter().zip(&mut due) {
            *due += rate * (1.0 + 0.3 * (tick / 90.0 + rate).sin() + 0.15 * (tick / 23.0).sin());
            while *due >= 1.0 {
                *due -= 1.0;
                tab.start_call(caller, call, payload).await?;
            }
        }
    }
    Ok(())
}
