//! Tests that drains and `prestop` stop nodes one at a time, so that the remaining nodes keep a
//! quorum.

use std::sync::Arc;

use anyhow::{Context, ensure};
use bytes::Bytes;
use rollcall_cluster_tests::{
    Cli, CliOutput, Cluster, ClusterPlan, DeviceBuilder, HEAL_TIMEOUT, Node, Process, SPREAD_TIMEOUT, call,
    cluster::secured_cluster::noted, retry_if_stalled, wait_until,
};
use rollcall_proto::api::{InvokeRequest, NodeState};

fn local(node: &Node) -> String {
    format!("{}:{}", node.addresses.host, node.addresses.http)
}

async fn prestop(cluster: &Cluster, node: &Node, give_up: &str) -> anyhow::Result<Process> {
    let name = format!("prestop-{}", node.name);
    let arguments = ["prestop", "--timeout", give_up, "--http-addr", &local(node)];
    Cli::new().await?.start(&name, &arguments, cluster.scratch())
}

async fn wait_for_output(process: &Process, expected: &str) -> anyhow::Result<()> {
    wait_until(&format!("the process prints {expected:?}"), SPREAD_TIMEOUT, async || {
        ensure!(process.output().contains(expected), "{:?}", process.output());
        Ok(())
    })
    .await
}

async fn health(node: &Node, which: &str) -> anyhow::Result<CliOutput> {
    Cli::new().await?.run(&["health", which, "--http-addr", &local(node)]).await
}

async fn state_of(seen_by: &Node, node: &Node) -> anyhow::Result<NodeState> {
    let nodes = seen_by.api()?.nodes().await?;
    Ok(nodes.iter().find(|seen| seen.name == node.name).context("node is not a cluster member")?.state())
}

#[tokio::test(flavor = "multi_thread")]
async fn draining_leader_reports_progress_and_stops_cleanly() -> anyhow::Result<()> {
    retry_if_stalled(drain_the_leader).await
}

async fn drain_the_leader() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(3).flag("drain-grace", "20s").start().await?;
    let (leader, other, _) = cluster.leader_and_two_others().await?;
    let device = DeviceBuilder::new("mover", "movers")
        .capacity(2)
        .attach(&[leader.device_url(), other.device_url()])
        .await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let api = other.api()?;
    let long = InvokeRequest { payload: Bytes::from_static(b"2500"), ..call("movers", "sleep") };
    let running = tokio::spawn(async move { api.call(long).await });
    device.runs(1).await?;

    let drained = other.cli(&["drain", &leader.name]).await?;
    ensure!(drained.code == Some(0), "{drained:?}");
    ensure!(drained.stdout.contains("is draining: "), "drain should print its progress: {drained:?}");
    ensure!(
        drained.stdout.contains("has drained and is stopping (0 devices, 0 calls in flight left)"),
        "{drained:?}"
    );
    let status = leader.ended(HEAL_TIMEOUT).await?;
    ensure!(status.success(), "drained node exited with {status}");
    ensure!(leader.output()?.contains("transferred leadership"), "drained leader should transfer leadership");
    running.await?.context("in-flight call should finish during the drain")?;
    let answer = other.api()?.call(call("movers", "echo")).await?;
    ensure!(answer.node == other.name, "device is attached to the wrong node {}", answer.node);

    leader.start()?;
    cluster.settled(HEAL_TIMEOUT).await?;
    // A drain with an unknown result must not be reported as finished.
    let api = leader.api()?;
    let long = InvokeRequest { payload: Bytes::from_static(b"15000"), ..call("movers", "sleep") };
    let running = tokio::spawn(async move { api.call(long).await });
    device.runs(1).await?;
    let drain = ["drain", &other.name, "--now", "--output", "json"];
    let mut following = leader.start_cli("drain-lost", &drain, cluster.scratch()).await?;
    wait_for_output(&following, "\"phase\":\"DRAINING\"").await?;
    other.kill9()?;
    let status = following.wait(HEAL_TIMEOUT).await?;
    let drain_output = following.output();
    ensure!(status.code() == Some(3) && drain_output.contains("was lost"), "{status}: {drain_output}");
    running.abort();
    drop(device);
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_that_risks_quorum_waits_and_can_be_cancelled() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(3).flag("drain-grace", "2s").start().await?;
    let (leader, asked, down) = cluster.leader_and_two_others().await?;
    down.kill9()?;
    wait_until("the killed node is reported as down", HEAL_TIMEOUT, async || {
        ensure!(state_of(&leader, &down).await? == NodeState::Down);
        Ok(())
    })
    .await?;
    let drain = ["drain", asked.name.as_str()];
    let mut waiting = leader.start_cli("drain", &drain, cluster.scratch()).await?;
    wait_for_output(&waiting, &format!("{} is waiting: {} is down", asked.name, down.name)).await?;
    ensure!(
        state_of(&leader, &asked).await? == NodeState::Up,
        "node should stay up while its drain is waiting"
    );
    ensure!(health(&asked, "--ready").await?.code == Some(0));
    // Cancelling the drain returns the node to service.
    waiting.kill();
    asked.logged("drain cancelled by the operator").await?;

    let mut waiting = leader.start_cli("drain-again", &drain, cluster.scratch()).await?;
    wait_for_output(&waiting, "is waiting").await?;
    down.start()?;
    let status = waiting.wait(HEAL_TIMEOUT).await?;
    ensure!(status.success(), "{}", waiting.output());
    ensure!(asked.ended(HEAL_TIMEOUT).await?.success());
    asked.start()?;
    cluster.settled(HEAL_TIMEOUT).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_prestops_release_one_node_at_a_time() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(3).flag("drain-grace", "2s").start().await?;
    let (leader, one, two) = cluster.leader_and_two_others().await?;
    let mut asked = [
        (one.clone(), prestop(&cluster, &one, "2m").await?),
        (two.clone(), prestop(&cluster, &two, "2m").await?),
    ];
    let first = wait_until("one prestop process has exited", SPREAD_TIMEOUT, async || {
        let at = asked.iter_mut().position(|(_, asking)| matches!(asking.ended(), Ok(Some(_))));
        at.context("both prestop processes are still waiting")
    })
    .await?;
    let (gone, mut second) = match asked {
        [first_of_two, second_of_two] if first == 0 => (first_of_two.0, second_of_two),
        [first_of_two, second_of_two] => (second_of_two.0, first_of_two),
    };
    wait_for_output(&second.1, "waiting: ").await?;
    ensure!(
        state_of(&leader, &gone).await? == NodeState::Draining,
        "leader should report the released node as draining"
    );
    ensure!(
        health(&gone, "--ready").await?.code == Some(1) && health(&gone, "--live").await?.code == Some(0)
    );
    ensure!(gone.stop().await?.success());
    ensure!(
        second.1.ended()?.is_none(),
        "second prestop exited while the first node was down: {}",
        second.1.output()
    );
    ensure!(
        health(&gone, "--live").await?.code == Some(3),
        "health check of the stopped node should exit with code 3"
    );

    gone.start()?;
    let status = second.1.wait(HEAL_TIMEOUT).await?;
    ensure!(status.success(), "{}", second.1.output());
    ensure!(second.0.stop().await?.success());
    second.0.start()?;
    cluster.settled(HEAL_TIMEOUT).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn prestop_timeout_is_reported_by_cli_and_node() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(3).start().await?;
    let (_, asked, down) = cluster.leader_and_two_others().await?;
    down.kill9()?;
    let mut waiting = prestop(&cluster, &asked, "3s").await?;
    let status = waiting.wait(HEAL_TIMEOUT).await?;
    ensure!(status.code() == Some(1), "{status}");
    ensure!(waiting.output().contains("gave up after 3s: "), "{}", waiting.output());
    asked.logged("`rollcall prestop` gave up waiting").await?;
    noted(&asked, &["administrative action", "of this machine", "prestop", "given up"]).await?;
    down.start()?;
    cluster.settled(HEAL_TIMEOUT).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_down_node() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(3).start().await?;
    let (leader, _, down) = cluster.leader_and_two_others().await?;
    let examined = async || leader.cli(&["doctor", "--output", "json"]).await;
    let well: serde_json::Value = serde_json::from_str(&examined().await?.stdout)?;
    let nodes = well["nodes"].as_array().context("doctor output has no `nodes` array")?;
    ensure!(nodes.len() == 3, "{well}");
    for node in nodes {
        ensure!(node["ready"] == true && node["fsync_s"].as_f64() > Some(0.0), "{node}");
        ensure!(node["clock_ahead_s"].as_f64().is_some_and(|ahead| ahead.abs() < 1.0), "{node}");
        ensure!(
            node["lease_remaining_s"].as_f64() > Some(0.0) && node["open_files"].as_u64() > Some(0),
            "{node}"
        );
        ensure!(node["names"].as_array().is_some_and(|names| !names.is_empty()), "{node}");
    }
    down.kill9()?;
    wait_until("`rollcall doctor` reports the node that is down", HEAL_TIMEOUT, async || {
        let ran = examined().await?;
        ensure!(ran.code == Some(1), "{ran:?}");
        let found: serde_json::Value = serde_json::from_str(&ran.stdout)?;
        let findings = found["findings"].as_array().context("doctor output has no `findings` array")?;
        let about = |name: &str| {
            findings.iter().any(|finding| finding["about"] == name && finding["severity"] == "BAD")
        };
        ensure!(about(&down.name) && about("cluster"), "{found}");
        Ok(())
    })
    .await?;
    let table = leader.cli(&["doctor"]).await?;
    for expected in [
        "cannot be queried",
        "  - cluster: losing one more",
        "start the node, or run `rollcall nodes remove`",
    ] {
        ensure!(table.stdout.contains(expected), "{expected:?} is missing: {table:?}");
    }
    ensure!(!table.stdout.contains("--addr"), "the address was not the user's choice: {table:?}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn log_level_can_be_changed_at_runtime() -> anyhow::Result<()> {
    let scratch = rollcall_cluster_tests::Scratch::new("reload")?;
    let file = scratch.path().join("rollcall.toml");
    std::fs::write(&file, "log_level = \"warn\"\n")?;
    let cluster = ClusterPlan::of(1).flag("config", &file.display().to_string()).start().await?;
    let node: Arc<Node> = cluster.node("n1")?;
    let level = async |arguments: &[&str]| {
        let all = [&["log", "level"], arguments, &["--output", "json"]].concat();
        anyhow::Ok(node.cli(&all).await?.json()?["filter"].clone())
    };
    ensure!(level(&[]).await? == "warn");
    ensure!(level(&["info,rollcall_router=debug", "--node", "n1"]).await? == "info,rollcall_router=debug");
    node.logged("changed the log filter").await?;
    let wrong = node.cli(&["log", "level", "rollcall=loud"]).await?;
    ensure!(wrong.code == Some(1) && wrong.stderr.contains("INVALID_ARGUMENT"), "{wrong:?}");

    std::fs::write(&file, "log_level = \"info\"\ndrain_grace = \"7s\"\n")?;
    let pid = rustix::process::Pid::from_raw(i32::try_from(node.pid()?)?)
        .context("node should have a valid process ID")?;
    rustix::process::kill_process(pid, rustix::process::Signal::HUP)?;
    node.logged("need_restart=\"drain_grace\"").await?;
    ensure!(level(&[]).await? == "info");
    std::fs::write(&file, "log_level = \"info\"\nno_such_setting = 1\n")?;
    rustix::process::kill_process(pid, rustix::process::Signal::HUP)?;
    node.logged("failed to reload the settings").await?;
    cluster.finish().await?;
    scratch.discard()
}
