//! The problems on the console's first page. Each fault is one entry, which leads to its cause.

use std::fs;

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{
    AgentProcess, ClusterPlan, DeviceBuilder, Proxy, ProxyMode, SPREAD_TIMEOUT, Scratch, WebSite,
};
use serde_json::json;

use super::{Fixture, PUBLIC_ROLE, rules, tab::Tab, token};

const MAX_CLICKS: usize = 3;
/// Whether the overview's heading has the number of problems that the page lists.
const HEADING_COUNTS_ALL: &str =
    "parseInt(document.querySelector('h1').textContent) === document.querySelectorAll('.problems li').length";

/// The way from the overview to the cause of a fault.
struct Diagnosis {
    fault: &'static str,
    /// Each click, as a CSS selector and the start of the element's text.
    clicks: &'static [(&'static str, &'static str)],
    /// Texts on the last page that name the cause.
    evidence: &'static [&'static str],
}

const DIAGNOSES: &[Diagnosis] = &[
    Diagnosis {
        fault: "a hung device",
        clicks: &[("[data-kind$=EJECTED] a.row", "")],
        evidence: &["printer-1 Ejected", "its handlers hang", "A call would fail with DEVICE_EJECTED"],
    },
    Diagnosis {
        fault: "a dark device",
        clicks: &[("[data-kind$=SILENT] a.row", "")],
        evidence: &["sensor-1 Silent", "the device does not respond", "A call would fail with NOT_CONNECTED"],
    },
    Diagnosis {
        fault: "a deny rule",
        clicks: &[("[data-kind$=CALLS_FAILING] a.row[href*=PERMISSION_DENIED]", ""), ("a", "rule retired")],
        evidence: &[r#"retired deny when { callers = ["token:dashboard"] }"#],
    },
    Diagnosis {
        fault: "an open breaker",
        clicks: &[("[data-kind$=BREAKER_OPEN] a.row", "")],
        evidence: &["scanners", "Breaker open", "rule protect", "DEVICE_ERROR"],
    },
    Diagnosis {
        fault: "one caller flooding a group",
        clicks: &[("[data-kind$=CALLS_FAILING] a.row[href*=RATE_LIMITED]", "")],
        evidence: &["group boards", "Caller Calls Failed Mean token:export", "rule shared"],
    },
    Diagnosis {
        fault: "a failing webhook",
        clicks: &[("[data-kind$=WEBHOOK_FAILING] a.row", "")],
        evidence: &["kiosks", "Webhook", "404"],
    },
    Diagnosis {
        fault: "a device with a revoked token",
        clicks: &[("[data-kind$=LOCKED_OUT] a.row", "")],
        evidence: &["Devices gate-1", "Forbidden", "revoked", "Check the access rules"],
    },
    Diagnosis {
        fault: "requests with a revoked token",
        clicks: &[("[data-kind$=CREDENTIALS_REFUSED] a.row", "")],
        evidence: &["token:gate Revoked"],
    },
];

#[tokio::test(flavor = "multi_thread")]
async fn each_fault_is_diagnosed_within_three_clicks() -> anyhow::Result<()> {
    // This server responds to every event batch with 404.
    let receiver = WebSite::serve(&[]).await?;
    let secrets = Scratch::new("console-webhook")?;
    let secret_file = secrets.path().join("webhook.secret");
    fs::write(&secret_file, format!("whsec_{}", "c2VjcmV0".repeat(5)))?;
    let plan = ClusterPlan::of(3)
        .flag("webhook-allow", receiver.origin())
        .flag("webhook-secret", &secret_file.display().to_string())
        // Keeps the dark device silent for the whole test, instead of detaching it.
        .flag("heartbeat-interval", "60s");
    let Some(fixture) = Fixture::signed_in(plan).await? else { return Ok(()) };
    let (tab, scratch) = (&fixture.tab, &fixture.scratch);
    // The devices are on another node than the one that serves the console.
    let holder = &fixture.cluster.nodes[1];
    let servers = [holder.device_url()];

    let policies = json!([
        {
            "group": "kiosks",
            "webhook": {"url": format!("{}/events", receiver.origin())},
            "rules": [{"name": "retired", "when": {"callers": ["token:dashboard"]}, "deny": {}}],
        },
        {"group": "scanners", "rules": [{"name": "protect", "breaker": {"failure_percent": 50, "min_calls": 3, "pause": "600s"}}]},
        {"group": "boards", "rules": [{"name": "shared", "limit": {"per_second": 1}}]},
    ]);
    tab.api("RegistryService/ApplyGroupPolicies", json!({"policies": policies})).await?;

    let gate_token = scratch.path().join("gate.token");
    fs::write(&gate_token, token("gate"))?;
    let gate_flags = ["--token-file", &gate_token.to_string_lossy()];
    let _gate =
        AgentProcess::start_with(scratch, &servers, "gate-1", "gates", &["echo=echo"], &gate_flags).await?;
    let _printer = AgentProcess::start(scratch, &servers, "printer-1", "printers", &["hang=block"]).await?;
    let uplink = Proxy::to(holder.device_socket())?;
    let _sensor = DeviceBuilder::new("sensor-1", "sensors").attach(&[uplink.url()]).await?;
    let kiosk = DeviceBuilder::new("kiosk-1", "kiosks").attach(&servers).await?;
    let _scanner = DeviceBuilder::new("scanner-1", "scanners").attach(&servers).await?;
    let _board = DeviceBuilder::new("board-1", "boards").attach(&servers).await?;
    tab.go("#/devices").await?;
    tab.wait_for_text("Ready 6").await?;
    fixture.cluster.caught_up(SPREAD_TIMEOUT).await?;

    fs::write(&fixture.access_file, rules("revoked = ['token:gate']", PUBLIC_ROLE))?;
    // Until the node has reloaded the file, it refuses the token for another reason: a ninth problem.
    fixture.cluster.nodes[0].hang_up()?;
    fixture.cluster.nodes[0].logged("the access rules have changed").await?;
    uplink.set(ProxyMode::Stall);
    kiosk.emit("door", "open")?;
    for (caller, call, payload, interval_ms) in [
        ("checkout", "printers/actions/hang?timeout=1s", "600000", 1_000),
        ("checkout", "sensors/actions/echo?device_id=sensor-1&timeout=5s", "", 1_000),
        ("dashboard", "kiosks/actions/echo", "", 500),
        ("checkout", "scanners/actions/fail", "jammed", 500),
        ("export", "boards/actions/echo", "", 100),
        ("gate", "kiosks/actions/echo", "", 2_000),
        ("checkout", "boards/actions/echo", "", 3_000),
    ] {
        tab.keep_calling(caller, call, payload, interval_ms).await?;
    }

    for diagnosis in DIAGNOSES {
        diagnose(tab, diagnosis).await.with_context(|| format!("diagnosing {}", diagnosis.fault))?;
    }
    tab.go("#/").await?;
    // Findings about the machine, such as a slow disk, follow in a second list.
    tab.wait_for(&format!("document.querySelector('.problems').children.length === {}", DIAGNOSES.len()))
        .await?;
    tab.wait_for(HEADING_COUNTS_ALL).await?;
    tab.check_accessibility().await?;
    fixture.finish().await?;
    secrets.discard()
}

async fn diagnose(tab: &Tab, Diagnosis { clicks, evidence, .. }: &Diagnosis) -> anyhow::Result<()> {
    ensure!(clicks.len() <= MAX_CLICKS, "the diagnosis takes too many clicks");
    tab.go("#/").await?;
    for (selector, text) in *clicks {
        tab.click_in(selector, text).await?;
    }
    for text in *evidence {
        tab.wait_for_text(text).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn administrator_sees_the_findings_of_doctor() -> anyhow::Result<()> {
    let plan = ClusterPlan::of(3).zones(&["east", "east", "west"]);
    let Some(fixture) = Fixture::start(plan).await? else { return Ok(()) };
    let tab = &fixture.tab;
    tab.wait_for_text("No problems found").await?;
    let statuses = tab.page.statuses("ListProblems");
    ensure!(!statuses.contains(&403), "a reader should not request an examination: {statuses:?}");

    tab.switch_to("operator").await?;
    tab.go("#/").await?;
    tab.wait_for_text("Zones zones: east has 2 of 3 voters").await?;
    tab.wait_for(HEADING_COUNTS_ALL).await?;
    tab.check_accessibility().await?;

    // The ordinary list is refreshed without an examination. This adds a kind of a later version to it.
    tab.intercept(
        "async (method, body, send) => {
            if (method !== 'ListProblems') return send();
            window.hasExamined ||= JSON.parse(body).examine_nodes;
            return Response.json({ problems: [{ kind: 99, summary: '<b>new</b> fault', nodes: [{ name: 'n2' }] }] });
        }",
    )
    .await?;
    tab.go("#/nodes").await?;
    tab.go("#/").await?;
    tab.wait_for_text("Problem <b>new</b> fault").await?;
    tab.click("<b>new</b> fault").await?;
    tab.wait_for("location.hash === '#/nodes/n2'").await?;
    let is_throttled = tab.page.eval("!window.hasExamined || performance.now() > 60_000").await?;
    ensure!(is_throttled == true, "the nodes should be examined at most once a minute");
    fixture.finish().await
}
