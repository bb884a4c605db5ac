//! Tests that a leader transfers leadership before it shuts down, so that the cluster does not wait
//! for an election timeout.

use anyhow::ensure;
use rollcall_cluster_tests::{Cluster, FORM_TIMEOUT, HEAL_TIMEOUT, Node, retry_if_stalled};

/// Logged by the node that the leader asks to campaign immediately.
const TAKEOVER_MESSAGE: &str = "taking over leadership";
/// Logged by a voter that votes for the leader's chosen successor.
const VOTE_MESSAGE: &str = "voted for the successor that the leader chose";

/// Returns how many times `node` has logged `what`.
fn log_count(node: &Node, what: &str) -> anyhow::Result<usize> {
    Ok(node.output()?.matches(what).count())
}

/// Stops and restarts the leader. Returns `None` if leadership was transferred, or otherwise a
/// description of the check that failed.
async fn stop_the_leader(cluster: &Cluster) -> anyhow::Result<Option<String>> {
    let (leader, one, two) = cluster.leader_and_two_others().await?;
    let before = leader.api()?.cluster().await?;
    let takeovers_before = [log_count(&one, TAKEOVER_MESSAGE)?, log_count(&two, TAKEOVER_MESSAGE)?];
    let voted =
        log_count(&one, VOTE_MESSAGE)? + log_count(&two, VOTE_MESSAGE)? + log_count(&leader, VOTE_MESSAGE)?;
    ensure!(leader.stop().await?.success(), "leader did not stop cleanly:\n{}", leader.output()?);
    let successor = cluster.leader(HEAL_TIMEOUT).await?;
    let by_leader = log_count(&leader, VOTE_MESSAGE)?;
    let at = usize::from(successor.name == two.name);
    let after = successor.api()?.cluster().await?;
    leader.start()?;
    cluster.settled(FORM_TIMEOUT).await?;
    let voted_now = log_count(&one, VOTE_MESSAGE)? + log_count(&two, VOTE_MESSAGE)? + by_leader;
    Ok(if after.term != before.term + 1 {
        Some(format!("term changed from {} to {}", before.term, after.term))
    } else if log_count(&successor, TAKEOVER_MESSAGE)? == takeovers_before[at] {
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
