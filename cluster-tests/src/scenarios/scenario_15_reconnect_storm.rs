//! Scenario 15: many devices of one node lose their connections and reconnect simultaneously. Calls
//! to other sessions must succeed, with no election and no lost lease.

use std::time::Duration;

use anyhow::{bail, ensure};
use futures::FutureExt;

use super::{
    Limit, RunReport, Scenario, Target, Validity,
    scenario_01_follower_killed::{ended_after, failures},
};
use crate::{
    DeviceBuilder, HEAL_TIMEOUT, Proxy, ProxyMode, TestDevice,
    history::CallRecord,
    invariants::Violation,
    testbed::{Environment, LoadPlan, TestBed},
    wait_until,
};

/// The number of reconnecting devices: more than the node admits per second, but few enough for
/// frequent runs.
const STORM_DEVICES: usize = 150;
/// The target time for all devices to reattach: 1.5 s at the admission rate of 100 devices per
/// second, plus two seconds for detecting the disconnect and for the last device to attach.
const REATTACH_TARGET: Duration = Duration::from_millis(3_500);
/// The duration of the baseline phase before the first storm.
const BASELINE_DURATION: Duration = Duration::from_secs(2);
/// The number of calls that must overlap a storm in a valid run. If the devices return sooner, they
/// are disconnected again.
const CALLS_WANTED: usize = 20;
const MAX_WAVES: usize = 10;

pub(super) const SCENARIO: Scenario = Scenario {
    number: 15,
    event: "reconnect storm: all devices of one node at once",
    environments: &[Environment::Admitting],
    valid_runs_wanted: 20,
    targets: &[
        Target { sample: "all back", most: Limit::Of(REATTACH_TARGET) },
        Target { sample: "call in storm", most: Limit::Times(2, "call in calm") },
    ],
    run_once: |testbed| run_once(testbed).boxed_local(),
};

async fn run_once(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    let target = testbed.follower().await?;
    let proxy = Proxy::to(target.device_socket())?;
    let run = testbed.journal.now();
    let attaching = (0..STORM_DEVICES).map(|number| {
        let builder = DeviceBuilder::new(&format!("storm-{run:?}-{number}"), "storm");
        let server = proxy.url();
        builder.start(&[server])
    });
    let storm: Vec<_> = attaching.collect();
    for device in &storm {
        device.attached(3 * HEAL_TIMEOUT).await?;
    }
    let all = testbed.device_ids();
    let leader = testbed.cluster.leader(HEAL_TIMEOUT).await?;
    let before = leader.api()?.cluster().await?;
    let incarnations = incarnations(testbed).await?;
    let load = testbed.load(LoadPlan::new(testbed.cluster.running(), all)).await?;
    let baseline_from = testbed.journal.now();
    tokio::time::sleep(BASELINE_DURATION).await;

    let baseline_to = testbed.journal.now();
    let mut waves: Vec<Wave> = Vec::new();
    while waves.len() < MAX_WAVES && during_waves(&testbed.journal.calls(), &waves).len() < CALLS_WANTED {
        waves.push(wave(testbed, &proxy, &storm).await?);
    }

    let mut violations = Vec::new();
    let after = leader.api()?.cluster().await?;
    if (after.term, &after.leader) != (before.term, &before.leader) {
        violations
            .push(Violation::of("no_election", format!("cluster changed from {before:?} to {after:?}")));
    }
    let now = self::incarnations(testbed).await?;
    if now != incarnations {
        violations.push(Violation::of(
            "no_lease_is_lost",
            format!("incarnations changed from {incarnations:?} to {now:?}"),
        ));
    }
    futures::future::join_all(storm.into_iter().map(TestDevice::shutdown)).await;
    violations.extend(testbed.check(load).await);
    let calls = testbed.journal.calls();
    let baseline = quick_within(&calls, baseline_from, baseline_to);
    let storm_calls = during_waves(&calls, &waves);
    violations.extend(failures(&ended_after(&calls, baseline_to)));
    if baseline.is_empty() {
        bail!("no calls before the storm");
    }
    let validity = Validity::when(storm_calls.len() >= CALLS_WANTED, || {
        format!("{} calls overlapped {} storms", storm_calls.len(), waves.len())
    });
    let took = |calls: Vec<&CallRecord>| calls.into_iter().filter_map(CallRecord::took).collect::<Vec<_>>();
    Ok(RunReport::new(validity, violations)
        .measured("all back", waves.iter().map(|wave| wave.back_at.saturating_sub(wave.open_at)))
        .measured("call in calm", took(baseline))
        .measured("call in storm", took(storm_calls)))
}

/// The timing of one round of disconnecting and reconnecting all devices.
struct Wave {
    cut_at: Duration,
    open_at: Duration,
    back_at: Duration,
}

async fn wave(testbed: &TestBed, proxy: &Proxy, storm: &[TestDevice]) -> anyhow::Result<Wave> {
    let attached = || storm.iter().filter(|device| device.state().is_attached()).count();
    let cut_at = testbed.journal.now();
    proxy.set(ProxyMode::Reset);
    wait_until("all devices are disconnected", HEAL_TIMEOUT, async || {
        ensure!(attached() == 0, "{} devices are still attached", attached());
        Ok(())
    })
    .await?;
    proxy.set(ProxyMode::Forward);
    let open_at = testbed.journal.now();
    wait_until("all devices have reattached", 3 * HEAL_TIMEOUT, async || {
        ensure!(attached() == STORM_DEVICES, "only {} of {STORM_DEVICES} devices are attached", attached());
        Ok(())
    })
    .await?;
    Ok(Wave { cut_at, open_at, back_at: testbed.journal.now() })
}

fn quick_within(calls: &[CallRecord], from: Duration, to: Duration) -> Vec<&CallRecord> {
    calls.iter().filter(|call| call.sent_at > from && call.sent_at < to && call.is_quick()).collect()
}

/// Returns the calls that were sent during any of `waves` and whose handlers reply immediately.
fn during_waves<'a>(calls: &'a [CallRecord], waves: &[Wave]) -> Vec<&'a CallRecord> {
    waves.iter().flat_map(|wave| quick_within(calls, wave.cut_at, wave.back_at)).collect()
}

/// Returns each node's incarnation, which changes if the node loses its lease.
async fn incarnations(testbed: &TestBed) -> anyhow::Result<Vec<(String, u64)>> {
    let leader = testbed.cluster.leader(HEAL_TIMEOUT).await?;
    let nodes = leader.api()?.nodes().await?;
    Ok(nodes.into_iter().map(|node| (node.name, node.incarnation)).collect())
}
