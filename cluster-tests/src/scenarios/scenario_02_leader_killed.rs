//! Scenario 2: the leader, which holds none of the called devices, is killed. Connects pause during
//! the election, but no call may fail and no acknowledged attach may be lost.

use std::time::{Duration, Instant};

use anyhow::ensure;
use futures::FutureExt;

use super::{
    Limit, RunReport, Scenario, Target, Validity,
    records::{Newcomers, lost_records},
    scenario_01_follower_killed::{ended_after, failures, moved},
};
use crate::{
    HEAL_TIMEOUT,
    testbed::{CallCounters, Environment, LoadPlan, TestBed, connect_pause},
    wait_until,
};

pub(super) const SCENARIO: Scenario = Scenario {
    number: 2,
    event: "the leader killed, holds none of the called devices",
    environments: &[Environment::Loopback],
    valid_runs_wanted: 100,
    targets: &[Target { sample: "connect pause", most: Limit::Of(Duration::from_millis(1_500)) }],
    run_once: |testbed| run_once(testbed).boxed_local(),
};

async fn run_once(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    let leader = testbed.cluster.leader(HEAL_TIMEOUT).await?;
    let called = testbed.devices_not_on(&leader.name);
    let through = testbed.others(&leader);
    let before = through[0].api()?.cluster().await?;
    let counted = CallCounters::read(&through).await?;
    let load = testbed.load(LoadPlan::new(through.clone(), called.clone())).await?;

    let newcomers = Newcomers::attach(&through[0], &format!("new-{:?}", testbed.journal.now())).await?;
    let killed_at = testbed.journal.now();
    let since = Instant::now();
    leader.kill9()?;
    let acknowledged = newcomers.leave();
    let pause = connect_pause(&through[0], since, &format!("probe-{killed_at:?}")).await?;
    let until = testbed.journal.now();
    let term = wait_until("a new leader is elected", HEAL_TIMEOUT, async || {
        let now = through[0].api()?.cluster().await?;
        ensure!(now.term > before.term && now.leader != leader.name && !now.leader.is_empty(), "{now:?}");
        Ok(now.term)
    })
    .await?;
    leader.start()?;

    let mut violations = testbed.check(load).await;
    violations.extend(counted.check(testbed).await?);
    let calls = testbed.journal.calls();
    let affected = ended_after(&calls, killed_at);
    violations.extend(failures(&affected));
    violations.extend(moved(testbed, &called, killed_at));
    violations.extend(lost_records(testbed, &acknowledged).await?);
    let during_fault = affected.iter().filter(|call| call.sent_at < until).count();
    let validity = Validity::when(term > before.term && during_fault >= 10, || {
        format!("term changed from {} to {term}; {during_fault} calls overlapped the fault", before.term)
    });
    Ok(RunReport::new(validity, violations).measured("connect pause", [pause]))
}
