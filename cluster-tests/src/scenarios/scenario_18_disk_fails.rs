//! Scenario 18: one node's disk fills up, and then another's returns I/O errors. Each node must log
//! the cause and exit. No acknowledged change may be lost, and calls on the healthy node must
//! succeed.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use futures::FutureExt;
use rand::seq::IndexedRandom;
use rollcall_registry::faults::Failpoint;

use super::{
    RunReport, Scenario, Validity,
    records::lost_records,
    scenario_01_follower_killed::{ended_after, failures},
};
use crate::{
    DeviceBuilder, HEAL_TIMEOUT, Node,
    invariants::Violation,
    testbed::{Environment, LoadPlan, TestBed},
    wait_until,
};

pub(super) const SCENARIO: Scenario = Scenario {
    number: 18,
    event: "disk full, EIO",
    environments: &[Environment::SmallDisk],
    valid_runs_wanted: 20,
    targets: &[],
    run_once: |testbed| run_once(testbed).boxed_local(),
};

async fn run_once(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    let full = testbed.small_disk()?.0;
    let others = testbed.others(&full);
    let failing = others.choose(&mut testbed.rng).context("no second node is running")?.clone();
    let healthy =
        others.iter().find(|node| node.name != failing.name).context("no third node is running")?.clone();
    let own = testbed.devices_on(&healthy.name);
    let load = testbed.load(LoadPlan::new(vec![healthy.clone()], own)).await?;
    let mut violations = Vec::new();

    let from = testbed.journal.now();
    let (_, disk) = testbed.small_disk()?;
    disk.fill()?;
    let (mut acknowledged, stopped_full) =
        write_until_exit(testbed, &full, &healthy, "No space left", &mut violations).await?;
    disk.remove_ballast()?;
    full.start()?;
    testbed.cluster.settled(HEAL_TIMEOUT).await?;

    failing.switch(&[Failpoint::SyncsFail]).await?;
    let (more, stopped_failing) =
        write_until_exit(testbed, &failing, &healthy, "Input/output error", &mut violations).await?;
    acknowledged.extend(more);
    failing.switch(&[]).await?;
    let until = testbed.journal.now();
    failing.start()?;

    violations.extend(testbed.check(load).await);
    violations.extend(lost_records(testbed, &acknowledged).await?);
    let calls = testbed.journal.calls();
    let affected = ended_after(&calls, from);
    violations.extend(failures(&affected));
    let meanwhile = affected.iter().filter(|call| call.sent_at < until).count();
    ensure!(!acknowledged.is_empty(), "no write was acknowledged while the disks were failing");
    let validity = Validity::when(meanwhile >= 10, || format!("only {meanwhile} calls overlapped the fault"));
    Ok(RunReport::new(validity, violations)
        .measured("full disk: stopped after", [stopped_full])
        .measured("EIO: stopped after", [stopped_failing]))
}

/// Attaches devices through the node `healthy` until `node` exits, and returns their ids and the
/// elapsed time. Each attach appends a Raft entry, so the failing disk is soon written to.
async fn write_until_exit(
    testbed: &TestBed,
    node: &Node,
    healthy: &Node,
    expected_error: &str,
    violations: &mut Vec<Violation>,
) -> anyhow::Result<(Vec<String>, Duration)> {
    let since = Instant::now();
    let (begun, mut acknowledged) = (testbed.journal.now(), Vec::new());
    let status = wait_until("the node with the failing disk has exited", HEAL_TIMEOUT, async || {
        let name = format!("after-{begun:?}-{}", acknowledged.len());
        let device = DeviceBuilder::new(&name, "records").start(&[healthy.device_url()]);
        let attached = device.attached(HEAL_TIMEOUT).await;
        device.shutdown().await;
        attached?;
        acknowledged.push(name);
        node.ended(Duration::from_millis(50)).await
    })
    .await?;
    let stopped = since.elapsed();
    let log = node.output()?;
    if status.success() || !log.contains(expected_error) {
        let end: String = log.lines().rev().take(3).collect::<Vec<_>>().join(" / ");
        violations.push(Violation::of("it_says_why_it_stops", format!("{status}: {end}")));
    }
    Ok((acknowledged, stopped))
}
