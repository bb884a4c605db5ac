//! Scenario 1: a follower that holds none of the called devices is killed. No call may fail, no
//! called device may lose its session, and no election may occur.

use std::time::{Duration, Instant};

use futures::FutureExt;

use super::{RunReport, Scenario, Validity};
use crate::{
    history::{CallRecord, Ending},
    invariants::Violation,
    testbed::{CallCounters, Environment, LoadPlan, TestBed, connect_pause},
    wait::wait_for_count,
};

/// How long the load continues without the node, to cover link failure detection and the node's
/// lease.
const DOWNTIME: Duration = Duration::from_secs(2);
/// The node stays down until this many calls have been sent, which takes longer on a busy machine.
const MIN_CALLS: usize = 50;

pub(super) const SCENARIO: Scenario = Scenario {
    number: 1,
    event: "a follower killed, holds none of the called devices",
    environments: &[Environment::Loopback],
    valid_runs_wanted: 20,
    targets: &[],
    run_once: |testbed| run_once(testbed).boxed_local(),
};

async fn run_once(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    let victim = testbed.follower().await?;
    let called = testbed.devices_not_on(&victim.name);
    let through = testbed.others(&victim);
    let term = through[0].api()?.cluster().await?.term;
    let counted = CallCounters::read(&through).await?;
    let load = testbed.load(LoadPlan::new(through.clone(), called.clone())).await?;

    let killed_at = testbed.journal.now();
    let since = Instant::now();
    victim.kill9()?;
    let pause = connect_pause(&through[0], since, &format!("probe-{killed_at:?}")).await?;
    tokio::time::sleep(DOWNTIME.saturating_sub(since.elapsed())).await;
    let sent = || testbed.journal.calls().iter().filter(|call| call.sent_at > killed_at).count();
    wait_for_count("enough calls were sent without the node", sent, |sent| sent >= MIN_CALLS).await?;
    let term_after = through[0].api()?.cluster().await?.term;
    victim.start()?;

    let mut violations = testbed.check(load).await;
    violations.extend(counted.check(testbed).await?);
    let calls = testbed.journal.calls();
    let affected = ended_after(&calls, killed_at);
    violations.extend(failures(&affected));
    violations.extend(moved(testbed, &called, killed_at));
    if term_after != term {
        violations.push(Violation::of("no_election", format!("term changed from {term} to {term_after}")));
    }
    let took = affected.iter().filter_map(|call| call.took()).max();
    Ok(RunReport::new(Validity::Valid, violations)
        .measured("connect pause", [pause])
        .measured("longest call", took))
}

/// Returns the calls that were in flight at `then` or started later.
pub(super) fn ended_after(calls: &[CallRecord], then: Duration) -> Vec<&CallRecord> {
    calls.iter().filter(|call| call.ended.as_ref().is_none_or(|(at, _)| *at > then)).collect()
}

/// Returns a violation for each call that got no reply.
pub(super) fn failures(calls: &[&CallRecord]) -> Vec<Violation> {
    let failed = calls.iter().filter(|call| !call.ending().is_some_and(Ending::is_reply));
    failed.map(|call| Violation::of("no_call_fails", format!("{call:?}"))).collect()
}

/// Returns a violation for each device that had to open a new session after `since`.
pub(super) fn moved(testbed: &TestBed, devices: &[String], since: Duration) -> Vec<Violation> {
    let lost = devices.iter().filter(|device| !testbed.back_after(&[(*device).clone()], since).is_empty());
    lost.map(|device| Violation::of("no_session_is_lost", format!("{device} had to open a new session")))
        .collect()
}
