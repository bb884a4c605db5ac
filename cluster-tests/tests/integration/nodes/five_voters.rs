//! Tests a partial partition of five voters: a leader that reaches only one other voter must not
//! block the election of a new leader.

use anyhow::ensure;
use rollcall_cluster_tests::{ClusterPlan, HEAL_TIMEOUT, Node, not_run, wait_until};

#[tokio::test]
async fn partially_partitioned_leader_does_not_block_election() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(5).own_network().start().await?;
    let Some(network) = cluster.network() else {
        not_run("requires permission to create an isolated network");
        return cluster.finish().await;
    };
    let leader = cluster.leader(HEAL_TIMEOUT).await?;
    let others: Vec<_> = cluster.running().into_iter().filter(|node| node.name != leader.name).collect();
    let host = |node: &Node| node.addresses.host;
    // The voters in `three` can reach each other. Only `three[0]` still receives the leader's
    // heartbeats, and it must vote for a new leader regardless. The fifth voter is isolated.
    let (three, fifth) = (&others[..3], &others[3]);
    network.part(&[host(&leader)], &[host(&three[1]), host(&three[2]), host(fifth)])?;
    network.part(&[host(fifth)], &[host(&three[0]), host(&three[1]), host(&three[2])])?;
    wait_until("the three connected voters have elected a new leader", HEAL_TIMEOUT, async || {
        for node in three {
            let seen = node.api()?.cluster().await?;
            let is_new = three.iter().any(|one| one.name == seen.leader);
            ensure!(seen.has_quorum && is_new, "{} reports leader {:?}", node.name, seen.leader);
        }
        Ok(())
    })
    .await?;
    network.heal()?;
    cluster.settled(HEAL_TIMEOUT).await?;
    cluster.finish().await
}
