//! Tests that nodes of another cluster are rejected, however they make contact.

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{
    Api, Cli, Cluster, ClusterPlan, DeviceBuilder, HEAL_TIMEOUT, SPREAD_TIMEOUT, Scratch,
    invariants::{NodeReport, no_cross_talk},
    wait_until,
};
use tonic::{Code, Status};

/// Queries a node for its cluster ID and for the epoch of `device_id`, if it has one.
async fn node_report(api: &Api, of: &str, device_id: &str, given: Option<u64>) -> anyhow::Result<NodeReport> {
    let names = api.cluster().await?.cluster_id;
    let known = match api.device(device_id).await {
        Ok(device) => device.session.map(|session| session.epoch),
        Err(error) if error.downcast_ref::<Status>().map(Status::code) == Some(Code::NotFound) => None,
        Err(error) => return Err(error),
    };
    let (by, of, device_id) = (api.node.clone(), of.to_owned(), device_id.to_owned());
    Ok(NodeReport { by, of, names, device_id, given, known })
}

#[tokio::test(flavor = "multi_thread")]
async fn member_of_another_cluster_cannot_join() -> anyhow::Result<()> {
    let ours = Cluster::start(3).await?;
    let theirs = ClusterPlan::of(1).beside_another().start().await?;
    let device = DeviceBuilder::new("ours", "ours").attach(&[ours.nodes[0].device_url()]).await?;
    ours.caught_up(SPREAD_TIMEOUT).await?;
    let (ours_id, before) =
        (ours.nodes[0].api()?.cluster().await?.cluster_id, ours.nodes[0].api()?.nodes().await?.len());

    // Configure the foreign node to join our cluster, keeping its own cluster's data directory.
    let stranger = theirs.node("n1")?;
    let theirs_id = stranger.api()?.cluster().await?.cluster_id;
    stranger.kill9()?;
    let arguments = stranger.arguments_with(&[("--join", &ours.founders()?), ("--bootstrap-expect", "0")])?;
    let scratch = Scratch::new("stranger")?;
    let mut process = Cli::new().await?.start("stranger", &arguments, &scratch)?;
    // It must either refuse to start or remain a member of its own cluster.
    wait_until("the foreign node has exited or serves its own cluster", HEAL_TIMEOUT, async || {
        if process.ended()?.is_some() {
            return Ok(());
        }
        let cluster = stranger.api()?.cluster().await?;
        ensure!(!cluster.leader.is_empty(), "{cluster:?}");
        Ok(())
    })
    .await?;
    let (_, epoch) = device.attached(SPREAD_TIMEOUT).await?;
    let mut reports = Vec::new();
    for node in ours.running() {
        reports.push(node_report(&node.api()?, &ours_id, "ours", Some(epoch)).await?);
    }
    if process.ended()?.is_none() {
        reports.push(node_report(&stranger.api()?, &theirs_id, "ours", None).await?);
    }
    ensure!(no_cross_talk(&reports).is_empty(), "{:#?}", no_cross_talk(&reports));
    let after = ours.nodes[0].api()?.nodes().await?;
    ensure!(after.len() == before, "membership changed: {after:?}");
    ours.settled(SPREAD_TIMEOUT).await?;
    ours.nodes[2].api()?.echo("ours", "ours").await?;
    drop(process);
    scratch.discard()?;
    theirs.finish().await?;
    ours.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn foreign_node_at_a_lost_nodes_address_is_rejected() -> anyhow::Result<()> {
    let ours = Cluster::start(3).await?;
    let theirs = ClusterPlan::of(1).beside_another().start().await?;
    // Start a foreign node at the address of one of our nodes, with the same name and node ID.
    let stranger = theirs.node("n1")?;
    let foreign_id = stranger.api()?.cluster().await?.cluster_id;
    let ours_id = ours.nodes[0].api()?.cluster().await?.cluster_id;
    let number = stranger.api()?.nodes().await?[0].node_id;
    let ours_by_number = ours.nodes[0].api()?.nodes().await?;
    let namesake = ours_by_number
        .iter()
        .find(|node| node.node_id == number)
        .context("no member has the foreign node's ID")?;
    let lost = ours.node(&namesake.name)?;
    let other =
        ours.nodes.iter().find(|node| node.name != lost.name).context("cluster should have another node")?;
    let _device = DeviceBuilder::new("ours", "ours").attach(&[other.device_url()]).await?;
    ours.caught_up(SPREAD_TIMEOUT).await?;
    stranger.kill9()?;
    lost.kill9()?;
    let arguments = lost.arguments_with(&[
        ("--data-dir", &stranger.data_dir.display().to_string()),
        ("--join", &stranger.peer_addr()),
        ("--bootstrap-expect", "1"),
        ("--name", &stranger.name),
    ])?;
    let scratch = Scratch::new("stranger")?;
    let mut process = Cli::new().await?.start("stranger", &arguments, &scratch)?;
    let foreign_api = lost.api()?;
    wait_until("the foreign node serves at the member's address or has exited", HEAL_TIMEOUT, async || {
        if process.ended()?.is_some() {
            return Ok(());
        }
        let cluster = foreign_api.cluster().await?;
        ensure!(cluster.cluster_id == foreign_id, "{cluster:?}");
        Ok(())
    })
    .await?;
    // Our cluster continues with two of three nodes, and sends no calls to the foreign node.
    ours.leader(HEAL_TIMEOUT).await?;
    let late = DeviceBuilder::new("late", "ours").attach(&[other.device_url()]).await?;
    for node in ours.running() {
        wait_until("the new device is callable", SPREAD_TIMEOUT, async || {
            node.api()?.echo("ours", "late").await
        })
        .await?;
    }
    let (_, epoch) = late.attached(SPREAD_TIMEOUT).await?;
    let mut reports = Vec::new();
    for node in ours.running() {
        reports.push(node_report(&node.api()?, &ours_id, "late", Some(epoch)).await?);
    }
    if process.ended()?.is_none() {
        reports.push(node_report(&foreign_api, &foreign_id, "late", None).await?);
    }
    ensure!(no_cross_talk(&reports).is_empty(), "{:#?}", no_cross_talk(&reports));
    drop(process);
    lost.start()?;
    ours.settled(HEAL_TIMEOUT).await?;
    late.shutdown().await;
    scratch.discard()?;
    theirs.finish().await?;
    ours.finish().await
}
