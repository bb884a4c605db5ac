//! Tests startup warnings, the logs and metrics of failed calls, and the automatic removal of
//! learners.

use std::{fs, os::unix::fs::PermissionsExt, path::Path};

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{
    ClusterPlan, DeviceBuilder, HEAL_TIMEOUT, Node, Process, binaries, call, wait_until,
};
use rollcall_registry::faults::Failpoint;

#[tokio::test(flavor = "multi_thread")]
async fn a_start_warns_of_what_will_hurt_and_goes_on() -> anyhow::Result<()> {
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
        wait_until(&format!("it says: {warning}"), HEAL_TIMEOUT, async || {
            ensure!(careless.output().contains(warning), "{}", careless.log_tail());
            Ok(())
        })
        .await?;
    }
    careless.kill();
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_warns_of_a_disk_whose_flushes_take_long() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(1).with_faults().start().await?;
    let node = cluster.node("n1")?;
    node.switch(&[Failpoint::SyncsSlow]).await?;
    node.stop().await?;
    node.start()?;
    wait_until("it says so", HEAL_TIMEOUT, async || {
        let log = node.output()?;
        ensure!(log.contains("fsync is slow"), "{log}");
        Ok(())
    })
    .await?;
    node.switch(&[]).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_calls_are_logged_at_a_rate_and_counted_by_group() -> anyhow::Result<()> {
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
        "rollcall_group_calls_total{group=\"nowhere\",fault=\"caller\"} 20",
        "rollcall_group_calls_total{group=\"there\",fault=\"\"} 1",
    ] {
        ensure!(page.contains(line), "{line} is missing in {page}");
    }
    device.shutdown().await;
    let output = node.stop_for_log().await?;
    let logged: Vec<&str> = output.lines().filter(|line| line.contains("rollcall_access")).collect();
    ensure!((2..20).contains(&logged.len()), "{} lines: {output}", logged.len());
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
async fn a_learner_that_stays_away_is_removed_and_may_come_back_as_new() -> anyhow::Result<()> {
    let mut cluster = ClusterPlan::of(3).flag("learner-ttl", "12s").start().await?;
    let learner = cluster.add_node()?;
    learner.start()?;
    cluster.settled(HEAL_TIMEOUT).await?;
    let one = cluster.node("n1")?;
    let before = node_id(&one, "n4").await?.context("it is no member")?;
    // The restart takes less than the TTL, so the node remains a member.
    ensure!(learner.stop().await?.success());
    learner.start()?;
    cluster.settled(HEAL_TIMEOUT).await?;
    ensure!(node_id(&one, "n4").await? == Some(before), "a restart made another node of it");

    learner.kill9()?;
    wait_until("it is removed", HEAL_TIMEOUT, async || {
        ensure!(node_id(&one, "n4").await?.is_none());
        Ok(())
    })
    .await?;
    learner.start()?;
    ensure!(learner.ended(HEAL_TIMEOUT).await?.success(), "it learns that it was removed");
    learner.start()?;
    cluster.settled(HEAL_TIMEOUT).await?;
    ensure!(node_id(&one, "n4").await?.is_some_and(|id| id > before), "it has not joined anew");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_learner_that_is_told_to_stop_leaves_and_a_voter_stays() -> anyhow::Result<()> {
    let mut cluster = ClusterPlan::of(3).flag("leave-on-stop", "learners").start().await?;
    let learner = cluster.add_node()?;
    learner.start()?;
    cluster.settled(HEAL_TIMEOUT).await?;
    let one = cluster.node("n1")?;
    let device = DeviceBuilder::new("kept", "kept").attach(&[learner.device_url(), one.device_url()]).await?;
    let before = node_id(&one, "n4").await?.context("it is no member")?;
    ensure!(learner.stop().await?.success(), "{}", learner.output()?);
    wait_until("it is no member any more", HEAL_TIMEOUT, async || {
        ensure!(node_id(&one, "n4").await?.is_none(), "it stopped and is a member still");
        Ok(())
    })
    .await?;
    wait_until("its device is on another node", HEAL_TIMEOUT, async || {
        one.api()?.call(call("kept", "echo")).await?;
        Ok(())
    })
    .await?;
    for _ in 0..2 {
        learner.start()?;
        cluster.settled(HEAL_TIMEOUT).await?;
        ensure!(node_id(&one, "n4").await?.is_some_and(|id| id > before), "it has not joined anew");
        ensure!(learner.stop().await?.success(), "{}", learner.output()?);
    }
    let archived = std::fs::read_dir(&learner.data_dir)?
        .filter_map(Result::ok)
        .any(|entry| entry.file_name().to_string_lossy().starts_with("removed-"));
    ensure!(!archived, "what nobody needs was kept");

    let voter = cluster.node("n2")?;
    let before = node_id(&one, "n2").await?;
    ensure!(voter.stop().await?.success());
    ensure!(node_id(&one, "n2").await? == before, "a voter left");
    voter.start()?;
    cluster.settled(HEAL_TIMEOUT).await?;
    ensure!(node_id(&one, "n2").await? == before, "a voter came back as another node");
    device.shutdown().await;
    cluster.finish().await
}
