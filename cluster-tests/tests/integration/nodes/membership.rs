//! Tests membership operations: removing, promoting and demoting nodes, transferring leadership,
//! replacing lost disks and changing a node's address.

use std::{sync::Arc, time::Duration};

use anyhow::{Context, bail, ensure};
use rollcall_cluster_tests::{
    Cluster, ClusterPlan, DeviceBuilder, FORM_TIMEOUT, HEAL_TIMEOUT, Node, SPREAD_TIMEOUT,
    invariants::one_voter_change_at_a_time, metric, retry_if_stalled, wait_until,
};
use rollcall_proto::api::{self, NodeRole};
use tokio::time::Instant;

/// How long to observe a learner that must not be promoted. This is longer than an automatic
/// promotion takes.
const OBSERVATION_PERIOD: Duration = Duration::from_secs(6);

/// Runs a CLI command that must succeed at the first attempt.
async fn succeeds(node: &Node, arguments: &[&str]) -> anyhow::Result<()> {
    let ran = node.cli(arguments).await?;
    ensure!(ran.code == Some(0), "{arguments:?}: {ran:?}");
    Ok(())
}

/// Runs a CLI command that must fail with `reason`.
async fn refused(node: &Node, arguments: &[&str], reason: &str) -> anyhow::Result<()> {
    let ran = node.cli(arguments).await?;
    ensure!(
        ran.code == Some(1) && ran.stderr.contains(reason),
        "{arguments:?} should fail with {reason}: {ran:?}"
    );
    Ok(())
}

/// Returns the node called `name`, as reported by `from`.
async fn seen(from: &Node, name: &str) -> anyhow::Result<api::Node> {
    let nodes = from.api()?.nodes().await?;
    nodes
        .into_iter()
        .find(|node| node.name == name)
        .with_context(|| format!("{} does not list {name}", from.name))
}

async fn votes(from: &Node, name: &str) -> anyhow::Result<()> {
    let node = seen(from, name).await?;
    ensure!(
        matches!(node.role(), NodeRole::Voter | NodeRole::Leader),
        "expected a voter, but {} reports {node:?}",
        from.name
    );
    Ok(())
}

/// Checks in the Raft log of `by` that the voter set has changed, by one voter at a time.
async fn changed_one_at_a_time(cluster: &Cluster, by: &Node) -> anyhow::Result<()> {
    let voters = by.voters(&cluster.scratch().path().join("judged-log")).await?;
    let found = one_voter_change_at_a_time(&voters);
    ensure!(
        found.is_empty() && voters.len() > 1,
        "voter set should change, one voter at a time: found {found:?} in {voters:?}"
    );
    Ok(())
}

async fn becomes_voter(from: &Node, name: &str) -> anyhow::Result<()> {
    wait_until(&format!("{name} is a voter"), HEAL_TIMEOUT, async || votes(from, name).await).await
}

/// Checks that a removed node logs the reason and exits without reporting a failure to its
/// supervisor.
async fn stops_as_removed(node: &Node) -> anyhow::Result<()> {
    let status = node.ended(HEAL_TIMEOUT).await?;
    let log = node.output()?;
    ensure!(status.success() && log.contains("was removed from its cluster"), "{status}:\n{log}");
    Ok(())
}

/// Returns the names of the directories in which the node archived its data after being removed.
fn archives(node: &Node) -> anyhow::Result<Vec<String>> {
    let names = std::fs::read_dir(&node.data_dir)?.map(|entry| entry.map(|entry| entry.file_name()));
    let names = names.collect::<Result<Vec<_>, _>>()?;
    Ok(names
        .iter()
        .map(|name| name.to_string_lossy().into_owned())
        .filter(|name| name.starts_with("removed-"))
        .collect())
}

async fn not_connected(from: &Node, device: &str) -> anyhow::Result<()> {
    wait_until(&format!("{} reports no session for {device}", from.name), SPREAD_TIMEOUT, async || {
        let device = from.api()?.device(device).await?;
        ensure!(device.session.is_none(), "{device:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_follower_stops_and_stays_out_until_admitted() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let (leader, removed, other) = cluster.leader_and_two_others().await?;
    let device = DeviceBuilder::new("left-behind", "members").attach(&[removed.device_url()]).await?;
    let original = seen(&leader, &removed.name).await?;

    // Send the command to a follower, because any node must accept it.
    let ran = other.cli(&["nodes", "remove", &removed.name, "--output", "json"]).await?;
    let answer = ran.json()?;
    ensure!(answer["node_id"] == original.node_id && answer["change"] == "removed", "{answer}");
    stops_as_removed(&removed).await?;
    for node in [&leader, &other] {
        not_connected(node, "left-behind").await?;
        ensure!(seen(node, &removed.name).await.is_err(), "{} still lists {}", node.name, removed.name);
    }
    ensure!(leader.api()?.cluster().await?.voters == 2, "removed node should no longer count as a voter");
    refused(&other, &["nodes", "remove", &removed.name], "UNKNOWN_NODE").await?;

    // Restart it, as a supervisor would.
    removed.start()?;
    removed.logged(&format!("to let it join, run `rollcall nodes admit {}`", removed.name)).await?;
    ensure!(seen(&leader, &removed.name).await.is_err(), "the removed node has joined");
    succeeds(&other, &["nodes", "admit", &removed.name]).await?;
    cluster.settled(FORM_TIMEOUT).await?;
    let back = seen(&leader, &removed.name).await?;
    ensure!(back.node_id > 3, "node ID {} was reused", back.node_id);
    ensure!(
        archives(&removed)?.len() == 1,
        "expected one archive of the old data, got {:?}",
        archives(&removed)?
    );
    becomes_voter(&leader, &removed.name).await?;
    let (holder, _) = device.attached(HEAL_TIMEOUT).await?;
    ensure!(holder == removed.name, "{holder}");
    device.shutdown().await;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_leader_stops_and_another_voter_takes_over() -> anyhow::Result<()> {
    retry_if_stalled(remove_the_leader).await
}

async fn remove_the_leader() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let (leader, one, two) = cluster.leader_and_two_others().await?;
    succeeds(&leader, &["nodes", "remove", &leader.name]).await?;
    stops_as_removed(&leader).await?;
    cluster.settled(HEAL_TIMEOUT).await?;
    let successor = cluster.leader(HEAL_TIMEOUT).await?;
    ensure!([&one.name, &two.name].contains(&&successor.name), "unexpected leader {}", successor.name);
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn removal_that_risks_quorum_is_rejected() -> anyhow::Result<()> {
    retry_if_stalled(remove_nodes_while_one_is_down).await
}

async fn remove_nodes_while_one_is_down() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let (leader, one, two) = cluster.leader_and_two_others().await?;
    one.kill9()?;
    // The dead node's lease is still valid and its last heartbeat is recent. The check must count
    // only the nodes that respond after the request.
    refused(&leader, &["nodes", "demote", &two.name], "QUORUM_AT_RISK").await?;
    refused(&two, &["nodes", "remove", &two.name], "QUORUM_AT_RISK").await?;
    refused(&two, &["nodes", "remove", &leader.name], "QUORUM_AT_RISK").await?;
    // The node that is down may be removed.
    succeeds(&two, &["nodes", "remove", &one.name]).await?;

    // When the node restarts, any remaining member can notify it of its removal.
    one.start()?;
    stops_as_removed(&one).await?;
    succeeds(&two, &["nodes", "admit", &one.name]).await?;
    one.start()?;
    cluster.settled(FORM_TIMEOUT).await?;
    becomes_voter(&leader, &one.name).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn demoted_node_stays_learner_until_promoted() -> anyhow::Result<()> {
    retry_if_stalled(demote_and_promote).await
}

async fn demote_and_promote() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let (leader, demoted, other) = cluster.leader_and_two_others().await?;
    let device = DeviceBuilder::new("kept", "members").attach(&[demoted.device_url()]).await?;
    refused(&other, &["nodes", "promote", "n9"], "UNKNOWN_NODE").await?;
    let ran = demoted.cli(&["nodes", "demote", &demoted.name, "--output", "json"]).await?;
    ensure!(ran.json()?["change"] == "demoted", "{ran:?}");
    let until = Instant::now() + OBSERVATION_PERIOD;
    while Instant::now() < until {
        ensure!(
            seen(&leader, &demoted.name).await?.role() == NodeRole::Learner,
            "demoted node should remain a learner"
        );
        other.api()?.echo("members", "kept").await.context("device on a learner should be callable")?;
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    refused(&other, &["cluster", "transfer-leadership", "--node", &demoted.name], "NOT_A_VOTER").await?;
    succeeds(&other, &["nodes", "promote", &demoted.name]).await?;
    becomes_voter(&other, &demoted.name).await?;
    device.shutdown().await;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn leadership_transfers_to_requested_node() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let (leader, one, two) = cluster.leader_and_two_others().await?;
    let moved = two
        .cli(&["cluster", "transfer-leadership", "--node", &one.name, "--output", "json"])
        .await?
        .json()?;
    ensure!(moved["from"] == leader.name.as_str() && moved["to"] == one.name.as_str(), "{moved}");
    ensure!(
        cluster.leader(SPREAD_TIMEOUT).await?.name == one.name,
        "requested node did not become the leader"
    );
    let again = one.cli(&["cluster", "transfer-leadership", "--output", "json"]).await?.json()?;
    let to = again["to"].as_str().context("transfer output has no `to` field")?;
    ensure!(to != one.name && cluster.leader(SPREAD_TIMEOUT).await?.name == to, "{again}");
    refused(&two, &["cluster", "transfer-leadership", "--node", "n9"], "UNKNOWN_NODE").await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn resumed_node_does_not_trigger_election() -> anyhow::Result<()> {
    retry_if_stalled(pause_and_return).await
}

async fn pause_and_return() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let (leader, paused, _) = cluster.leader_and_two_others().await?;
    let before = leader.api()?.cluster().await?;
    paused.pause()?;
    wait_until("the paused node's lease has expired", HEAL_TIMEOUT, async || {
        let node = seen(&leader, &paused.name).await?;
        ensure!(node.state() == api::NodeState::Down, "{node:?}");
        Ok(())
    })
    .await?;
    paused.resume()?;
    cluster.settled(HEAL_TIMEOUT).await?;
    let after = leader.api()?.cluster().await?;
    ensure!(
        after.term == before.term && after.leader == before.leader,
        "leader or term changed from {before:?} to {after:?}"
    );
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn spare_node_replaces_removed_voter() -> anyhow::Result<()> {
    retry_if_stalled(replace_a_voter_with_a_spare).await
}

async fn replace_a_voter_with_a_spare() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(3).await?;
    // This node joins first, and must stay a learner.
    let guest = cluster.add_node()?;
    guest.start_with(&["--never-votes"])?;
    cluster.settled(FORM_TIMEOUT).await?;
    let spare = cluster.add_node()?;
    spare.start()?;
    cluster.settled(FORM_TIMEOUT).await?;
    let (leader, lost) = leader_and_another_founder(&cluster).await?;
    ensure!(
        seen(&leader, &spare.name).await?.role() == NodeRole::Learner,
        "spare node should join as a learner"
    );
    refused(&spare, &["nodes", "promote", &spare.name], "VOTERS_COMPLETE").await?;
    lost.kill9()?;
    succeeds(&spare, &["nodes", "remove", &lost.name]).await?;
    becomes_voter(&leader, &spare.name).await?;
    ensure!(leader.api()?.cluster().await?.voters == 3, "cluster should have three voters");
    ensure!(
        seen(&leader, &guest.name).await?.role() == NodeRole::Learner,
        "node with --never-votes should remain a learner"
    );
    changed_one_at_a_time(&cluster, &leader).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn wiped_voter_needs_removal_but_wiped_learner_rejoins() -> anyhow::Result<()> {
    retry_if_stalled(lose_disks).await
}

async fn lose_disks() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let learner = cluster.add_node()?;
    learner.start()?;
    cluster.settled(FORM_TIMEOUT).await?;
    let (leader, lost) = leader_and_another_founder(&cluster).await?;
    lost.kill9()?;
    lost.wipe()?;
    lost.start()?;
    let status = lost.ended(HEAL_TIMEOUT).await?;
    let log = lost.output()?;
    let runbook = format!("rollcall nodes remove {}", lost.name);
    ensure!(status.code() == Some(1) && log.contains(&runbook), "{status}:\n{log}");

    learner.kill9()?;
    learner.wipe()?;
    learner.start()?;
    wait_until("the learner has rejoined with a new ID", HEAL_TIMEOUT, async || {
        let back = seen(&leader, &learner.name).await?;
        ensure!(back.node_id > 4 && back.state() == api::NodeState::Up, "{back:?}");
        Ok(())
    })
    .await?;

    succeeds(&leader, &["nodes", "remove", &lost.name]).await?;
    succeeds(&leader, &["nodes", "admit", &lost.name]).await?;
    lost.start()?;
    cluster.settled(FORM_TIMEOUT).await?;
    ensure!(seen(&leader, &lost.name).await?.node_id > 5, "node ID was reused");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn crashed_voter_with_ephemeral_storage_replaces_itself() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(3).flag("leave-on-stop", "always").start().await?;
    let (leader, crashed, _) = cluster.leader_and_two_others().await?;
    crashed.kill9()?;
    crashed.wipe()?;
    crashed.start()?;
    wait_until("the node is a voter again with a new ID", FORM_TIMEOUT, async || {
        let back = seen(&leader, &crashed.name).await?;
        ensure!(back.node_id > 3 && back.role() == api::NodeRole::Voter, "{back:?}");
        Ok(())
    })
    .await?;
    cluster.settled(FORM_TIMEOUT).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn node_without_quorum_reports_no_leader_or_failure_tolerance() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let (leader, one, two) = cluster.leader_and_two_others().await?;
    one.kill9()?;
    two.kill9()?;
    wait_until("the previous leader reports the loss of quorum", HEAL_TIMEOUT, async || {
        let status = leader.cli(&["cluster", "status", "--output", "json"]).await?.json()?;
        ensure!(status["has_quorum"] == false && status["failure_tolerance"] == 0, "{status}");
        for gauge in ["rollcall_raft_has_leader", "rollcall_raft_is_leader", "rollcall_failure_tolerance"] {
            ensure!(metric(&leader, gauge).await? == 0.0, "{gauge} is not 0");
        }
        Ok(())
    })
    .await?;
    let status = leader.cli(&["cluster", "status"]).await?;
    ensure!(status.stdout.contains("none: the quorum is lost"), "{status:?}");
    one.start()?;
    two.start()?;
    cluster.settled(HEAL_TIMEOUT).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn rolled_back_disk_is_rejected() -> anyhow::Result<()> {
    retry_if_stalled(restore_old_disks).await
}

async fn restore_old_disks() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let (leader, rolled_back, other) = cluster.leader_and_two_others().await?;
    let copies = cluster.scratch().directory("copies")?;

    // Copy the disk without restarting the node. The disk records how many times the node has
    // started, and this copy has the current count, so only its shorter log reveals the rollback.
    rolled_back.pause()?;
    rolled_back.copy_disk(&copies.join("within"))?;
    rolled_back.resume()?;
    cluster.settled(HEAL_TIMEOUT).await?;
    acknowledge_more(&cluster, &leader, "within").await?;
    rolled_back.kill9()?;
    let newest = copies.join("newest");
    rolled_back.copy_disk(&newest)?;
    is_refused(&rolled_back, &copies.join("within")).await?;

    // Repeat after a leader change: the check must rely on the log, not on the leader's memory.
    down(&leader, &rolled_back.name).await?;
    succeeds(&other, &["cluster", "transfer-leadership", "--node", &other.name]).await?;
    is_refused(&rolled_back, &copies.join("within")).await?;

    // Restore a copy taken before the last start, so that its start count is too low.
    rolled_back.set_disk_back(&newest)?;
    rolled_back.start()?;
    cluster.settled(HEAL_TIMEOUT).await?;
    rolled_back.kill9()?;
    is_refused(&rolled_back, &newest).await?;

    // Follow the runbook: remove and admit the node, then start it with an empty data directory.
    succeeds(&other, &["nodes", "remove", &rolled_back.name]).await?;
    succeeds(&other, &["nodes", "admit", &rolled_back.name]).await?;
    rolled_back.wipe()?;
    rolled_back.start()?;
    cluster.settled(FORM_TIMEOUT).await?;
    becomes_voter(&other, &rolled_back.name).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn node_is_reachable_after_address_change() -> anyhow::Result<()> {
    retry_if_stalled(change_addresses).await
}

async fn change_addresses() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let (leader, one, two) = cluster.leader_and_two_others().await?;
    for moving in [one.name.clone(), leader.name.clone()] {
        let node = cluster.node(&moving)?;
        node.kill9()?;
        let moved = cluster.move_node(&moving)?;
        moved.start()?;
        cluster.settled(FORM_TIMEOUT).await?;
        for node in cluster.running() {
            let known = seen(&node, &moving).await?;
            ensure!(
                known.peer_addr == moved.peer_addr(),
                "{} has a stale peer address: {known:?}",
                node.name
            );
        }
        let name = format!("at-{moving}");
        let device = DeviceBuilder::new(&name, "moving").attach(&[moved.device_url()]).await?;
        wait_until("the moved node's device is callable through another node", HEAL_TIMEOUT, async || {
            two.api()?.echo("moving", &name).await
        })
        .await?;
        device.shutdown().await;
    }
    // The node can become leader, which shows that Raft also uses the new address.
    succeeds(&two, &["cluster", "transfer-leadership", "--node", &one.name]).await?;
    cluster.finish().await
}

async fn leader_and_another_founder(cluster: &Cluster) -> anyhow::Result<(Arc<Node>, Arc<Node>)> {
    let leader = cluster.leader(HEAL_TIMEOUT).await?;
    for name in ["n1", "n2", "n3"] {
        if name != leader.name {
            return Ok((leader, cluster.node(name)?));
        }
    }
    bail!("no founding member other than the leader")
}

/// Makes every node acknowledge a few more Raft entries.
async fn acknowledge_more(cluster: &Cluster, through: &Node, name: &str) -> anyhow::Result<()> {
    for number in 0..5 {
        let device = DeviceBuilder::new(&format!("{name}-{number}"), "entries")
            .attach(&[through.device_url()])
            .await?;
        device.shutdown().await;
    }
    cluster.caught_up(SPREAD_TIMEOUT).await
}

async fn down(from: &Node, name: &str) -> anyhow::Result<()> {
    wait_until(&format!("{name} is down"), HEAL_TIMEOUT, async || {
        let node = seen(from, name).await?;
        ensure!(node.state() == api::NodeState::Down, "{node:?}");
        Ok(())
    })
    .await
}

/// Rolls the node's disk back to `copy`, and checks that it exits with instructions for the
/// operator.
async fn is_refused(node: &Node, copy: &std::path::Path) -> anyhow::Result<()> {
    node.set_disk_back(copy)?;
    node.start()?;
    let status = node.ended(HEAL_TIMEOUT).await?;
    let log = node.output()?;
    let runbook = format!("rollcall nodes remove {}", node.name);
    ensure!(
        status.code() == Some(1) && log.contains("rolled back") && log.contains(&runbook),
        "{status}:\n{log}"
    );
    Ok(())
}
