//! Scenario 25: a backup is restored into a new cluster while the original is running. The new
//! cluster must have a different id and higher epochs, and neither cluster may affect the other.

use std::time::Instant;

use anyhow::ensure;
use futures::FutureExt;

use super::{RunReport, Scenario, Validity};
use crate::{
    Cli, Cluster, ClusterPlan, DeviceBuilder, FORM_TIMEOUT, HEAL_TIMEOUT, Node, SPREAD_TIMEOUT,
    invariants::{NodeReport, Violation, no_cross_talk},
    testbed::{Environment, LoadPlan, TestBed},
};

pub(super) const SCENARIO: Scenario = Scenario {
    number: 25,
    event: "restore into a new cluster while the old one lives",
    environments: &[Environment::Loopback],
    valid_runs_wanted: 20,
    targets: &[],
    run_once: |testbed| run_once(testbed).boxed_local(),
};

async fn run_once(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    let old_member = testbed.follower().await?;
    let others = testbed.others(&old_member);
    let all = testbed.devices_not_on(&old_member.name);
    let load = testbed.load(LoadPlan::new(others.clone(), all)).await?;
    let run = format!("{:?}", testbed.journal.now());
    let directory = testbed.cluster.scratch().directory(&format!("restored-{run}"))?;
    let since = Instant::now();
    let new = restored(&others[0], &directory).await?;
    let restored_after = since.elapsed();
    let founder = new.node("n1")?;

    let mut violations = Vec::new();
    let (old_id, new_id) =
        (others[0].api()?.cluster().await?.cluster_id, founder.api()?.cluster().await?.cluster_id);
    if old_id == new_id {
        violations.push(Violation::of("another_cluster_id", old_id.clone()));
    }
    // A node of the original cluster tries to join the new one with its existing data.
    old_member.kill9()?;
    violations.extend(check_join_refused(&old_member, &founder).await?);
    old_member.start()?;
    testbed.cluster.settled(HEAL_TIMEOUT).await?;
    // Attach a device with the same id to each cluster.
    let name = format!("both-{run}");
    let here = DeviceBuilder::new(&name, "both").attach(&[others[0].device_url()]).await?;
    let there = DeviceBuilder::new(&name, "both").attach(&[founder.device_url()]).await?;
    let ((_, old_epoch), (_, new_epoch)) =
        (here.attached(SPREAD_TIMEOUT).await?, there.attached(SPREAD_TIMEOUT).await?);
    if new_epoch <= old_epoch {
        let what = format!("the new cluster assigned epoch {new_epoch}, the original cluster {old_epoch}");
        violations.push(Violation::of("epochs_rise_over_a_restore", what));
    }
    testbed.cluster.caught_up(SPREAD_TIMEOUT).await?;
    let mut reports = Vec::new();
    let (ours, theirs) = ((&old_id, old_epoch), (&new_id, new_epoch));
    for (node, (of, epoch)) in [(&others[0], ours), (&others[1], ours), (&founder, theirs)] {
        let (names, answer) =
            (node.api()?.cluster().await?.cluster_id, node.api()?.echo("both", &name).await?);
        reports.push(NodeReport {
            by: node.name.clone(),
            of: of.clone(),
            names,
            device_id: name.clone(),
            given: Some(epoch),
            known: Some(answer.epoch),
        });
    }
    violations.extend(no_cross_talk(&reports));
    tokio::join!(here.shutdown(), there.shutdown());
    new.finish().await?;
    violations.extend(testbed.check(load).await);
    Ok(RunReport::new(Validity::Valid, violations).measured("saved and restored", [restored_after]))
}

/// Takes a backup through `from` and restores it into a new single-node cluster.
async fn restored(from: &Node, directory: &std::path::Path) -> anyhow::Result<Cluster> {
    let cli = Cli::new().await?;
    let file = directory.join("registry.backup").display().to_string();
    let saved = from.cli(&["snapshot", "save", &file]).await?;
    ensure!(saved.code == Some(0), "{saved:?}");
    let new = ClusterPlan::of(1).beside_another().prepare().await?;
    let founder = new.node("n1")?;
    let data_dir = founder.data_dir.display().to_string();
    let made = cli.run(&["snapshot", "restore", &file, "--data-dir", &data_dir, "--name", "n1"]).await?;
    ensure!(made.code == Some(0), "{made:?}");
    founder.start()?;
    new.settled(FORM_TIMEOUT).await?;
    Ok(new)
}

/// Starts the stopped node `old_member` with `--join` pointing at `by`. Returns a violation unless
/// it is refused and the membership is unchanged.
async fn check_join_refused(old_member: &Node, by: &Node) -> anyhow::Result<Option<Violation>> {
    let arguments = old_member.arguments_with(&[("--join", &by.peer_addr()), ("--bootstrap-expect", "0")])?;
    let ran = Cli::new().await?.run(&arguments).await?;
    let nodes = by.api()?.nodes().await?;
    let refused = ran.code == Some(1) && nodes.len() == 1;
    Ok((!refused)
        .then(|| Violation::of("the_old_is_refused", format!("{ran:?}; the new cluster lists {nodes:?}"))))
}
