//! Upgrades a node of a released cluster that `max_feature_level` keeps below the oldest level at
//! which the current version serves.

use anyhow::ensure;
use rollcall_cluster_tests::{ClusterPlan, FORM_TIMEOUT, HEAL_TIMEOUT, wait_until};
use rollcall_registry::model::feature_level::FeatureLevel;

use super::{cli::ReleasedCli, release};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "builds the binaries of a released commit"]
async fn upgraded_node_names_the_pinned_member_and_serves_once_the_pin_is_removed() -> anyhow::Result<()> {
    let old = &release().await?.binaries.rollcall;
    let cluster = ClusterPlan::of(3).secured().prepare().await?;
    let (upgraded, other, pinned) = (cluster.node("n1")?, cluster.node("n2")?, cluster.node("n3")?);
    let level = FeatureLevel::OLDEST.0 - 1;
    upgraded.start_program(old, &[])?;
    other.start_program(old, &[])?;
    pinned.start_program(old, &[&format!("--max-feature-level={level}")])?;
    cluster.settled(FORM_TIMEOUT).await?;

    ensure!(upgraded.stop().await?.success(), "n1 did not stop cleanly");
    upgraded.start()?;
    wait_until("the upgraded node reports the pinned one", FORM_TIMEOUT, async || {
        let (status, body) = upgraded.get("/readyz").await?;
        ensure!(status == 503 && body.contains("restart n3"), "{status}: {body}");
        Ok(())
    })
    .await?;
    upgraded.logged("without max_feature_level").await?;

    // The released nodes can still write while the upgraded one leads.
    let cli = ReleasedCli::new(&cluster).await?.on(&other);
    cli.transfer_leadership(&upgraded).await?;
    cli.run(&["groups", "policy", "fleet", "--default-timeout", "25s"]).await?;
    assert_eq!(other.api()?.cluster().await?.feature_level, level);

    ensure!(pinned.stop_within(2 * HEAL_TIMEOUT).await?.success(), "n3 did not stop cleanly");
    pinned.start_program(old, &[])?;
    cluster.settled(FORM_TIMEOUT).await?;
    let policies = cli.on(&upgraded).run(&["groups", "policies"]).await?;
    ensure!(policies.contains("25s"), "{policies}");
    cluster.finish().await
}
