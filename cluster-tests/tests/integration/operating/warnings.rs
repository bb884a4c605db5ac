//! Tests startup warnings, the logs and metrics of failed calls, and the automatic removal of
//! learners.

use std::{fs, os::unix::fs::PermissionsExt, path::Path};

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{
    ClusterPlan, DeviceBuilder, HEAL_TIMEOUT, Node, Process, binaries, call, wait_until,
};
use rollcall_registry::faults::Failpoint;

#[tokio::test(flavor = "multi_thread")]
async fn startup_warns_about_risky_configuration_and_continues() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(1).secured().prepare().await?;
    let (node, certificates) = (cluster.node("n1")?, cluster.certificates()?);
    fs::set_permissions(certificates.identity("n1").key, fs::Permissions::from_mode(0o644))?;
    let join = format!("{},nowhere.invalid:7402", cluster.founders()?);
    let program = binaries().await?.rollcall.display().to_string();
    let limited = ["-c".to_owned(), "ulimit -n 1024; exec \"$0\" \"$@\"".to_owned(), program];
    let started = [&limited[..], &node.arguments_with(&[("--join", &join)])?].concat();
    let log = node.logs().join("careless.log");
    let mut careless = Process::spawn("careless", Path::new("sh"), &started, &log)?;
    for warning in [
        "the limit on open files is low",
        "failed to resolve an address in `join` name=\"nowhere.invalid",
        "all local users can read this secret",
        "joined the cluster; serving callers and devices",
    ] {
        wait_until(&format!("the node logs: {warning}"), HEAL_TIMEOUT, async || {
            ensure!(careless.output().contains(warning), "{}", careless.log_tail());
            Ok(())
        })
        .await?;
    }
    careless.kill();
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn startup_warns_about_slow_fsync() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(1).with_faults().start().await?;
    let node = cluster.node("n1")?;
    node.switch(&[Failpoint::SyncsSlow]).await?;
    node.stop().await?;
    node.start()?;
    wait_until("the node logs the slow fsync warning", HEAL_TIMEOUT, async || {
        let log = node.output()?;
        ensure!(log.contains("fsync is slow"), "{log}");
        Ok(())
    })
    .await?;
    node.switch(&[]).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_calls_are_logged_with_rate_limit_and_counted_by_group() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(1).flag("access-log-rate", "2").start().await?;
    let node = cluster.node("n1")?;
    let device = DeviceBuilder::new("here", "there").attach(&[node.device_url()]).await?;
    let api = node.api()?;
    for _ in 0..20 {
        ensure!(api.call(call("nowhere", "echo")).await.is_err());
    }
    api.call(call("there", "echo")).await?;
    let page = node.metrics().await?;
    for line in [
        "rollcall_group_calls_total{device_namespace=\"default\",group=\"nowhere\",fault=\"caller\"} 20",
        "rollcall_group_calls_total{device_namespace=\"default\",group=\"there\",fault=\"\"} 1",
    ] {
        ensure!(page.contains(line), "{line} is missing in {page}");
    }
    device.shutdown().await;
    let output = node.stop_for_log().await?;
    let logged: Vec<&str> = output.lines().filter(|line| line.contains("rollcall_access")).collect();
    ensure!(
        (2..20).contains(&logged.len()),
        "unexpected number of access log lines ({}): {output}",
        logged.len()
    );
    ensure!(
        logged[0].contains("group=\"nowhere\"") && logged[0].contains("reason=\"NO_DEVICE\""),
        "{}",
        logged[0]
    );
    ensure!(logged[0].contains("fault=\"caller\""), "{}", logged[0]);
    cluster.finish().await
}

/// Returns the node ID of the member called `name`, as reported by `of`.
async fn node_id(of: &Node, name: &str) -> anyhow::Result<Option<u64>> {
    let nodes = of.api()?.nodes().await?;
    Ok(nodes.into_iter().find(|node| node.name == name).map(|node| node.node_id))
}

#[tokio::test(flavor = "multi_thread")]
async fn absent_learner_is_removed_and_rejoins_with_new_id() -> anyhow::Result<()> {
    let mut cluster = ClusterPlan::of(3).flag("learner-ttl", "12s").start().await?;
    let learner = cluster.add_node()?;
    learner.start()?;
    cluster.settled(HEAL_TIMEOUT).await?;
    let one = cluster.node("n1")?;
    let before = node_id(&one, "n4").await?.context("learner should be a member")?;
    // The restart takes less than the TTL, so the node remains a member.
    ensure!(learner.stop().await?.success());
    learner.start()?;
    cluster.settled(HEAL_TIMEOUT).await?;
    ensure!(node_id(&one, "n4").await? == Some(before), "restart within the TTL changed the node ID");

    learner.kill9()?;
    wait_until("the learner is removed", HEAL_TIMEOUT, async || {
        ensure!(node_id(&one, "n4").await?.is_none());
        Ok(())
    })
    .await?;
    learner.start()?;
    ensure!(learner.ended(HEAL_TIMEOUT).await?.success(), "removed learner should exit cleanly");
    learner.start()?;
    cluster.settled(HEAL_TIMEOUT).await?;
    ensure!(
        node_id(&one, "n4").await?.is_some_and(|id| id > before),
        "learner should rejoin with a new node ID"
    );
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn leave_on_stop_removes_learners_but_not_voters() -> anyhow::Result<()> {
    let mut cluster = ClusterPlan::of(3).flag("leave-on-stop", "learners").start().await?;
    let learner = cluster.add_node()?;
    learner.start()?;
    cluster.settled(HEAL_TIMEOUT).await?;
    let one = cluster.node("n1")?;
    let device = DeviceBuilder::new("kept", "kept").attach(&[learner.device_url(), one.device_url()]).await?;
    let before = node_id(&one, "n4").await?.context("learner should be a member")?;
    ensure!(learner.stop().await?.success(), "{}", learner.output()?);
    wait_until("the learner has left the cluster", HEAL_TIMEOUT, async || {
        ensure!(node_id(&one, "n4").await?.is_none(), "stopped learner is still a member");
        Ok(())
    })
    .await?;
    wait_until("the learner's device has moved to another node", HEAL_TIMEOUT, async || {
        one.api()?.call(call("kept", "echo")).await?;
        Ok(())
    })
    .await?;
    for _ in 0..2 {
        learner.start()?;
        cluster.settled(HEAL_TIMEOUT).await?;
        ensure!(
            node_id(&one, "n4").await?.is_some_and(|id| id > before),
            "learner should rejoin with a new node ID"
        );
        ensure!(learner.stop().await?.success(), "{}", learner.output()?);
    }
    let archived = std::fs::read_dir(&learner.data_dir)?
        .filter_map(Result::ok)
        .any(|entry| entry.file_name().to_string_lossy().starts_with("removed-"));
    ensure!(!archived, "data of a learner that left should not be archived");

    let voter = cluster.node("n2")?;
    let before = node_id(&one, "n2").await?;
    ensure!(voter.stop().await?.success());
    ensure!(node_id(&one, "n2").await? == before, "stopped voter should remain a member");
    voter.start()?;
    cluster.settled(HEAL_TIMEOUT).await?;
    ensure!(node_id(&one, "n2").await? == before, "restart changed the voter's node ID");
    device.shutdown().await;
    cluster.finish().await
}
