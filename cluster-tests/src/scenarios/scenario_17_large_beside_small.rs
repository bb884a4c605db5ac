//! Scenario 17: 500 KB replies and 20 s calls run alongside small calls. No call may fail, and the
//! latency of small calls may at most double.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use anyhow::Context;
use bytes::Bytes;
use futures::FutureExt;
use rollcall_proto::api::InvokeRequest;
use rollcall_testkit::load::ClosedLoop;
use tokio::{task::JoinSet, time::timeout};

use super::{
    Limit, RunReport, Scenario, Target, Validity,
    scenario_01_follower_killed::{ended_after, failures},
};
use crate::{
    DeviceBuilder, HEAL_TIMEOUT, call,
    history::CallRecord,
    invariants::Violation,
    testbed::{Environment, LoadPlan, TestBed},
};

const REPLY_BYTES: usize = 500_000;
/// The number of callers that request large replies.
const LARGE_CALLERS: usize = 4;
/// The number of long-running calls that are in flight at the same time.
const LONG_CALLS: usize = 50;
/// The delay between one caller's large calls. It limits the total to about 50 MB/s, which leaves
/// CPU for other calls on two cores.
const PACE: Duration = Duration::from_millis(40);
/// The duration of the baseline phase, which has only small calls.
const BASELINE_DURATION: Duration = Duration::from_secs(2);
/// The duration of the phase in which all three kinds of call run concurrently.
const MIXED_DURATION: Duration = Duration::from_secs(4);

pub(super) const SCENARIO: Scenario = Scenario {
    number: 17,
    event: "500 KB replies and 20 s calls beside small ones",
    environments: &[Environment::Loopback],
    valid_runs_wanted: 20,
    targets: &[Target { sample: "call beside large ones", most: Limit::Times(2, "call in calm") }],
    run_once: |testbed| run_once(testbed).boxed_local(),
};

async fn run_once(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    let (_, caller, holder) = testbed.cluster.leader_and_two_others().await?;
    let name = format!("large-{:?}", testbed.journal.now());
    let device = DeviceBuilder::new(&name, "large").capacity(256).attach(&[holder.device_url()]).await?;
    testbed.cluster.caught_up(crate::SPREAD_TIMEOUT).await?;
    let small = testbed.devices_on(&holder.name);
    let load = testbed.load(LoadPlan::new(vec![caller.clone()], small)).await?;
    let baseline_from = testbed.journal.now();
    tokio::time::sleep(BASELINE_DURATION).await;

    let from = testbed.journal.now();
    let reply_bytes = Arc::new(AtomicUsize::new(0));
    let (mut long_calls, mut large_callers) = (JoinSet::new(), ClosedLoop::default());
    let api = caller.api()?;
    let request = |action: &str, payload: usize| InvokeRequest {
        device_id: name.clone(),
        payload: Bytes::from(payload.to_string()),
        ..call("large", action)
    };
    for _ in 0..LONG_CALLS {
        let (api, long) = (api.clone(), request("sleep", 20_000));
        long_calls.spawn(async move { api.call(long).await });
    }
    for _ in 0..LARGE_CALLERS {
        let (api, large) = (caller.api()?, request("blob", REPLY_BYTES));
        let reply_bytes = reply_bytes.clone();
        large_callers.spawn_fn(PACE, move |_| {
            let (api, large, reply_bytes) = (api.clone(), large.clone(), reply_bytes.clone());
            async move {
                reply_bytes.fetch_add(api.call(large).await?.payload.len(), Relaxed);
                Ok(())
            }
        });
    }
    tokio::time::sleep(MIXED_DURATION).await;
    let until = testbed.journal.now();
    let long_running = device.running();
    let mut violations = Vec::new();
    let stopped =
        timeout(HEAL_TIMEOUT, large_callers.stop()).await.context("timed out waiting for a large reply");
    if let Err(error) = stopped.and_then(|calls| calls) {
        violations.push(Violation::of("no_call_fails", format!("{error:#}")));
    }
    // Dropping the tasks cancels the calls.
    drop(long_calls);
    violations.extend(testbed.check(load).await);
    device.shutdown().await;

    let calls = testbed.journal.calls();
    let within = |from: Duration, to: Duration| {
        calls
            .iter()
            .filter(move |call| call.sent_at > from && call.sent_at < to && call.is_quick())
            .collect::<Vec<_>>()
    };
    let took = |calls: &[&CallRecord]| calls.iter().filter_map(|call| call.took()).collect::<Vec<_>>();
    let (baseline, mixed) = (within(baseline_from, from), within(from, until));
    violations.extend(failures(&ended_after(&calls, from)));
    let reply_bytes = reply_bytes.load(Relaxed);
    let validity = Validity::when(
        reply_bytes >= 4 * REPLY_BYTES && long_running >= LONG_CALLS && mixed.len() >= 20,
        || {
            format!(
                "{reply_bytes} bytes of large replies, {long_running} long-running calls, {} small calls",
                mixed.len()
            )
        },
    );
    Ok(RunReport::new(validity, violations)
        .measured("call in calm", took(&baseline))
        .measured("call beside large ones", took(&mixed)))
}
