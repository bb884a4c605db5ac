//! Scenario 13: a voter is restarted from an old copy of its disk. The rollback must be detected,
//! and no acknowledged change may be lost.

use std::time::Instant;

use anyhow::ensure;
use futures::FutureExt;

use super::{
    RunReport, Scenario, Validity, bystanders::disturbed, records::lost_records,
    scenario_12_disk_lost::refused,
};
use crate::{
    DeviceBuilder, HEAL_TIMEOUT, SPREAD_TIMEOUT,
    cluster::runbook,
    testbed::{Environment, LoadPlan, TestBed},
};

/// The number of devices that attach after the copy is made.
const CHANGES: usize = 10;

pub(super) const SCENARIO: Scenario = Scenario {
    number: 13,
    event: "a voter restarted from an old copy of its disk",
    environments: &[Environment::Loopback],
    valid_runs_wanted: 5,
    targets: &[],
    run_once: |testbed| run_once(testbed).boxed_local(),
};

async fn run_once(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    let set_back = testbed.follower().await?;
    let others = testbed.others(&set_back);
    let copy = testbed.cluster.scratch().directory("copies")?.join(format!("{:?}", testbed.journal.now()));
    set_back.pause()?;
    set_back.copy_disk(&copy)?;
    set_back.resume()?;
    testbed.cluster.settled(HEAL_TIMEOUT).await?;
    testbed.cluster.caught_up(SPREAD_TIMEOUT).await?;
    let before = set_back.api()?.cluster().await?.applied_index;
    let called = testbed.devices_not_on(&set_back.name);
    let load = testbed.load(LoadPlan::new(others.clone(), called.clone())).await?;
    let mut acknowledged = Vec::new();
    for number in 0..CHANGES {
        let name = format!("acknowledged-{before}-{number}");
        DeviceBuilder::new(&name, "records").attach(&[others[0].device_url()]).await?.shutdown().await;
        acknowledged.push(name);
    }
    testbed.cluster.caught_up(SPREAD_TIMEOUT).await?;
    let after = set_back.api()?.cluster().await?.applied_index;
    ensure!(after > before, "nothing was written after the copy");

    let killed_at = testbed.journal.now();
    set_back.kill9()?;
    set_back.set_disk_back(&copy)?;
    set_back.start()?;
    let refused = refused(&set_back, "rolled back").await;
    let since = Instant::now();
    runbook::replace(&set_back, &others[0]).await?;
    let replaced = since.elapsed();
    let mut violations = testbed.check(load).await;
    violations.extend(lost_records(testbed, &acknowledged).await?);
    violations.extend(refused);
    violations.extend(disturbed(testbed, &called, &others, killed_at));
    violations.extend(testbed.check_voters(&others[0]).await?);
    Ok(RunReport::new(Validity::Valid, violations).measured("replaced", [replaced]))
}
