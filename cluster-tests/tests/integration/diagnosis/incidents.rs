//! Tests that the list of problems has every incident once, and nothing else.

use std::{fs, time::Duration};

use anyhow::ensure;
use futures::future::join_all;
use rollcall_cluster_tests::{
    AgentProcess, Cluster, ClusterPlan, DeviceBuilder, HEAL_TIMEOUT, Node, SPREAD_TIMEOUT, Scratch, call,
    wait_until,
};
use rollcall_proto::api::{DeviceHealth, InvokeRequest};
use rollcall_router::limits::FAILING_STREAK;
use serde_json::json;

use super::fleet::wait_for;

/// Waits until there is exactly one problem for each of `texts`, whose summary contains it.
async fn problems_are(node: &Node, texts: &[&str]) -> anyhow::Result<()> {
    wait_until(&format!("the problems are {texts:?}"), HEAL_TIMEOUT, async || {
        let (status, body) = node.post_json("DiagnosisService/ListProblems", &json!({})).await?;
        let found = body["problems"].as_array().cloned().unwrap_or_default();
        let agree = found.iter().zip(texts).all(|(it, text)| it["summary"].to_string().contains(text));
        ensure!(status == 200 && found.len() == texts.len() && agree, "{body}");
        Ok(())
    })
    .await
}

async fn run(node: &Node, line: &str) -> anyhow::Result<String> {
    let output = node.cli(&line.split(' ').collect::<Vec<_>>()).await?;
    Ok(output.stdout + &output.stderr)
}

#[tokio::test(flavor = "multi_thread")]
async fn hung_program_is_one_problem_and_group_calls_avoid_it() -> anyhow::Result<()> {
    let cluster = Cluster::start(2).await?;
    let (origin, holder) = (&cluster.nodes[0], &cluster.nodes[1]);
    let api = origin.api()?;
    let actions = ["echo=exec:sleep 20", "ping=echo"];
    let _hung = AgentProcess::start_with(
        cluster.scratch(),
        &[holder.device_url()],
        "hung",
        "boards",
        &actions,
        &["--capacity", "16"],
    )
    .await?;
    let _good = DeviceBuilder::new("good", "boards").attach(&[origin.device_url()]).await?;
    wait_for(&api, "hung", DeviceHealth::Ready).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let timeout = Duration::from_secs(2).try_into().ok();
    let hang = InvokeRequest { device_id: "hung".into(), timeout, ..call("boards", "echo") };
    join_all((0..FAILING_STREAK).map(|_| api.call(hang.clone()))).await;
    wait_for(&api, "hung", DeviceHealth::Failing).await?;

    // Another action still works, and does not hide the fault.
    api.call(call("boards", "ping")).await?;
    for node in cluster.nodes.iter().cycle().take(10) {
        ensure!(node.api()?.call(call("boards", "echo")).await?.device_id == "good");
    }
    let summary = "(hung) is failing: calls to `echo` keep timing out. Effects: 5 failed calls (DEADLINE).";
    problems_are(origin, &[summary]).await?;
    let doctor = run(origin, "doctor").await?;
    ensure!(doctor.lines().any(|line| line.starts_with("BAD") && line.ends_with(summary)), "{doctor}");
    let failed = run(origin, "invoke boards echo --device hung --timeout 1s").await?;
    ensure!(failed.contains("its handler may hang"), "{failed}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn registered_device_is_missing_until_it_returns_or_is_dismissed() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let node = &cluster.nodes[0];
    let attach = async || DeviceBuilder::new("kiosk-1", "kiosks").attach(&[node.device_url()]).await;
    let gauge_is = async |devices: u32| {
        let line =
            format!("rollcall_devices_missing{{device_namespace=\"default\",group=\"kiosks\"}} {devices}");
        wait_until(&line, HEAL_TIMEOUT, async || {
            ensure!(node.metrics().await?.lines().any(|found| found == line));
            Ok(())
        })
        .await
    };
    run(node, "devices create kiosk-1 --group kiosks --group lobby").await?;
    run(node, "devices create spare --group kiosks").await?;
    attach().await?.shutdown().await;
    node.stop().await?;
    node.start()?;
    problems_are(node, &["(kiosk-1) is missing"]).await?;
    gauge_is(1).await?;
    let listed: serde_json::Value =
        serde_json::from_str(&run(node, "devices list --missing --output json").await?)?;
    ensure!(listed["devices"][0]["last_seen_time"].is_string(), "{listed}");

    let dismissed = run(node, "devices dismiss --missing --group kiosks").await?;
    ensure!(dismissed == "kiosk-1: dismissed\n1 changed, 0 unchanged\n", "{dismissed}");
    problems_are(node, &[]).await?;
    gauge_is(0).await?;
    let device = attach().await?;
    ensure!(run(node, "devices dismiss kiosk-1").await?.contains("still has a session"));
    device.shutdown().await;
    problems_are(node, &["(kiosk-1) is missing"]).await?;
    let _device = attach().await?;
    problems_are(node, &[]).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn single_failures_and_requests_of_the_cli_are_no_problem() -> anyhow::Result<()> {
    let scratch = Scratch::new("quiet")?;
    let access = scratch.path().join("access.toml");
    let rules = r#"
        [[roles]]
        name = "services"
        members = ["anyone"]
        allow = [
            { may = ["invoke", "attach"], groups = ["*"], actions = ["*"], devices = ["*"] },
            { may = ["read"], groups = ["kiosk*"] },
        ]
    "#;
    fs::write(&access, rules)?;
    let cluster = ClusterPlan::of(1).flag("access", &access.display().to_string()).start().await?;
    let node = &cluster.nodes[0];
    let _kiosk = DeviceBuilder::new("kiosk-1", "kiosks").attach(&[node.device_url()]).await?;
    let _door = DeviceBuilder::new("door-1", "doors").attach(&[node.device_url()]).await?;
    for (line, expected) in [
        ("invoke kiosks echo --device door-1", "the group `kiosks` has no device `door-1`"),
        ("invoke kioskz echo", "NO_DEVICE"),
        ("invoke doors ecko", "ACTION_UNKNOWN"),
        ("doctor", "`administer` permission"),
    ] {
        let printed = run(node, line).await?;
        ensure!(printed.contains(expected), "{line}: {printed}");
    }
    let metrics = node.metrics().await?;
    ensure!(metrics.contains("rollcall_access_refused_total{why=\"not permitted\"} 0"), "{}", node.output()?);
    problems_are(node, &[]).await?;

    for _ in 0..2 {
        ensure!(node.api()?.call(call("kioskz", "echo")).await.is_err());
    }
    problems_are(node, &["because the group does not exist"]).await?;
    cluster.finish().await?;
    scratch.discard()
}
