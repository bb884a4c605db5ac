//! Scenario 5: the holder is partitioned from the other nodes and from its devices. The majority
//! must accept the devices under higher epochs, and calls routed by an old epoch must be refused.
//!
//! A partition alone produces no stale forwards, because links time out before the devices move. A
//! second variant therefore cuts the origin off from Raft only, so that it forwards with the old
//! epoch and still reaches the holder.

use std::time::Duration;

use futures::FutureExt;
use rollcall_registry::{faults::Failpoint, limits::LEASE_TTL};

use super::{
    RunReport, Scenario, Validity,
    bystanders::disturbed,
    isolated_node::{has_to_fence, stay_apart},
    loss_detection::{TARGETS, open_loop_calls},
    scenario_03_holder_killed::untyped,
};
use crate::{
    Loss,
    history::{CallRecord, Ending},
    invariants::{Violation, fenced_delivers_nothing},
    testbed::{Environment, LoadPlan, TestBed},
};

/// How long the partition lasts after the devices have moved.
const PARTITION_DURATION: Duration = Duration::from_secs(3);

pub(super) const SCENARIO: Scenario = Scenario {
    number: 5,
    event: "the holder in a minority partition",
    environments: &[Environment::OwnNetwork, Environment::OwnNetworkFenced, Environment::Faults],
    // Only the first two environments partition the network. This count yields about twenty runs
    // with a partition.
    valid_runs_wanted: 27,
    targets: &TARGETS,
    run_once: |testbed| run_once(testbed).boxed_local(),
};

async fn run_once(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    if testbed.environment().has_faults() { stale_route(testbed).await } else { cut_off(testbed).await }
}

/// Runs the variant in which the origin misses a device's new session.
async fn stale_route(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    let (_, caller, holder) = testbed.cluster.leader_and_two_others().await?;
    let all = testbed.device_ids();
    let load = testbed.load(LoadPlan::new(testbed.others(&caller), all)).await?;
    caller.switch(&[Failpoint::RaftCut]).await?;
    // Reattach to the same holder, so that only the epoch check keeps the call from the device.
    testbed.background.opens_new_session(&holder, &holder).await?;
    let stale = testbed.background.call_for(&holder, &caller).await?;
    caller.switch(&[]).await?;

    let mut violations = testbed.check(load).await;
    let answered = stale.iter().filter(|ending| ending.is_reply());
    violations
        .extend(answered.map(|ending| Violation::of("stale_forwards_are_refused", format!("{ending:?}"))));
    let refused = stale.iter().filter(|ending| ending.reason() == Some("STALE_ROUTE")).count();
    let validity = Validity::when(refused > 0, || format!("no call was refused as stale: {stale:?}"));
    Ok(RunReport::new(validity, violations).counted("stale forwards refused", refused, stale.len()))
}

/// Runs the variant in which the holder is partitioned but still has local callers.
async fn cut_off(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    let minority = testbed.follower().await?;
    let moving = testbed.devices_on(&minority.name);
    let all = testbed.device_ids();
    let (majority, elsewhere) = (testbed.others(&minority), testbed.devices_not_on(&minority.name));
    // Call through all nodes. The partitioned node remains reachable for callers.
    let load = testbed.load(LoadPlan::new(testbed.cluster.running(), all)).await?;

    let cut_at = testbed.journal.now();
    let here = [minority.addresses.host];
    testbed.network()?.lose(Loss::Port(minority.addresses.host, minority.addresses.device))?;
    // Cut off the first node of the majority last. It must still forward calls below, and on a busy machine
    // the other `iptables` commands take as long as it needs to detect the loss.
    testbed.network()?.part(&here, &TestBed::addresses(&majority[1..]))?;
    testbed.network()?.part(&here, &TestBed::addresses(&majority[..1]))?;
    // The fault is fully in effect only after all `iptables` commands have finished.
    let (silent_at, fenced_from) = (testbed.journal.now(), testbed.background.journal.now() + LEASE_TTL);
    // Use only the majority, because the minority may keep trying its local devices.
    let open_loop = open_loop_calls(testbed, &majority, &moving)?;
    testbed.background.leaves_behind(&minority, &majority[0]).await?;
    testbed.all_back(&moving, cut_at).await?;
    let moved_at = testbed.journal.now();
    let fenced = stay_apart(testbed, &minority, fenced_from, PARTITION_DURATION, open_loop).await?;
    testbed.network()?.heal()?;

    let mut violations = testbed.check(load).await;
    let calls = testbed.journal.calls();
    let is_after_move = |call: &&CallRecord| call.sent_at > moved_at && moving.contains(&call.device_id);
    let by_minority = calls.iter().filter(is_after_move).filter(|call| call.through == minority.name).count();
    let answered =
        calls.iter().filter(is_after_move).filter(|call| call.ending().is_some_and(Ending::is_reply)).count();
    let background = testbed.background.journal.calls();
    let by_home = background.iter().filter(|call| call.through == minority.name);
    let refused =
        by_home.filter(|call| call.ending().and_then(Ending::reason) == Some("HOLDER_FENCED")).count();
    let is_exercised = by_minority > 0 && answered > 0 && (refused > 0 || !has_to_fence(testbed));
    let validity = Validity::when(is_exercised, || {
        let by_others = format!("{answered} replies after the devices moved");
        format!("{by_minority} calls via the partitioned node, {by_others}, {refused} refused as fenced")
    });
    violations.extend(fenced_delivers_nothing(
        &background,
        &testbed.background.journal.executions(),
        &[fenced],
    ));
    violations.extend(untyped(&calls, &moving, cut_at));
    violations.extend(disturbed(testbed, &elsewhere, &majority, cut_at));
    Ok(RunReport::new(validity, violations)
        .loss_detection(&calls, &majority, &minority, &moving, silent_at)
        .measured("device back", testbed.back_after(&moving, cut_at)))
}
