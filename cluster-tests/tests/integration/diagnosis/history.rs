//! Tests what an operator can find out later: what a device runs, when it dropped, and who did what.

use std::{
    fs,
    time::{Duration, SystemTime},
};

use anyhow::{Context, ensure};
use rollcall_agent::{Agent, handlers::Echo};
use rollcall_cluster_tests::{
    AgentProcess, Cluster, ClusterPlan, DeviceBuilder, HEAL_TIMEOUT, Node, SPREAD_TIMEOUT, call, wait_until,
};
use rollcall_proto::api::{DisconnectReason, GetActivityRequest, SessionEnd};
use serde_json::{Value, json};

const AGENT: &str = concat!("rollcall-agent/", env!("CARGO_PKG_VERSION"));

async fn json_of(node: &Node, line: &str) -> anyhow::Result<Value> {
    node.cli(&line.split(' ').chain(["--output", "json"]).collect::<Vec<_>>()).await?.json()
}

async fn last_disconnect(node: &Node, device: &str, reason: DisconnectReason) -> anyhow::Result<SessionEnd> {
    wait_until("the record has the reason", HEAL_TIMEOUT, async || {
        let end = node.api()?.device(device).await?.last_disconnect.context("no disconnect")?;
        ensure!(end.reason() == reason, "{end:?}");
        Ok(end)
    })
    .await
}

/// Waits for a log line that contains all `words`.
async fn logged(cluster: &Cluster, words: &[&str]) -> anyhow::Result<()> {
    wait_until("a node logs the line", HEAL_TIMEOUT, async || {
        let logs = cluster.nodes.iter().map(|node| node.output()).collect::<anyhow::Result<String>>()?;
        ensure!(
            logs.lines().any(|line| words.iter().all(|word| line.contains(word))),
            "no line has {words:?}"
        );
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn fleet_is_shown_by_agent_and_by_labels_that_devices_change() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let node = &cluster.nodes[0];
    let servers = cluster.device_urls();
    let file = cluster.scratch().path().join("labels");
    fs::write(&file, "version=1\n")?;
    let flags = ["--label-file", &file.display().to_string(), "--label", "site=oslo"];
    let _kiosk =
        AgentProcess::start_with(cluster.scratch(), &servers, "kiosk", "shop", &["echo=echo"], &flags)
            .await?;
    let till = Agent::builder(&servers).device("till").group("shop").agent_name("till/7").label("old", "x");
    let till = till.action("echo", Echo).start();
    till.attached().await?;
    node.cli(&["devices", "create", "spare", "--group", "shop"]).await?;
    let counted = async |label: &str, expected: Value| {
        wait_until("the counts are current", HEAL_TIMEOUT, async || {
            let counts = json_of(node, &format!("devices count --by {label}")).await?;
            let values = counts["values"].as_array().context("no values")?.iter();
            let values: Value = values.map(|row| json!([row["value"], row["connected"]])).collect();
            ensure!(values == expected && counts["total"]["devices"] == 3, "{counts}");
            Ok(())
        })
        .await
    };
    counted("rollcall.agent", json!([[AGENT, 1], ["till/7", 1]])).await?;
    counted("version", json!([["1", 1]])).await?;
    let epoch = node.api()?.device("kiosk").await?.session.map(|session| session.epoch);

    fs::write(&file, "version = \"2\"\r\n")?;
    (3..50).try_for_each(|version| till.labels().set("version", version.to_string()))?;
    till.labels().set("version", "2")?;
    till.labels().remove("old");
    ensure!(till.labels().set("version", "9".repeat(129)).is_err(), "a long value should be refused");
    ensure!(till.labels().set("rollcall.agent", "x").is_err(), "the reserved key should be refused");
    counted("version", json!([["2", 2]])).await?;
    counted("old", json!([])).await?;
    let kiosk = node.api()?.device("kiosk").await?;
    ensure!(kiosk.session.map(|session| session.epoch) == epoch && kiosk.labels["site"] == "oslo");

    let listed = json_of(node, "devices list -l rollcall.agent=till/7").await?;
    ensure!(listed["devices"][0]["agent"] == "till/7" && listed["devices"][1].is_null(), "{listed}");
    ensure!(json_of(node, "invoke shop echo -l rollcall.agent=till/7").await?["device_id"] == "till");
    let forged = node.cli(&["devices", "label", "till", "rollcall.agent=x"]).await?;
    ensure!(forged.code != Some(0) && forged.stdout.contains("reserved"), "{forged:?}");
    let rows = cluster.scratch().path().join("old.csv");
    fs::write(&rows, "device_id,label:version\nkiosk,1\n")?;
    let planned = node.cli(&["devices", "import", &rows.display().to_string(), "--dry-run"]).await?;
    ensure!(planned.stderr.contains("overrides a label that the device reports"), "{planned:?}");
    ensure!(node.cli(&["devices", "export"]).await?.stdout.contains(AGENT));
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn last_disconnect_survives_reconnects_and_a_rolling_restart() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(3).flag("heartbeat-interval", "1s").advertised().start().await?;
    let (first, servers) = (&cluster.nodes[0], [cluster.nodes[1].device_url()]);
    let start = async || {
        let agent = AgentProcess::start(cluster.scratch(), &servers, "kiosk", "shop", &["echo=echo"]).await?;
        wait_until("the device replies", HEAL_TIMEOUT, async || first.api()?.echo("shop", "kiosk").await)
            .await?;
        anyhow::Ok(agent)
    };
    let mut agent = start().await?;
    agent.process.pause()?;
    let paused = SystemTime::now();
    let silent = last_disconnect(first, "kiosk", DisconnectReason::Silent).await?;
    let [seen, ended] =
        [silent.last_seen_time, silent.time].map(|at| SystemTime::try_from(at.unwrap_or_default()));
    let (seen, ended) = (seen?, ended?);
    ensure!(silent.node == "n2" && ended.duration_since(seen)? >= Duration::from_secs(2), "{silent:?}");
    ensure!(seen > paused - Duration::from_secs(60), "{silent:?}");
    ensure!(first.api()?.device("kiosk").await?.last_seen_time == silent.last_seen_time);
    logged(&cluster, &["session started", "kiosk", AGENT, "127.0.0.1:"]).await?;
    logged(&cluster, &["session ended", "kiosk", "SILENT"]).await?;
    agent.process.kill();

    // A crash is reported as such, although the next process may take over before the session is closed.
    start().await?.process.kill();
    let _agent = start().await?;
    let crash = last_disconnect(first, "kiosk", DisconnectReason::ConnectionLost).await?;
    ensure!(crash.last_seen_time.is_some() && crash.epoch > silent.epoch, "{crash:?}");

    for node in &cluster.nodes {
        node.stop().await?;
        if node.name == crash.node {
            logged(&cluster, &["session ended", "kiosk", "RECONNECTED"]).await?;
        }
        node.start()?;
        cluster.settled(HEAL_TIMEOUT).await?;
    }
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    for node in &cluster.nodes {
        let device = node.api()?.device("kiosk").await?;
        ensure!(device.last_disconnect.as_ref() == Some(&crash), "{device:?}");
    }
    let status = first.cli(&["devices", "status", "kiosk"]).await?;
    ensure!(status.stdout.contains("the connection was lost (on n2); last sign of life"), "{status:?}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn devices_of_a_killed_node_are_a_symptom_of_its_failure() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let (first, killed) = (&cluster.nodes[0], &cluster.nodes[2]);
    first.cli(&["devices", "create", "kiosk"]).await?;
    let _device = DeviceBuilder::new("kiosk", "shop").attach(&[killed.device_url()]).await?;
    let charted = async || {
        let activity = first.api()?.cluster.get_activity(GetActivityRequest::default()).await?.into_inner();
        ensure!(activity.devices.contains(&1), "{activity:?}");
        Ok(())
    };
    wait_until("the chart has the device", HEAL_TIMEOUT, charted).await?;
    killed.kill9()?;
    let end = last_disconnect(first, "kiosk", DisconnectReason::NodeLost).await?;
    ensure!(end.node == "n3" && end.time.is_some() && end.last_seen_time.is_none(), "{end:?}");
    logged(&cluster, &["session ended", "kiosk", "NODE_LOST"]).await?;
    let shown = first.cli(&["devices", "get", "kiosk"]).await?.stdout;
    ensure!(shown.lines().any(|line| line.starts_with("last seen") && line.ends_with("unknown")), "{shown}");
    charted().await?;

    let request = json!({ "all_namespaces": true, "examine_nodes": true });
    let (_, listed) = first.post_json("DiagnosisService/ListProblems", &request).await?;
    let down = &listed["problems"][0];
    let symptoms = down["symptoms"].as_array().with_context(|| listed.to_string())?;
    ensure!(down["kind"] == "PROBLEM_KIND_NODE_DOWN", "{listed}");
    for kind in ["PROBLEM_KIND_DEVICES_MISSING", "PROBLEM_KIND_QUORUM_AT_RISK"] {
        ensure!(symptoms.iter().any(|symptom| symptom["kind"] == kind), "{listed}");
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn work_is_audited_and_a_broadcast_names_offline_devices() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let node = &cluster.nodes[0];
    let _online =
        DeviceBuilder::new("online", "shop").label("site", "oslo").attach(&cluster.device_urls()).await?;
    for line in ["dark -l site=oslo", "elsewhere -l site=rome", "off -l site=oslo --disabled"] {
        json_of(node, &format!("devices create {line} --group shop")).await?;
    }
    let sent = node.cli(&["broadcast", "shop", "echo", "-l", "site=oslo", "--request-id", "b-1"]).await?;
    ensure!(sent.code == Some(0) && sent.stderr.contains("offline: 1 (dark)"), "{sent:?}");
    let none = node.cli(&["broadcast", "shop", "echo", "-l", "site=rome"]).await?;
    ensure!(none.code != Some(0) && none.stderr.contains("offline devices: 1"), "{none:?}");
    logged(&cluster, &["audit", "Broadcast", "anyone", "b-1", "echo", "default/shop", "oslo"]).await?;

    let command = json!({ "group": "shop", "action": "wipe", "device_id": "dark", "key": "k-1" });
    let (_, stored) = node.post_json("CommandService/SendCommand", &command).await?;
    logged(&cluster, &["audit", "SendCommand", "k-1", "wipe", "dark", "Ok"]).await?;
    let id = stored["command"]["commandId"].as_str().or(stored["command"]["command_id"].as_str());
    node.post_json("CommandService/CancelCommand", &json!({ "command_id": id })).await?;
    logged(&cluster, &["audit", "CancelCommand", id.context("no ID")?, "k-1", "Ok"]).await?;
    let command = json!({ "group": "shop", "action": "update", "all_devices": true, "key": "r-1" });
    node.post_json("CommandService/StartRollout", &json!({ "command": command })).await?;
    logged(&cluster, &["audit", "StartRollout", "r-1", "update", "Ok"]).await?;
    node.cli(&["rollouts", "cancel", "r-1"]).await?;
    logged(&cluster, &["audit", "CancelRollout", "r-1", "update"]).await?;
    node.cli(&["devices", "disable", "dark"]).await?;
    logged(&cluster, &["audit", "UpdateDevice", "dark", "enabled=false"]).await?;
    node.post_json("CommandService/CancelCommands", &json!({ "key": "r-1" })).await?;
    logged(&cluster, &["audit", "CancelCommands", "r-1", "Ok"]).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn failures_first_counts_the_calls_of_nodes_without_failures() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let _device = DeviceBuilder::new("kiosk", "shop").attach(&cluster.device_urls()).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    for node in cluster.nodes.iter().cycle().take(90) {
        node.api()?.call(call("shop", "echo")).await?;
    }
    for _ in 0..3 {
        ensure!(cluster.nodes[1].api()?.call(call("shop", "fail")).await.is_err());
    }
    let top = json_of(&cluster.nodes[0], "top --failures").await?;
    for rows in ["groups", "devices", "callers"] {
        ensure!(top[rows][0]["calls"] == 93 && top[rows][0]["failures"] == 3, "{top}");
    }
    ensure!(top["actions"][0]["name"] == "fail" && top["actions"][1].is_null(), "{top}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_are_few_when_idle_and_keep_tenants_and_sites_apart() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let node = &cluster.nodes[0];
    let series = node.metrics().await?.lines().filter(|line| line.starts_with(char::is_alphabetic)).count();
    ensure!(series < 800, "an idle node exports {series} series");

    let mut agents = Vec::new();
    for (namespace, id, site) in [("north", "a", "oslo"), ("north", "b", "oslo"), ("south", "a", "rome")] {
        let agent = Agent::builder(cluster.device_urls()).namespace(namespace).device(id).group("doors");
        agents.push(agent.label("site", site).action("echo", Echo).start());
        json_of(node, &format!("invoke doors echo --device {id} -n {namespace} --connect-wait 30s")).await?;
    }
    agents.remove(0).shutdown().await;
    wait_until("the gauges are current", HEAL_TIMEOUT, async || {
        let page = node.metrics().await?;
        for line in [
            r#"rollcall_fleet_connected_devices{device_namespace="north",group="doors",site="oslo"} 1"#,
            r#"rollcall_fleet_offline_devices{device_namespace="north",group="doors",site="oslo"} 1"#,
            r#"rollcall_fleet_offline_devices{device_namespace="south",group="doors",site="rome"} 0"#,
            r#"rollcall_group_calls_total{device_namespace="north",group="doors",fault=""} 2"#,
            r#"rollcall_group_calls_total{device_namespace="south",group="doors",fault=""} 1"#,
        ] {
            ensure!(page.lines().any(|found| found == line), "missing: {line}");
        }
        Ok(())
    })
    .await?;
    cluster.finish().await
}
