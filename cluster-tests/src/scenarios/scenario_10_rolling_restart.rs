//! Scenario 10: all nodes are restarted in turn under load. Devices must move before their node
//! stops, and no idempotent call may fail for clients configured with all nodes.

use std::{
    ops::Range,
    time::{Duration, Instant},
};

use futures::FutureExt;
use rand::seq::SliceRandom;

use super::{
    Limit, RunReport, Scenario, Target, Validity,
    scenario_01_follower_killed::{ended_after, failures},
};
use crate::{
    HEAL_TIMEOUT, Node,
    history::{CallRecord, Ending},
    invariants::Violation,
    testbed::{Environment, LoadPlan, TestBed},
};

/// The name of the samples that measure how long each device had no session. The value is zero for
/// devices that moved before their node stopped.
const WITHOUT_SESSION: &str = "device without session";
const MAKE_BEFORE_BREAK: Target = Target { sample: WITHOUT_SESSION, most: Limit::Of(Duration::ZERO) };
/// The minimum number of idempotent calls, and of other calls, that must overlap the restarts.
const MIN_OVERLAPPING_CALLS: usize = 100;

pub(super) const SCENARIO: Scenario = Scenario {
    number: 10,
    event: "rolling restart of all nodes under load",
    environments: &[Environment::Loopback],
    valid_runs_wanted: 5,
    targets: &[MAKE_BEFORE_BREAK],
    run_once: |testbed| run_once(testbed).boxed_local(),
};

async fn run_once(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    let mut nodes = testbed.cluster.running();
    nodes.shuffle(&mut testbed.rng);
    let all = testbed.device_ids();
    let load = testbed.load(LoadPlan::new(nodes.clone(), all).by_clients()).await?;

    let from = testbed.journal.now();
    let mut violations = Vec::new();
    let mut took = Vec::new();
    for node in &nodes {
        took.push(restart(testbed, node, &mut violations).await?);
    }
    let until = testbed.journal.now();

    violations.extend(testbed.check(load).await);
    Ok(report(testbed, violations, took, from..until))
}

/// Restarts a node, and returns the time until the cluster has settled.
async fn restart(
    testbed: &TestBed,
    node: &Node,
    violations: &mut Vec<Violation>,
) -> anyhow::Result<Duration> {
    let since = Instant::now();
    let status = node.stop().await?;
    if !status.success() {
        violations.push(Violation::of("it_exits_cleanly", format!("{}: {status}", node.name)));
    }
    node.start()?;
    testbed.cluster.settled(HEAL_TIMEOUT).await?;
    Ok(since.elapsed())
}

/// Builds the report for calls and devices in the interval `during`.
fn report(
    testbed: &TestBed,
    mut violations: Vec<Violation>,
    took: Vec<Duration>,
    during: Range<Duration>,
) -> RunReport {
    let calls = testbed.journal.calls();
    violations.extend(repeatable_failures(&calls, during.start));
    let overlapping = ended_after(&calls, during.start).into_iter().filter(|call| call.sent_at < during.end);
    let (repeatable, once): (Vec<_>, Vec<_>) = overlapping.partition(|call| call.idempotent);
    let validity = Validity::when(
        repeatable.len() >= MIN_OVERLAPPING_CALLS && once.len() >= MIN_OVERLAPPING_CALLS,
        || format!("{} idempotent and {} other calls overlapped the restarts", repeatable.len(), once.len()),
    );
    RunReport::new(validity, violations)
        .measured("one node's restart", took)
        .measured(WITHOUT_SESSION, testbed.without_session(during.start))
        .counted("failed that may run once", failures(&once).len(), once.len())
}

/// Returns a violation for each idempotent call that failed after `since`.
fn repeatable_failures(calls: &[CallRecord], since: Duration) -> Vec<Violation> {
    let failed = ended_after(calls, since).into_iter().filter(|call| call.idempotent);
    let failed = failed.filter(|call| !call.ending().is_some_and(Ending::is_reply));
    failed.map(|call| Violation::of("no_idempotent_call_fails", format!("{call:?}"))).collect()
}
