//! Tests that a node with a full disk logs the error and exits, while the others continue without
//! losing acknowledged writes.

use anyhow::ensure;
use rollcall_cluster_tests::{
    ClusterPlan, DeviceBuilder, HEAL_TIMEOUT, SPREAD_TIMEOUT, Scratch, SmallDisk, not_run, wait_until,
};

#[tokio::test(flavor = "multi_thread")]
async fn full_disk_stops_only_its_node_without_data_loss() -> anyhow::Result<()> {
    let scratch = Scratch::new("disk")?;
    let Some(disk) = SmallDisk::mount(&scratch.path().join("small"), 64)? else {
        not_run("requires permission to mount a small file system");
        return scratch.discard();
    };
    let directory = scratch.path().join("small").join("n3");
    let cluster = ClusterPlan::of(3).data_dir("n3", &directory).start().await?;
    let (full, healthy) = (cluster.node("n3")?, cluster.node("n1")?);
    let servers = [healthy.device_url(), cluster.node("n2")?.device_url()];
    let first = DeviceBuilder::new("before", "disk").attach(&servers).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;

    disk.fill()?;
    // Each attach appends a Raft entry, so the node soon runs out of space.
    let mut acknowledged = vec![first];
    let status = wait_until("n3 stops", HEAL_TIMEOUT, async || {
        let device_id = format!("after-{}", acknowledged.len());
        acknowledged.push(DeviceBuilder::new(&device_id, "disk").attach(&servers).await?);
        full.ended(std::time::Duration::from_millis(100)).await
    })
    .await?;
    ensure!(!status.success(), "node should exit with a failure, got {status}");
    let log = full.output()?;
    ensure!(log.contains("No space left"), "log should report the full disk:\n{log}");

    let late = DeviceBuilder::new("with-two", "disk").attach(&servers).await?;
    acknowledged.push(late);
    disk.remove_ballast()?;
    full.start()?;
    cluster.settled(HEAL_TIMEOUT).await?;
    cluster.caught_up(HEAL_TIMEOUT).await?;
    for device in &acknowledged {
        let seen = full.api()?.device(&device.device_id).await?;
        ensure!(seen.session.is_some(), "session of {} was lost: {seen:?}", device.device_id);
        full.api()?.echo("disk", &device.device_id).await?;
    }
    drop(acknowledged);
    cluster.finish().await?;
    drop(disk);
    scratch.discard()
}
