//! Tests that a node that joins after log compaction catches up from a snapshot, while devices
//! attach and detach.

use anyhow::ensure;
use futures::{StreamExt, TryStreamExt, stream};
use rollcall_cluster_tests::{
    ClusterPlan, DeviceBuilder, HEAL_TIMEOUT, Node, SPREAD_TIMEOUT, cluster::runbook::run_cli, metric,
    wait_until,
};
use rollcall_proto::api::CreateDeviceRequest;
use rollcall_registry::limits::SNAPSHOT_KEEP_ENTRIES;

/// Enough entries to trigger a snapshot and log compaction.
const ENTRIES: u64 = SNAPSHOT_KEEP_ENTRIES + 1_000;
const CONCURRENCY: usize = 128;

/// Creates `ENTRIES` records, each with its own Raft entry.
async fn fill_log(node: &Node) -> anyhow::Result<()> {
    let registry = node.api()?.registry;
    let make = |number: u64| {
        let mut registry = registry.clone();
        async move {
            let request = CreateDeviceRequest { device_id: format!("record-{number}"), ..Default::default() };
            registry.create_device(request).await
        }
    };
    stream::iter(0..ENTRIES).map(make).buffer_unordered(CONCURRENCY).try_for_each(async |_| Ok(())).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn new_node_installs_snapshot_during_device_churn() -> anyhow::Result<()> {
    let mut cluster = ClusterPlan::of(3).start().await?;
    let leader = cluster.leader(HEAL_TIMEOUT).await?;
    fill_log(&leader).await?;
    // Leadership can move under this load, so every node must compact its log.
    cluster.caught_up(HEAL_TIMEOUT).await?;
    for node in cluster.running() {
        let copy = node.logs().join(format!("{}.backup", node.name));
        run_cli(&node, &["snapshot", "save", "--stale", &copy.display().to_string()]).await?;
    }

    let newcomer = cluster.add_node()?;
    newcomer.start()?;
    let churn = async {
        for number in 0_u64.. {
            let device = DeviceBuilder::new(&format!("passing-{number}"), "passing")
                .attach(&[leader.device_url()])
                .await?;
            device.shutdown().await;
        }
        anyhow::Ok(())
    };
    tokio::select! {
        settled = cluster.settled(HEAL_TIMEOUT) => settled?,
        failed = churn => failed?,
    }
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    newcomer.api()?.device("record-0").await?;
    wait_until("the new node has installed a snapshot", SPREAD_TIMEOUT, async || {
        let installed = metric(&newcomer, "rollcall_snapshots_installed_total").await?;
        ensure!(installed >= 1.0, "expected at least one installed snapshot, got {installed}");
        Ok(())
    })
    .await?;
    cluster.finish().await
}
