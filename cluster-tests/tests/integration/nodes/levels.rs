//! Tests the feature level of a new cluster. `nodes::released` tests clusters with an older version.

use anyhow::{Context, bail, ensure};
use prost::Message;
use rollcall_cluster_tests::{
    ClusterPlan, FORM_TIMEOUT, HEAL_TIMEOUT, SPREAD_TIMEOUT, as_member, metric, propose, wait_until,
};
use rollcall_proto::{
    peer::{JoinRequest, ProposeRequest, join_response},
    storage::{Addresses, Command, RaiseLevel, command::Kind},
};
use rollcall_registry::model::feature_level::FeatureLevel;
use tonic::{Code, Status};

const OLDEST: u32 = FeatureLevel::OLDEST.0;
const NEWEST: u32 = FeatureLevel::NEWEST.0;

#[tokio::test(flavor = "multi_thread")]
async fn feature_level_rises_only_as_far_as_all_members_support() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(2).prepare().await?;
    let (free, pinned) = (cluster.node("n1")?, cluster.node("n2")?);
    free.start()?;
    pinned.start_with(&[&format!("--max-feature-level={OLDEST}")])?;
    cluster.settled(FORM_TIMEOUT).await?;
    let levels: Vec<u32> = free.api()?.nodes().await?.iter().map(|node| node.feature_level).collect();
    assert_eq!(levels, [NEWEST, OLDEST]);
    let leader = cluster.leader(HEAL_TIMEOUT).await?;

    let raise = RaiseLevel { level: OLDEST + 1, members: Vec::new() };
    let encoded = Command { kind: Some(Kind::RaiseLevel(raise)) }.encode_to_vec().into();
    match propose(&cluster, &leader, ProposeRequest { encoded, ..Default::default() }).await {
        Err(error) => {
            let status = error.downcast_ref::<Status>().with_context(|| format!("{error:#}"))?;
            ensure!(status.code() == Code::FailedPrecondition, "{status:?}");
        }
        Ok(written) => bail!("a level that a member does not support was proposed: {written:?}"),
    }

    let older = JoinRequest {
        name: "older".to_owned(),
        storage_id: vec![1; 16].into(),
        addresses: Some(Addresses { peer: "127.0.0.1:1".to_owned(), ..Default::default() }),
        feature_level: OLDEST - 1,
        ..Default::default()
    };
    let joined = as_member(&leader)?.join(older).await?.into_inner().result;
    let cause = format!("the cluster is at feature level {OLDEST}");
    ensure!(
        matches!(&joined, Some(join_response::Result::Refused(reason)) if reason.contains(&cause)),
        "{joined:?}"
    );

    let shown = free.cli(&["cluster", "status", "--output", "json"]).await?.json()?;
    ensure!(shown["feature_level"] == OLDEST, "{shown}");
    wait_until("the metric reports the feature level", SPREAD_TIMEOUT, async || {
        let level = metric(&free, "rollcall_feature_level").await?;
        ensure!(level == f64::from(OLDEST), "the metric reports feature level {level}");
        Ok(())
    })
    .await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn new_cluster_serves_only_at_the_newest_level() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(3).start().await?;
    let mut raises = Vec::new();
    for node in &cluster.nodes {
        assert_eq!(node.api()?.cluster().await?.feature_level, NEWEST);
        let log = node.output()?;
        raises
            .extend(log.lines().filter(|line| line.contains("raised the feature level")).map(str::to_owned));
    }
    // Nodes would serve after a raise to an older level.
    ensure!(raises.len() <= 1, "{raises:?}");
    cluster.finish().await
}
