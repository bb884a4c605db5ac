//! Scenario 3: the holder of called devices is killed. New calls to them must fail quickly with a
//! reason. The devices must attach to other nodes and deliver the replies of the calls that were
//! running.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::ensure;
use futures::{FutureExt, future::join_all};

use super::{
    Limit, RunReport, Scenario, Target, Validity,
    bystanders::disturbed,
    loss_detection::{TARGETS, open_loop_calls},
    records::{Newcomers, lost_records},
    scenario_01_follower_killed::ended_after,
};
use crate::{
    Node,
    history::{CallRecord, Ending},
    invariants::Violation,
    testbed::{CallCounters, Environment, LoadPlan, TestBed, connect_pause},
};

/// The duration of the calls that are in flight when the holder is killed.
pub(super) const LONG_CALL: Duration = Duration::from_millis(1_500);

/// The target for reattaching: the agent's first backoff plus a margin.
pub(super) const BACK: Duration = Duration::from_millis(2_200);

pub(super) const SCENARIO: Scenario = Scenario {
    number: 3,
    event: "the holder killed (kill -9)",
    environments: &[Environment::Loopback],
    valid_runs_wanted: 20,
    targets: &[TARGETS[0], TARGETS[1], Target { sample: "device back", most: Limit::Of(BACK) }],
    run_once: |testbed| {
        async move {
            let victim = testbed.follower().await?;
            kill_holder(testbed, victim, 0).await
        }
        .boxed_local()
    },
};

/// Kills a node that holds devices and checks the result. The run is valid only if the term
/// increases by at least `elections`.
pub(super) async fn kill_holder(
    testbed: &mut TestBed,
    victim: Arc<Node>,
    elections: u64,
) -> anyhow::Result<RunReport> {
    let lost = testbed.devices_on(&victim.name);
    ensure!(!lost.is_empty(), "{} holds no device", victim.name);
    let all = testbed.device_ids();
    let (through, elsewhere) = (testbed.others(&victim), testbed.devices_not_on(&victim.name));
    let term = through[0].api()?.cluster().await?.term;
    let counted = CallCounters::read(&through).await?;
    let load = testbed.load(LoadPlan::new(through.clone(), all)).await?;
    let sleep_calls = testbed.sleep_calls(&through[0], &lost, LONG_CALL).await?;

    let newcomers = Newcomers::attach(&through[0], &format!("new-{:?}", testbed.journal.now())).await?;
    let killed_at = testbed.journal.now();
    let since = Instant::now();
    victim.kill9()?;
    let acknowledged = newcomers.leave();
    let open_loop = open_loop_calls(testbed, &through, &lost)?;
    let pause = connect_pause(&through[0], since, &format!("probe-{killed_at:?}")).await?;
    testbed.all_back(&lost, killed_at).await?;
    join_all(sleep_calls).await;
    open_loop.ended().await;
    let term_after = through[0].api()?.cluster().await?.term;
    victim.start()?;

    let mut violations = testbed.check(load).await;
    violations.extend(counted.check(testbed).await?);
    let calls = testbed.journal.calls();
    violations.extend(untyped(&calls, &lost, killed_at));
    violations.extend(without_replay(&calls, &lost, killed_at));
    violations.extend(disturbed(testbed, &elsewhere, &through, killed_at));
    violations.extend(lost_records(testbed, &acknowledged).await?);
    let affected = in_flight(&calls, &lost, killed_at);
    let validity = Validity::when(affected >= lost.len() && term_after >= term + elections, || {
        format!("{affected} calls were in flight; term changed from {term} to {term_after}")
    });
    Ok(RunReport::new(validity, violations)
        .measured("connect pause", [pause])
        .loss_detection(&calls, &through, &victim, &lost, killed_at)
        .measured("device back", testbed.back_after(&lost, killed_at)))
}

/// Counts the calls to `devices` that were in flight at `at`.
pub(super) fn in_flight(calls: &[CallRecord], devices: &[String], at: Duration) -> usize {
    let sent = ended_after(calls, at).into_iter().filter(|call| call.sent_at < at);
    sent.filter(|call| devices.contains(&call.device_id)).count()
}

/// Returns a violation for each long call that got no reply after its holder was lost. The devices
/// return in time to replay their replies.
pub(super) fn without_replay(calls: &[CallRecord], devices: &[String], since: Duration) -> Vec<Violation> {
    let ran =
        calls.iter().filter(|call| call.request_id.starts_with("nap-") && devices.contains(&call.device_id));
    let ran = ran.filter(|call| call.ended.as_ref().is_none_or(|(at, _)| *at > since));
    ran.filter(|call| !matches!(call.ending(), Some(Ending::Replied { .. })))
        .map(|call| Violation::of("answers_outlive_their_holder", format!("{call:?}")))
        .collect()
}

/// Returns a violation for each call to `devices` that ended with neither a reply nor a failure
/// reason from the gateway.
pub(super) fn untyped(calls: &[CallRecord], devices: &[String], since: Duration) -> Vec<Violation> {
    let affected = calls.iter().filter(|call| devices.contains(&call.device_id));
    let affected = affected.filter(|call| call.ended.as_ref().is_some_and(|(at, _)| *at > since));
    affected
        .filter(|call| matches!(call.ending(), Some(Ending::Lost { .. })))
        .map(|call| Violation::of("failures_are_typed", format!("{call:?}")))
        .collect()
}
