//! Measures the resource usage of idle nodes, which have no calls, devices or pending work.

use std::{sync::Arc, time::Duration};

use anyhow::{Context, ensure};
use rollcall_proto::api::{SaveSnapshotRequest, TransferLeadershipRequest};
use tokio::time::{Instant, sleep};

use super::{NodeUsage, TIMEOUT};
use crate::{Cluster, Node, wait_until};

/// How long nodes may take to release the sessions, records and calls of departed devices and
/// callers.
const PENDING_TIMEOUT: Duration = Duration::from_secs(60);
/// The sampling interval. Nodes refresh their gauges every five seconds.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// Waits until nothing is pending, and returns each node's minimum usage during `quiet`.
pub(super) async fn idle_usage(
    cluster: &Cluster,
    leader: &Arc<Node>,
    quiet: Duration,
) -> anyhow::Result<Vec<NodeUsage>> {
    cluster.settled(TIMEOUT).await?;
    // The leader has more connections, so it must be the same node in both measurements.
    transfer_leadership_to(cluster, leader).await?;
    // Ignore a timeout, because the report lists any work that is still pending.
    let _ = wait_until("no node has pending work", PENDING_TIMEOUT, async || {
        let usage = measure(cluster).await?;
        ensure!(usage.iter().all(|usage| usage.pending.is_empty()), "{usage:?}");
        Ok(())
    })
    .await;
    // The log and its caches grow between snapshots, by more than half of the heap's tolerance.
    for node in &cluster.nodes {
        write_snapshot(node).await.with_context(|| format!("{} failed to write a snapshot", node.name))?;
    }
    let mut least =
        wait_until("every node's usage is sampled", TIMEOUT, async || measure(cluster).await).await?;
    let until = Instant::now() + quiet;
    while Instant::now() < until {
        sleep(SAMPLE_INTERVAL).await;
        // Skip the sample if a node is too busy to respond.
        let Ok(later) = measure(cluster).await else { continue };
        least.iter_mut().zip(later).for_each(|(least, later)| least.least(later));
    }
    Ok(least)
}

/// Makes `node` write a snapshot, after which it purges its log.
async fn write_snapshot(node: &Node) -> anyhow::Result<()> {
    let request = SaveSnapshotRequest { stale: true };
    let mut parts = node.api()?.cluster.save_snapshot(request).await?.into_inner();
    while parts.message().await?.is_some() {}
    Ok(())
}

async fn measure(cluster: &Cluster) -> anyhow::Result<Vec<NodeUsage>> {
    let mut usage = Vec::new();
    for node in &cluster.nodes {
        usage.push(NodeUsage::measure(node).await?);
    }
    Ok(usage)
}

/// Transfers leadership to `leader`, and waits until all nodes follow it.
pub(super) async fn transfer_leadership_to(cluster: &Cluster, leader: &Arc<Node>) -> anyhow::Result<()> {
    wait_until(&format!("{} is the leader", leader.name), TIMEOUT, async || {
        let current_leader = cluster.leader(TIMEOUT).await?;
        if current_leader.name != leader.name {
            let request = TransferLeadershipRequest { to: leader.name.clone() };
            current_leader.api()?.cluster.transfer_leadership(request).await?;
        }
        ensure!(
            cluster.leader(TIMEOUT).await?.name == leader.name,
            "leadership has not moved from {}",
            current_leader.name
        );
        Ok(())
    })
    .await
}
