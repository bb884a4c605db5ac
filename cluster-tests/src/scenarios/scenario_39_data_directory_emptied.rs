//! Scenario 39: the data directory of a running voter is emptied. The node must stop taking part in
//! Raft and send its devices away, and the usual replacement of a disk must repair the cluster.

use std::fs;

use futures::FutureExt;

use super::{
    RunReport, Scenario, Validity,
    partial_failure::{CALLABLE_AGAIN, TARGETS, callable_again, misdiagnosed, stays_ready},
};
use crate::{
    HEAL_TIMEOUT,
    cluster::runbook,
    invariants::Violation,
    testbed::{Environment, LoadPlan, TestBed},
};

pub(super) const SCENARIO: Scenario = Scenario {
    number: 39,
    event: "the data directory of a running voter emptied",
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

    for entry in fs::read_dir(&failed.data_dir)? {
        let path = entry?.path();
        if path.is_dir() { fs::remove_dir_all(path)? } else { fs::remove_file(path)? }
    }
    let took = callable_again(testbed, &failed, testbed.journal.now()).await?;
    let last_entry = failed.api()?.cluster().await?.last_log_index;
    let mut violations = Vec::from_iter(stays_ready(&failed, "the data directory was deleted").await);
    violations
        .extend(misdiagnosed(&others[0], &format!("{}: the data directory was deleted", failed.name)).await?);
    let now = failed.api()?.cluster().await?.last_log_index;
    if now != last_entry {
        violations.push(Violation::of("lost_log_takes_no_entries", format!("from {last_entry} to {now}")));
    }
    failed.kill9()?;
    runbook::replace(&failed, &others[0]).await?;

    violations.extend(testbed.check(load).await);
    let validity = Validity::when(!moving.is_empty(), || format!("{} held no device", failed.name));
    Ok(RunReport::new(validity, violations).measured(CALLABLE_AGAIN, [took]))
}
