//! Scenario 12: a voter's disk is lost, or its log or its snapshot is not what was written. It is refused under its old id and says
//! what to do; one command, and it is replaced.

use std::time::Instant;

use futures::FutureExt;

use super::{RunReport, Scenario, Validity, bystanders::disturbed};
use crate::{
    Damage, Node,
    cluster::runbook,
    invariants::Violation,
    testbed::{Environment, LoadPlan, TestBed},
};

/// This scenario's entry in the failure matrix.
pub(super) const SCENARIO: Scenario = Scenario {
    number: 12,
    event: "a voter's disk lost or damaged",
    environments: &[Environment::Loopback],
    // Five of them lose the whole disk.
    valid_runs_wanted: 10,
    targets: &[],
    run_once: |testbed| run_once(testbed).boxed_local(),
};

/// Every other one loses all.
const DAMAGES: [Damage; 6] =
    [Damage::Empty, Damage::Log, Damage::Empty, Damage::LogCut, Damage::Empty, Damage::Snapshot];

async fn run_once(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    let lost = testbed.follower().await?;
    let through = testbed.others(&lost);
    let called = testbed.devices_not_on(&lost.name);
    let load = testbed.load(LoadPlan::new(through.clone(), called.clone())).await?;
    let damage = testbed.in_turn(DAMAGES);
    let lost_at = testbed.journal.now();
    damage.strike(&lost, &testbed.devices[0].device_id).await?;
    lost.start()?;
    let refused = refused(&lost, damage.said()).await;
    let since = Instant::now();
    runbook::replace(&lost, &through[0]).await?;
    let replaced = since.elapsed();
    let mut violations = testbed.check(load).await;
    violations.extend(refused);
    violations.extend(disturbed(testbed, &called, &through, lost_at));
    violations.extend(testbed.check_voters(&through[0]).await?);
    Ok(RunReport::new(Validity::Valid, violations).measured("replaced", [replaced]))
}

/// A node whose disk is not the one it voted with must stop by itself, and name the command that replaces it.
pub(super) async fn refused(node: &Node, why: &str) -> Option<Violation> {
    let refuses = runbook::refuses_its_disk(node, why).await;
    refuses.err().map(|error| Violation::of("a_lost_disk_is_refused", format!("{error:#}")))
}
