//! Scenario 12: a voter's disk is wiped, or its log or snapshot is corrupted. The node must refuse
//! to run under its old id and name the one CLI command that replaces it. Other nodes must be
//! unaffected.

use std::time::Instant;

use futures::FutureExt;

use super::{RunReport, Scenario, Validity, bystanders::disturbed};
use crate::{
    Damage, Node,
    cluster::runbook,
    invariants::Violation,
    testbed::{Environment, LoadPlan, TestBed},
};

pub(super) const SCENARIO: Scenario = Scenario {
    number: 12,
    event: "a voter's disk lost or damaged",
    environments: &[Environment::Loopback],
    // Half of these runs wipe the whole disk (see `DAMAGES`).
    valid_runs_wanted: 10,
    targets: &[],
    run_once: |testbed| run_once(testbed).boxed_local(),
};

/// The damage in successive runs. Every second run wipes the disk.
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
    let refused = refused(&lost, damage.error_fragment()).await;
    let since = Instant::now();
    runbook::replace(&lost, &through[0]).await?;
    let replaced = since.elapsed();
    let mut violations = testbed.check(load).await;
    violations.extend(refused);
    violations.extend(disturbed(testbed, &called, &through, lost_at));
    violations.extend(testbed.check_voters(&through[0]).await?);
    Ok(RunReport::new(Validity::Valid, violations).measured("replaced", [replaced]))
}

/// Returns a violation unless the node exits with the reason `why` and the command for replacing
/// it.
pub(super) async fn refused(node: &Node, why: &str) -> Option<Violation> {
    let refuses = runbook::refuses_its_disk(node, why).await;
    refuses.err().map(|error| Violation::of("a_lost_disk_is_refused", format!("{error:#}")))
}
