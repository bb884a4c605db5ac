//! Transfers leadership between released and current nodes under load, so that each version stands
//! for election, and votes for the other.

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{ClusterPlan, FORM_TIMEOUT, HEAL_TIMEOUT, binaries};

use super::{
    cli::ReleasedCli,
    fleet::{Fleet, check_executions},
    journal::OK,
    release,
    writes::Writes,
};

/// How often leadership passes through each ordered pair of nodes.
const ROUNDS: usize = 3;
/// The indexes of successive leaders, starting from the first node. Each ordered pair occurs once.
const LEADERS: [usize; 6] = [1, 2, 0, 2, 1, 0];

/// Founds a cluster in which the nodes named in `current` run the current version.
async fn transfer_under_load(current: &[&str]) -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(3).secured().prepare().await?;
    for node in &cluster.nodes {
        let is_current = current.contains(&node.name.as_str());
        let version = if is_current { binaries().await? } else { &release().await?.binaries };
        node.start_program(&version.rollcall, &[])?;
    }
    cluster.settled(FORM_TIMEOUT).await?;
    let cli = ReleasedCli::new(&cluster).await?;
    cli.transfer_leadership(&cluster.nodes[0]).await?;
    let mut fleet = Fleet::start(&cluster, &cli).await?;
    let writes = Writes::start(&cluster, &fleet.devices);
    let mut calls = fleet.results().await?;

    let mut previous = &cluster.nodes[0];
    for _ in 0..ROUNDS {
        for target in LEADERS.map(|index| &cluster.nodes[index]) {
            let transfer = format!("the transfer from {} to {}", previous.name, target.name);
            cli.transfer_leadership(target).await.with_context(|| format!("{transfer} failed"))?;
            writes.progress().await.with_context(|| format!("writes stalled after {transfer}"))?;
            let leader = cluster.leader(HEAL_TIMEOUT).await?;
            ensure!(leader.name == target.name, "{} leads after {transfer}", leader.name);
            previous = target;
        }
        calls.extend(fleet.results().await?);
        writes.check(&cluster).await?;
    }

    let failed: Vec<_> = calls.iter().filter(|call| call.result != OK).collect();
    ensure!(failed.is_empty(), "calls failed: {failed:#?}");
    let executions = check_executions(&cluster)?;
    ensure!(executions >= calls.len(), "{} replies, but only {executions} executions", calls.len());
    drop((fleet, writes));
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "builds the binaries of a released commit"]
async fn leadership_moves_between_versions_with_a_released_majority() -> anyhow::Result<()> {
    Box::pin(transfer_under_load(&["n1"])).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "builds the binaries of a released commit"]
async fn leadership_moves_between_versions_with_a_current_majority() -> anyhow::Result<()> {
    Box::pin(transfer_under_load(&["n2", "n3"])).await
}
