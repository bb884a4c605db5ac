//! Scenario 19: the origin is killed with idempotent calls in flight. Retries with the same request
//! ids through another node must join the running executions and receive their replies.

use std::time::Duration;

use anyhow::Context;
use futures::{FutureExt, future::join_all};

use super::{RunReport, Scenario, Validity, bystanders::disturbed};
use crate::{
    history::Ending,
    invariants::Violation,
    testbed::{Environment, LoadPlan, TestBed, sleep_call},
    wait_until,
};

const LONG_CALL: Duration = Duration::from_millis(3_000);

pub(super) const SCENARIO: Scenario = Scenario {
    number: 19,
    event: "the caller's node killed with calls in flight",
    environments: &[Environment::Loopback],
    valid_runs_wanted: 20,
    targets: &[],
    run_once: |testbed| run_once(testbed).boxed_local(),
};

async fn run_once(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    let killed = testbed.follower().await?;
    let others = testbed.others(&killed);
    let called = testbed.devices_not_on(&killed.name);
    let load = testbed.load(LoadPlan::new(others.clone(), called.clone())).await?;
    let sleep_calls: Vec<_> = called
        .iter()
        .map(|device| {
            let id = format!("again-{:?}-{device}", testbed.journal.now());
            rollcall_proto::api::InvokeRequest { idempotent: true, ..sleep_call(device, id, LONG_CALL) }
        })
        .collect();
    let first = sleep_calls
        .iter()
        .map(|sleep_call| testbed.send(&killed, sleep_call.clone()))
        .collect::<Result<Vec<_>, _>>()?;
    wait_until("all handlers have started", crate::SPREAD_TIMEOUT, async || {
        let executions = testbed.journal.executions();
        let runs = |id: &str| executions.iter().any(|execution| execution.request_id == id);
        sleep_calls
            .iter()
            .all(|sleep_call| runs(&sleep_call.request_id))
            .then_some(())
            .context("some handlers have not started")
    })
    .await?;
    let killed_at = testbed.journal.now();
    killed.kill9()?;
    join_all(first).await;
    let again = sleep_calls
        .iter()
        .map(|sleep_call| testbed.send(&others[0], sleep_call.clone()))
        .collect::<Result<Vec<_>, _>>()?;
    join_all(again).await;
    killed.start()?;

    let mut violations = testbed.check(load).await;
    violations.extend(disturbed(testbed, &called, &others, killed_at));
    let calls = testbed.journal.calls();
    let ours = || calls.iter().filter(|call| call.request_id.starts_with("again-"));
    let (first, again): (Vec<_>, Vec<_>) = ours().partition(|call| call.through == killed.name);
    let unanswered = again.iter().filter(|call| !call.ending().is_some_and(Ending::is_reply));
    violations.extend(unanswered.map(|call| Violation::of("the_repeat_is_answered", format!("{call:?}"))));
    let lost = first.iter().filter(|call| matches!(call.ending(), Some(Ending::Lost { .. }))).count();
    let validity = Validity::when(lost == sleep_calls.len() && lost > 0, || {
        format!("only {lost} of {} calls were interrupted", sleep_calls.len())
    });
    let answered = again.iter().filter_map(|call| call.took());
    Ok(RunReport::new(validity, violations).measured("repeat answered", answered))
}
