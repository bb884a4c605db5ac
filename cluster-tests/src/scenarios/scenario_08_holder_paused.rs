//! Scenario 8: the holder is paused for longer than its lease, with calls in flight, and resumed. The devices have moved by then,
//! and what it still sends for them is refused.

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
/// How long it is paused where there is time: longer than any lease, election, link or ping lasts. Elsewhere its lease has to end.
const LONG: Duration = Duration::from_secs(60);
/// How long the sleeper is watched after it woke: it registers again and re-announces.
const AWAKE: Duration = Duration::from_secs(2);

/// This scenario's entry in the failure matrix.
pub(super) const SCENARIO: Scenario = Scenario {
    number: 8,
    event: "the holder paused beyond its lease, then resumed",
    environments: &[Environment::Loopback, Environment::Fenced],
    valid_runs_wanted: 20,
    targets: &TARGETS,
    run_once: |testbed| run_once(testbed).boxed_local(),
};

async fn run_once(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    let sleeper = testbed.follower().await?;
    let moving = testbed.devices_on(&sleeper.name);
    let all = testbed.device_ids();
    let (through, elsewhere) = (testbed.others(&sleeper), testbed.devices_not_on(&sleeper.name));
    let load = testbed.load(LoadPlan::new(through.clone(), all)).await?;
    let sleep_calls = testbed.sleep_calls(&through[0], &moving, LONG_CALL).await?;
    testbed.background.crowds(&sleeper, &through[0]).await?;

    let paused_at = testbed.journal.now();
    sleeper.pause()?;
    let open_loop = open_loop_calls(testbed, &through, &moving)?;
    testbed.background.leaves_behind(&sleeper, &through[0]).await?;
    wait_until("its lease has lapsed and its devices are elsewhere", HEAL_TIMEOUT, async || {
        let nodes = through[0].api()?.nodes().await?;
        let seen = nodes.iter().find(|node| node.name == sleeper.name).map(|node| node.state());
        ensure!(seen == Some(NodeState::Down), "{} is {seen:?}", sleeper.name);
        let back = testbed.back_after(&moving, paused_at).len();
        ensure!(back == moving.len(), "{back} of {}", moving.len());
        Ok(())
    })
    .await?;
    if testbed.is_unhurried {
        let paused_for = testbed.journal.now().saturating_sub(paused_at);
        tokio::time::sleep(LONG.saturating_sub(paused_for)).await;
    }
    // Calls that wait for the sleeper itself: it reads them with the routes of a time when it had the devices.
    let by_sleeper = testbed.open_loop(slice::from_ref(&sleeper), &moving, AWAKE)?;
    // Its own callers it may go on to serve, unless it is to be fenced.
    if testbed.environment() == Environment::Fenced {
        testbed.background.call_through_home(&sleeper)?;
    }
    let waiting = wait_until("calls wait for it", SPREAD_TIMEOUT, async || {
        let mut calls = testbed.journal.calls();
        calls.retain(|call| call.through == sleeper.name && call.ended.is_none());
        ensure!(!calls.is_empty(), "no call came");
        Ok(calls.len())
    })
    .await?;
    let woke_at = testbed.journal.now();
    sleeper.resume()?;
    tokio::time::sleep(AWAKE).await;
    join_all(sleep_calls).await;
    open_loop.ended().await;
    by_sleeper.ended().await;

    let mut violations = testbed.check(load).await;
    // No device had a reason to move again.
    let stolen = moving.iter().filter(|device| !testbed.back_after(&[(*device).clone()], woke_at).is_empty());
    violations.extend(stolen.map(|device| {
        Violation::of(
            "no_session_is_stolen",
            format!("{device} had to open again after {} woke", sleeper.name),
        )
    }));
    let calls = testbed.journal.calls();
    // The paused node's own callers, too: their connections outlive the pause.
    violations.extend(untyped(&calls, &moving, paused_at));
    violations.extend(disturbed(testbed, &elsewhere, &through, paused_at));
    let ended_later = |call: &CallRecord| call.ended.as_ref().is_some_and(|(at, _)| *at > paused_at);
    let caught = calls.iter().filter(|call| moving.contains(&call.device_id) && call.sent_at < paused_at);
    let caught = caught.filter(|call| ended_later(call)).count();
    let left_behind = testbed.background.left_behind();
    let validity = Validity::when(caught > 0 && left_behind > 0 && waiting > 0, || {
        let waited = format!("{waiting} waited for {}", sleeper.name);
        format!("{caught} calls were in flight, {left_behind} to a stream that was left, {waited}")
    });
    Ok(RunReport::new(validity, violations)
        .loss_detection(&calls, &through, &sleeper, &moving, paused_at)
        .counted("paused for a minute", usize::from(testbed.is_unhurried), 1)
        .measured("device back", testbed.back_after(&moving, paused_at)))
}
