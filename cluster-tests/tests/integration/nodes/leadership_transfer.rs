//! Tests that a leader transfers leadership before it shuts down, so that the cluster does not wait
//! for an election timeout.

use anyhow::ensure;
use rollcall_cluster_tests::{Cluster, FORM_TIMEOUT, HEAL_TIMEOUT, Node, retry_if_stalled};

/// Logged by the node that the leader asks to campaign immediately.
const TAKES_OVER: &str = "taking over leadership";
/// Logged by a voter that votes for the leader's chosen successor.
const LETS_GO: &str = "voted for the successor that the leader chose";

/// Returns how many times `node` has logged `what`.
fn said(node: &Node, what: &str) -> anyhow::Result<usize> {
    Ok(node.output()?.matches(what).count())
}

/// Stops and restarts the leader. Returns `None` if leadership was transferred, or otherwise a
/// description of the check that failed.
async fn stop_the_leader(cluster: &Cluster) -> anyhow::Result<Option<String>> {
    let (leader, one, two) = cluster.leader_and_two_others().await?;
    let before = leader.api()?.cluster().await?;
    let asked = [said(&one, TAKES_OVER)?, said(&two, TAKES_OVER)?];
    let voted = said(&one, LETS_GO)? + said(&two, LETS_GO)? + said(&leader, LETS_GO)?;
    ensure!(leader.stop().await?.success(), "leader did not stop cleanly:\n{}", leader.output()?);
    let successor = cluster.leader(HEAL_TIMEOUT).await?;
    let by_leader = said(&leader, LETS_GO)?;
    let at = usize::from(successor.name == two.name);
    let after = successor.api()?.cluster().await?;
    leader.start()?;
    cluster.settled(FORM_TIMEOUT).await?;
    let voted_now = said(&one, LETS_GO)? + said(&two, LETS_GO)? + by_leader;
    Ok(if after.term != before.term + 1 {
        Some(format!("term changed from {} to {}", before.term, after.term))
    } else if said(&successor, TAKES_OVER)? == asked[at] {
        Some(format!("{} received no leadership transfer request", successor.name))
    } else if voted_now == voted {
        Some("no node logged a vote for the chosen successor".to_owned())
    } else {
        None
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_transfers_leadership_on_shutdown() -> anyhow::Result<()> {
    retry_if_stalled(async || {
        let cluster = Cluster::start(3).await?;
        if let Some(why_not) = stop_the_leader(&cluster).await? {
            anyhow::bail!("leadership was not transferred: {why_not}");
        }
        cluster.finish().await
    })
    .await
}
