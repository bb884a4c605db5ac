//! Scenario 8: the holder is paused beyond its lease with calls in flight, and then resumed. Its
//! devices move to other nodes, and the resumed node must not reclaim them or deliver stale calls.

use std::{slice, time::Duration};

use anyhow::ensure;
use futures::{FutureExt, future::join_all};
use rollcall_proto::api::NodeState;

use super::{
    RunReport, Scenario, Validity,
    bystanders::disturbed,
    loss_detection::{TARGETS, open_loop_calls},
    scenario_03_holder_killed::untyped,
};
use crate::{
    HEAL_TIMEOUT, SPREAD_TIMEOUT,
    history::CallRecord,
    invariants::Violation,
    testbed::{Environment, LoadPlan, TestBed},
    wait_until,
};

const LONG_CALL: Duration = Duration::from_millis(1_000);
/// The duration of the pause if `TestBed::is_unhurried` is set. It is longer than any lease,
/// election, link or ping timeout. Other runs pause only until the lease has expired.
const LONG_PAUSE: Duration = Duration::from_secs(60);
/// How long the node is observed after resuming, while it registers again and reannounces its
/// sessions.
const OBSERVE_AFTER_RESUME: Duration = Duration::from_secs(2);

pub(super) const SCENARIO: Scenario = Scenario {
    number: 8,
    event: "the holder paused beyond its lease, then resumed",
    environments: &[Environment::Loopback, Environment::Fenced],
    valid_runs_wanted: 20,
    targets: &TARGETS,
    run_once: |testbed| run_once(testbed).boxed_local(),
};

async fn run_once(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    let paused = testbed.follower().await?;
    let moving = testbed.devices_on(&paused.name);
    let all = testbed.device_ids();
    let (through, elsewhere) = (testbed.others(&paused), testbed.devices_not_on(&paused.name));
    let load = testbed.load(LoadPlan::new(through.clone(), all)).await?;
    let sleep_calls = testbed.sleep_calls(&through[0], &moving, LONG_CALL).await?;
    testbed.background.crowds(&paused, &through[0]).await?;

    let paused_at = testbed.journal.now();
    paused.pause()?;
    let open_loop = open_loop_calls(testbed, &through, &moving)?;
    testbed.background.leaves_behind(&paused, &through[0]).await?;
    wait_until("the paused node is marked down and its devices have reattached", HEAL_TIMEOUT, async || {
        let nodes = through[0].api()?.nodes().await?;
        let seen = nodes.iter().find(|node| node.name == paused.name).map(|node| node.state());
        ensure!(seen == Some(NodeState::Down), "{} is {seen:?}", paused.name);
        let back = testbed.back_after(&moving, paused_at).len();
        ensure!(back == moving.len(), "only {back} of {} devices have reattached", moving.len());
        Ok(())
    })
    .await?;
    if testbed.is_unhurried {
        let paused_for = testbed.journal.now().saturating_sub(paused_at);
        tokio::time::sleep(LONG_PAUSE.saturating_sub(paused_for)).await;
    }
    // Queue calls at the paused node. On resuming, it handles them with outdated routes.
    let via_paused = testbed.open_loop(slice::from_ref(&paused), &moving, OBSERVE_AFTER_RESUME)?;
    // Call through the paused node only if it is configured to fence. Otherwise it may keep serving
    // local callers.
    if testbed.environment() == Environment::Fenced {
        testbed.background.call_through_home(&paused)?;
    }
    let waiting = wait_until("calls are queued at the paused node", SPREAD_TIMEOUT, async || {
        let mut calls = testbed.journal.calls();
        calls.retain(|call| call.through == paused.name && call.ended.is_none());
        ensure!(!calls.is_empty(), "no call is pending");
        Ok(calls.len())
    })
    .await?;
    let resumed_at = testbed.journal.now();
    paused.resume()?;
    tokio::time::sleep(OBSERVE_AFTER_RESUME).await;
    join_all(sleep_calls).await;
    open_loop.ended().await;
    via_paused.ended().await;

    let mut violations = testbed.check(load).await;
    // A device that opens another session after the node resumed must have lost its session to that
    // node.
    let stolen =
        moving.iter().filter(|device| !testbed.back_after(&[(*device).clone()], resumed_at).is_empty());
    violations.extend(stolen.map(|device| {
        Violation::of(
            "no_session_is_stolen",
            format!("{device} had to open a new session after {} resumed", paused.name),
        )
    }));
    let calls = testbed.journal.calls();
    // Also check calls made through the paused node, because its callers' connections survive the
    // pause.
    violations.extend(untyped(&calls, &moving, paused_at));
    violations.extend(disturbed(testbed, &elsewhere, &through, paused_at));
    let ended_later = |call: &CallRecord| call.ended.as_ref().is_some_and(|(at, _)| *at > paused_at);
    let caught = calls.iter().filter(|call| moving.contains(&call.device_id) && call.sent_at < paused_at);
    let caught = caught.filter(|call| ended_later(call)).count();
    let left_behind = testbed.background.left_behind();
    let validity = Validity::when(caught > 0 && left_behind > 0 && waiting > 0, || {
        let waited = format!("{waiting} were queued at {}", paused.name);
        format!("{caught} calls were in flight, {left_behind} were sent to an abandoned stream, {waited}")
    });
    Ok(RunReport::new(validity, violations)
        .loss_detection(&calls, &through, &paused, &moving, paused_at)
        .counted("paused for a minute", usize::from(testbed.is_unhurried), 1)
        .measured("device back", testbed.back_after(&moving, paused_at)))
}
