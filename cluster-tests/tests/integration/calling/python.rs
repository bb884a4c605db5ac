//! Tests a Python caller that uses plain grpcio with server reflection, as described in
//! `docs/calling/grpc.md`.
//!
//! The test reports NOT RUN without a Python that has grpcio. See [`python_with_grpc`].

use std::{
    path::Path,
    process::{Output, Stdio},
    sync::Arc,
};

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{
    Cluster, DeviceBuilder, HEAL_TIMEOUT, SPREAD_TIMEOUT,
    history::{Execution, Journal},
    invariants::at_most_once,
    not_run, python_with_grpc, wait_until,
};
use tokio::process::{Child, Command};

const CALLER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/python/caller.py");

#[tokio::test(flavor = "multi_thread")]
async fn python_caller_works_with_server_reflection_only() -> anyhow::Result<()> {
    let Some(python) = python_with_grpc().await else {
        not_run("requires Python with grpcio 1.83, grpcio-reflection and grpcio-status");
        return Ok(());
    };
    let (cluster, journal) = (Cluster::start(3).await?, Arc::default());
    let mut devices = Vec::new();
    for (number, node) in cluster.nodes.iter().enumerate() {
        let mut servers = cluster.device_urls();
        servers.rotate_left(number);
        let builder =
            DeviceBuilder::new(&format!("snake-{}", node.name), "snakes").capacity(4).journal(&journal);
        devices.push(builder.attach(&servers).await?);
    }
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    for node in &cluster.nodes {
        let caller = caller(&python, node.api_url().trim_start_matches("http://"), &[])?;
        let printed =
            output_of(caller).await.with_context(|| format!("Python caller failed through {}", node.name))?;
        ensure!(
            printed.contains("broadcast: 3 of 3"),
            "broadcast through {} did not reach all devices: {printed}",
            node.name
        );
    }
    a_lost_node_makes_no_call_run_twice(&python, &cluster, &journal).await?;
    cluster.finish().await
}

/// Kills a node while callers use the recommended retry settings. gRPC reports a broken connection
/// as `UNAVAILABLE` although its calls may be running, so only idempotent calls may be retried.
async fn a_lost_node_makes_no_call_run_twice(
    python: &Path,
    cluster: &Cluster,
    journal: &Journal,
) -> anyhow::Result<()> {
    let addresses = cluster.nodes.iter().map(|node| node.api_url().replace("http://", ""));
    let nodes = format!("ipv4:{}", addresses.collect::<Vec<_>>().join(","));
    let (_, lost, _) = cluster.leader_and_two_others().await?;
    let (once, idempotent) = (caller(python, &nodes, &["once"])?, caller(python, &nodes, &["idempotent"])?);
    wait_for_more_executions(journal).await?;
    lost.kill9()?;
    wait_for_more_executions(journal).await?;
    let (once, idempotent) = (output_of(once).await?, output_of(idempotent).await?);
    ensure!(
        once.contains("UNAVAILABLE, no reason from a node"),
        "killing {} interrupted no call: {once}",
        lost.name
    );
    ensure!(idempotent.contains(", 0 failed"), "{idempotent}");
    let twice = at_most_once(&[], &executions(journal, "once"));
    ensure!(twice.is_empty(), "{twice:?}");
    Ok(())
}

/// Waits until the devices have executed 100 more non-idempotent (`once`) calls and 100 more
/// idempotent calls.
async fn wait_for_more_executions(journal: &Journal) -> anyhow::Result<()> {
    for kind in ["once", "idempotent"] {
        let wanted = executions(journal, kind).len() + 100;
        wait_until(&format!("100 more `{kind}` calls have executed"), HEAL_TIMEOUT, async || {
            let ran = executions(journal, kind).len();
            ensure!(ran >= wanted, "only {ran} of {wanted} calls have executed");
            Ok(())
        })
        .await?;
    }
    Ok(())
}

/// Returns the executions of calls whose request IDs start with `kind`.
fn executions(journal: &Journal, kind: &str) -> Vec<Execution> {
    let all = journal.executions().into_iter();
    all.filter(|execution| execution.request_id.starts_with(kind)).collect()
}

/// Starts the Python caller against one or more nodes.
fn caller(python: &Path, nodes: &str, kind: &[&str]) -> anyhow::Result<Child> {
    let mut caller = Command::new(python);
    caller.args([CALLER, nodes, "snakes"]).args(kind).kill_on_drop(true);
    Ok(caller.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?)
}

/// Closes the standard input of `caller`, waits for it to exit, and returns its output.
async fn output_of(mut caller: Child) -> anyhow::Result<String> {
    drop(caller.stdin.take());
    let ended = tokio::time::timeout(2 * HEAL_TIMEOUT, caller.wait_with_output()).await;
    let Output { status, stdout, stderr } =
        ended.context("timed out waiting for the Python caller to exit")??;
    let (printed, errors) = (String::from_utf8_lossy(&stdout), String::from_utf8_lossy(&stderr));
    ensure!(status.success(), "{printed}\n{errors}");
    Ok(printed.into_owned())
}
