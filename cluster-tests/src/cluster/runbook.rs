//! Membership changes as the operators' guide describes them.

use std::fmt;

use anyhow::{anyhow, ensure};
use rollcall_proto::api::NodeRole;

use crate::{HEAL_TIMEOUT, Node, wait_until};

/// The reasons for which a leader refuses a change while it or another voter is stalled.
const TRANSIENT_REASONS: [&str; 4] =
    ["CHANGE_IN_PROGRESS", "NOT_CAUGHT_UP", "NOT_REACHABLE", "QUORUM_AT_RISK"];

/// Marks an error of [`run_cli`] that a stall of the machine could explain.
#[derive(Debug)]
pub struct TransientRefusal;

impl fmt::Display for TransientRefusal {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("the leader refused the change")
    }
}

/// Runs a CLI command through the node `at`, and fails unless the command succeeds. As an operator
/// would, it repeats the command only while its outcome is unknown.
pub async fn run_cli(at: &Node, arguments: &[&str]) -> anyhow::Result<()> {
    let ran = wait_until(&format!("the outcome of {arguments:?} is known"), HEAL_TIMEOUT, async || {
        let ran = at.cli(arguments).await?;
        ensure!(!ran.stderr.contains("OUTCOME_UNKNOWN"), "{ran:?}");
        Ok(ran)
    })
    .await?;
    if ran.code == Some(0) {
        return Ok(());
    }
    let error = anyhow!("{arguments:?}: {ran:?}");
    let is_transient = TRANSIENT_REASONS.iter().any(|reason| ran.stderr.contains(reason));
    Err(if is_transient { error.context(TransientRefusal) } else { error })
}

/// Waits until `seen_by` reports `node` as a voter.
pub async fn votes(node: &Node, seen_by: &Node) -> anyhow::Result<()> {
    wait_until(&format!("{} is a voter", node.name), HEAL_TIMEOUT, async || {
        let nodes = seen_by.api()?.nodes().await?;
        let has_vote = |role| matches!(role, NodeRole::Voter | NodeRole::Leader);
        ensure!(nodes.iter().any(|seen| seen.name == node.name && has_vote(seen.role())), "{nodes:?}");
        Ok(())
    })
    .await
}

/// Waits for a voter to exit because its data was lost, rolled back or damaged. Its log must
/// contain `why` and the CLI command for replacing the node.
pub async fn refuses_its_disk(node: &Node, why: &str) -> anyhow::Result<()> {
    let status = node.ended(HEAL_TIMEOUT).await?;
    let log = node.output()?;
    let command = format!("rollcall nodes remove {}", node.name);
    ensure!(status.code() == Some(1) && log.contains(&command) && log.contains(why), "{status}:\n{log}");
    Ok(())
}

/// Removes a stopped node from the cluster, admits, wipes and restarts it, and waits until it is a
/// voter under a new id.
pub async fn replace(node: &Node, by: &Node) -> anyhow::Result<()> {
    run_cli(by, &["nodes", "remove", &node.name]).await?;
    run_cli(by, &["nodes", "admit", &node.name]).await?;
    node.wipe()?;
    node.start()?;
    votes(node, by).await
}
