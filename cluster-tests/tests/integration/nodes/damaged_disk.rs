//! Tests that a voter with a damaged disk refuses to start and prints a recovery command, and that
//! this command replaces it.

use anyhow::ensure;
use rollcall_cluster_tests::{
    Cluster, Damage, DeviceBuilder, HEAL_TIMEOUT, SPREAD_TIMEOUT, cluster::runbook,
};

#[tokio::test(flavor = "multi_thread")]
async fn voter_with_damaged_disk_refuses_to_start_and_is_replaced() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    DeviceBuilder::new("written-once", "disks").attach(&cluster.device_urls()).await?.shutdown().await;
    for damage in [Damage::Log, Damage::LogCut, Damage::Snapshot] {
        cluster.caught_up(SPREAD_TIMEOUT).await?;
        let (leader, damaged, _) = cluster.leader_and_two_others().await?;
        damage.strike(&damaged, "written-once").await?;
        damaged.start()?;
        runbook::refuses_its_disk(&damaged, damage.error_fragment()).await?;
        runbook::replace(&damaged, &leader).await?;
        cluster.settled(HEAL_TIMEOUT).await?;
        let record = damaged.api()?.device("written-once").await?;
        ensure!(record.groups == ["disks"], "{record:?}");
    }
    cluster.finish().await
}
