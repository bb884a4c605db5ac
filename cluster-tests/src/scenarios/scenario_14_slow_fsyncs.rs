//! Scenario 14: each fsync on the leader takes 500 ms. Connects may slow down or leadership may
//! move, but no lease may be lost and no call may fail.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use anyhow::Context;
use futures::FutureExt;
use rollcall_registry::faults::Failpoint;

use super::{
    Limit, RunReport, Scenario, Target, Validity,
    scenario_01_follower_killed::{ended_after, failures, moved},
};
use crate::{
    HEAL_TIMEOUT, Node, Series,
    invariants::Violation,
    testbed::{Environment, LoadPlan, TestBed, connect_pause},
};

/// How long the disk is slow: longer than a lease.
const FAULT_DURATION: Duration = Duration::from_secs(6);

/// The target for a connect: four fsyncs plus a margin. A connect waits for two batches: the
/// previous one and the one that contains it. Each batch waits for the fsync in progress and then
/// for a new fsync.
const CONNECT: Duration = Duration::from_millis(2_250);

pub(super) const SCENARIO: Scenario = Scenario {
    number: 14,
    event: "500 ms fsyncs on the leader",
    environments: &[Environment::Faults],
    valid_runs_wanted: 20,
    targets: &[Target { sample: "connect", most: Limit::Of(CONNECT) }],
    run_once: |testbed| run_once(testbed).boxed_local(),
};

async fn run_once(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    let leader = testbed.cluster.leader(HEAL_TIMEOUT).await?;
    let other = testbed.follower().await?;
    let all = testbed.device_ids();
    let load = testbed.load(LoadPlan::new(testbed.cluster.running(), all.clone())).await?;
    let incarnations_before = incarnations(&other).await?;

    let before = slow_syncs_of(&leader).await?;
    let slow_at = testbed.journal.now();
    leader.switch(&[Failpoint::SyncsSlow]).await?;
    let since = Instant::now();
    let mut connects = Vec::new();
    while since.elapsed() < FAULT_DURATION {
        let name = format!("probe-{slow_at:?}-{}", connects.len());
        connects.push(connect_pause(&other, Instant::now(), &name).await?);
    }
    let until = testbed.journal.now();
    let after = incarnations(&other).await?;
    let slow_syncs = slow_syncs_of(&leader).await? - before;
    leader.switch(&[]).await?;

    let mut violations = testbed.check(load).await;
    let calls = testbed.journal.calls();
    let affected = ended_after(&calls, slow_at);
    violations.extend(failures(&affected));
    violations.extend(moved(testbed, &all, slow_at));
    if after != incarnations_before {
        violations.push(Violation::of(
            "no_lease_is_lost",
            format!("incarnations changed from {incarnations_before:?} to {after:?}"),
        ));
    }
    let while_slow = affected.iter().filter(|call| call.sent_at < until).count();
    let validity = Validity::when(slow_syncs > 0.0 && while_slow >= 50, || {
        format!("{slow_syncs} slow fsyncs, {while_slow} calls overlapped the fault")
    });
    Ok(RunReport::new(validity, violations).measured("connect", connects))
}

/// Returns the number of log fsyncs on `node` that took longer than 250 ms.
async fn slow_syncs_of(node: &Node) -> anyhow::Result<f64> {
    let page = node.metrics().await?;
    let find =
        |selector| Series::find(&page, selector).with_context(|| format!("metric {selector} is missing"));
    Ok(find("rollcall_storage_fsync_seconds_count")?
        - find(r#"rollcall_storage_fsync_seconds_bucket{le="0.25"}"#)?)
}

/// Returns each node's incarnation, which changes if the node loses its lease.
async fn incarnations(seen_by: &Node) -> anyhow::Result<BTreeMap<String, u64>> {
    let nodes = seen_by.api()?.nodes().await?;
    Ok(nodes.into_iter().map(|node| (node.name, node.incarnation)).collect())
}
