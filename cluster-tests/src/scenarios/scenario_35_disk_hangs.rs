//! Scenario 35: a node's disk hangs for good. It must give up leadership and send its devices away.

use futures::FutureExt;
use rollcall_registry::faults::Failpoint;

use super::{
    RunReport, Scenario, Validity,
    partial_failure::{CALLABLE_AGAIN, TARGETS, callable_again, misdiagnosed, stays_ready},
};
use crate::{
    HEAL_TIMEOUT,
    invariants::Violation,
    testbed::{Environment, LoadPlan, TestBed},
};

pub(super) const SCENARIO: Scenario = Scenario {
    number: 35,
    event: "a hung disk on a node with devices",
    environments: &[Environment::Defaults],
    valid_runs_wanted: 20,
    targets: TARGETS,
    run_once: |testbed| run_once(testbed).boxed_local(),
};

async fn run_once(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    let is_leader = testbed.in_turn([true, false]);
    let failed =
        if is_leader { testbed.cluster.leader(HEAL_TIMEOUT).await? } else { testbed.follower().await? };
    let others = testbed.others(&failed);
    let moving = testbed.devices_on(&failed.name);
    let load = testbed.load(LoadPlan::new(others.clone(), testbed.device_ids())).await?;

    failed.switch(&[Failpoint::SyncsStuck]).await?;
    let took = callable_again(testbed, &failed, testbed.journal.now()).await?;
    let mut violations = Vec::from_iter(stays_ready(&failed, "the disk is stalled").await);
    violations.extend(misdiagnosed(&others[0], &format!("{}: the disk is stalled", failed.name)).await?);
    if others[0].api()?.cluster().await?.leader == failed.name {
        violations.push(Violation::of("failed_leader_steps_down", format!("{} is the leader", failed.name)));
    }
    failed.switch(&[]).await?;

    violations.extend(testbed.check(load).await);
    let validity = Validity::when(!moving.is_empty(), || format!("{} held no device", failed.name));
    Ok(RunReport::new(validity, violations).measured(CALLABLE_AGAIN, [took]))
}
