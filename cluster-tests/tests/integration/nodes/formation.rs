//! Tests that nodes with empty data directories form a single cluster.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{
    Cluster, ClusterPlan, DeviceBuilder, FORM_TIMEOUT, HEAL_TIMEOUT, SPREAD_TIMEOUT, wait_until,
};
use rollcall_proto::api::NodeRole;

#[tokio::test(flavor = "multi_thread")]
async fn cluster_forms_in_any_start_order() -> anyhow::Result<()> {
    for order in [["n1", "n2", "n3"], ["n3", "n1", "n2"], ["n2", "n3", "n1"]] {
        let cluster = ClusterPlan::of(3).prepare().await?;
        for name in order {
            let node = cluster.node(name)?;
            node.start()?;
            // Start the next node only after this one is listening and searching for its peers.
            wait_until(&format!("{name} is listening"), SPREAD_TIMEOUT, async || node.get("/livez").await)
                .await?;
        }
        cluster
            .settled(FORM_TIMEOUT)
            .await
            .with_context(|| format!("cluster failed to form with start order {order:?}"))?;
        all_are_voters_of_one_cluster(&cluster).await?;
        cluster.finish().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn one_of_three_founders_does_not_form_cluster_alone() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(3).prepare().await?;
    let first = cluster.node("n1")?;
    first.start()?;
    wait_until("n1 is listening", SPREAD_TIMEOUT, async || first.get("/livez").await).await?;
    for _ in 0..10 {
        let (status, _) = first.get("/readyz").await?;
        ensure!(status != 200, "n1 should not be ready without its peers");
        let alone = first.api()?.cluster().await;
        let founded = alone.as_ref().is_ok_and(|cluster| !cluster.cluster_id.is_empty());
        ensure!(!founded, "n1 formed a cluster without its peers: {alone:?}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    for name in ["n2", "n3"] {
        cluster.node(name)?.start()?;
    }
    cluster.settled(FORM_TIMEOUT).await?;
    all_are_voters_of_one_cluster(&cluster).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn fourth_node_joins_running_cluster() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let device = DeviceBuilder::new("early", "joining").attach(&[cluster.node("n1")?.device_url()]).await?;
    let fourth = cluster.add_node()?;
    fourth.start()?;
    cluster.settled(FORM_TIMEOUT).await?;

    let answer = wait_until("a device on n1 is callable through n4", HEAL_TIMEOUT, async || {
        fourth.api()?.echo("joining", "early").await
    })
    .await?;
    ensure!(answer.node == "n1", "expected holder n1, got {}", answer.node);
    let late = DeviceBuilder::new("late", "joining").attach(&[fourth.device_url()]).await?;
    for node in cluster.running() {
        let answer = wait_until("a device on n4 is callable", SPREAD_TIMEOUT, async || {
            node.api()?.echo("joining", "late").await
        })
        .await?;
        ensure!(answer.node == "n4", "call through {} expected holder n4, got {}", node.name, answer.node);
    }
    device.shutdown().await;
    late.shutdown().await;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn single_node_cluster_stays_ready_and_accepts_devices() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(1).start().await?;
    let only = cluster.node("n1")?;
    // Run for longer than the lease, which no other node can renew.
    for round in 0..6 {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let (status, body) = only.get("/readyz").await?;
        ensure!(status == 200, "node is not ready after {round} s: {status} {body}");
    }
    let device = DeviceBuilder::new("only", "only").attach(&[only.device_url()]).await?;
    only.api()?.echo("only", "only").await?;
    device.shutdown().await;
    cluster.finish().await
}

async fn all_are_voters_of_one_cluster(cluster: &Cluster) -> anyhow::Result<()> {
    let (mut clusters, mut ids) = (BTreeSet::new(), BTreeSet::new());
    for node in cluster.running() {
        let api = node.api()?;
        clusters.insert(api.cluster().await?.cluster_id);
        for seen in api.nodes().await? {
            ensure!(
                matches!(seen.role(), NodeRole::Leader | NodeRole::Voter),
                "node is not a voter: {seen:?}"
            );
            ids.insert((seen.name, seen.node_id));
        }
    }
    ensure!(clusters.len() == 1 && !clusters.contains(""), "expected a single cluster ID, got {clusters:?}");
    ensure!(ids.len() == cluster.running().len(), "nodes disagree on member names and IDs: {ids:?}");
    Ok(())
}
