//! Scenario 16: one device reads slowly, another stops reading, and neither replies. Only calls to
//! these two may fail, and other calls must not slow down.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::FutureExt;
use rollcall_proto::{
    api::{DisconnectDeviceRequest, InvokeRequest},
    device::{Pong, attach_request, attach_response::Frame},
};
use tokio::{
    task::JoinSet,
    time::{interval, sleep},
};

use super::{
    Limit, RunReport, Scenario, Target, Validity,
    scenario_01_follower_killed::{ended_after, failures},
};
use crate::{
    Node, RawDevice, RawProfile, SPREAD_TIMEOUT, call,
    history::{CallRecord, Ending},
    invariants::Violation,
    metric,
    testbed::{Environment, LoadPlan, TestBed},
};

/// The number of calls to each of the two devices, and also their capacity. The node therefore
/// writes calls until flow control blocks it, because their payloads exceed the HTTP/2 window of a
/// stream that is not read.
const CALLS: u32 = 60;
const PAYLOAD_BYTES: usize = 60_000;
/// The delay between these calls, so that sending them does not slow down other calls.
const PACE: Duration = Duration::from_millis(5);
/// The timeout of calls to the two devices. It exceeds two heartbeats, after which the node has
/// dropped the device that does not read.
const TIMEOUT: prost_types::Duration = prost_types::Duration { seconds: 4, nanos: 0 };
/// The baseline phase lasts as long as the failing calls, so that both phases have similar sample
/// counts.
const BASELINE_DURATION: Duration = Duration::from_secs(4);
/// The slow device's delay per frame.
const READ_DELAY: Duration = Duration::from_millis(50);
/// The interval of the non-reading device's pongs, shorter than the node's ping interval.
const PONG_INTERVAL: Duration = Duration::from_millis(250);

/// The latency target is a factor of two, because on two shared cores the p99 differs that much
/// between two halves of the baseline phase. Both halves are reported to show the noise of a run.
pub(super) const SCENARIO: Scenario = Scenario {
    number: 16,
    event: "a device that reads slowly or never answers",
    environments: &[Environment::Loopback],
    valid_runs_wanted: 20,
    targets: &[Target { sample: "call beside it", most: Limit::Times(2, "call in calm") }],
    run_once: |testbed| run_once(testbed).boxed_local(),
};

async fn run_once(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    let (_, caller, holder) = testbed.cluster.leader_and_two_others().await?;
    let names = ["slow", "deaf"].map(|name| format!("{name}-{:?}", testbed.journal.now()));
    let [slow, non_reading] = names.each_ref().map(|name| RawProfile::new(name, "mute").capacity(CALLS));
    let (slow, _) = RawDevice::attached(&holder.device_url(), &slow).await?;
    let (non_reading, _) = RawDevice::attached(&holder.device_url(), &non_reading).await?;
    testbed.cluster.caught_up(SPREAD_TIMEOUT).await?;
    let background = testbed.devices_on(&holder.name);
    let load = testbed.load(LoadPlan::new(vec![caller.clone()], background)).await?;
    let (taken, mut devices) = (Arc::new(AtomicUsize::new(0)), JoinSet::new());
    devices.spawn(read_slowly(slow, taken.clone()));
    devices.spawn(send_without_reading(non_reading));
    let baseline_from = testbed.journal.now();
    sleep(BASELINE_DURATION).await;

    let lost = metric(&holder, SESSIONS_LOST).await?;
    let from = testbed.journal.now();
    let ended = call_unresponsive(&caller, &names).await?;
    let until = testbed.journal.now();
    let sessions_lost = metric(&holder, SESSIONS_LOST).await? - lost;
    drop(devices);
    // Disconnect both devices explicitly. They never detach, so the node would otherwise keep their
    // calls until the resume window ends.
    for device_id in names {
        let request = DisconnectDeviceRequest { device_id, ..Default::default() };
        let _gone_already = caller.api()?.registry.disconnect_device(request).await;
    }

    let mut violations: Vec<_> = ended.iter().filter_map(wrong).collect();
    violations.extend(testbed.check(load).await);
    let calls = testbed.journal.calls();
    violations.extend(failures(&ended_after(&calls, from)));
    let within = |from: Duration, to: Duration| {
        let quick =
            calls.iter().filter(move |call| call.sent_at > from && call.sent_at < to && call.is_quick());
        quick.filter_map(CallRecord::took).collect::<Vec<_>>()
    };
    let (during_fault, taken) = (within(from, until), taken.load(Relaxed));
    let [baseline, second_baseline] = [
        (baseline_from, baseline_from + BASELINE_DURATION / 2),
        (baseline_from + BASELINE_DURATION / 2, from),
    ]
    .map(|(from, to)| within(from, to));
    let validity = Validity::when(taken > 0 && sessions_lost > 0.0 && during_fault.len() >= 20, || {
        format!(
            "the slow device read {taken} calls, {sessions_lost} sessions were lost, {} other calls overlapped",
            during_fault.len()
        )
    });
    Ok(RunReport::new(validity, violations)
        .measured("call in calm", baseline)
        .measured("call in calm again", second_baseline)
        .measured("call beside it", during_fault))
}

/// The metric that counts sessions whose connection broke. A device that keeps sending loses its
/// connection only if it stops reading.
const SESSIONS_LOST: &str = "rollcall_device_sessions_lost_total";

/// Sends `CALLS` calls to each device in `names` and returns the results.
async fn call_unresponsive(caller: &Node, names: &[String]) -> anyhow::Result<Vec<Result<(), Ending>>> {
    let (api, mut waiting, mut pace) = (caller.api()?, JoinSet::new(), interval(PACE));
    for name in (0..CALLS).flat_map(|_| names) {
        pace.tick().await;
        let request = InvokeRequest {
            device_id: name.clone(),
            payload: Bytes::from(vec![b'x'; PAYLOAD_BYTES]),
            timeout: Some(TIMEOUT),
            ..call("mute", "echo")
        };
        let api = api.clone();
        waiting.spawn(async move { api.call(request).await.map(|_| ()).map_err(Ending::of_failure) });
    }
    Ok(waiting.join_all().await)
}

/// Returns a violation unless the call failed with a reason from the gateway.
fn wrong(ended: &Result<(), Ending>) -> Option<Violation> {
    match ended {
        Ok(()) => Some(Violation::of(
            "only_answers_are_answers",
            "a call succeeded although the device never replied",
        )),
        Err(Ending::Refused { .. }) => None,
        Err(other) => Some(Violation::of("failures_are_typed", format!("{other:?}"))),
    }
}

/// Reads frames slowly and responds to pings, but never replies to a call.
async fn read_slowly(mut device: RawDevice, taken: Arc<AtomicUsize>) {
    while let Ok(Some((_, frame))) = device.recv_within(2 * BASELINE_DURATION).await {
        taken.fetch_add(usize::from(matches!(frame, Frame::Call(_))), Relaxed);
        sleep(READ_DELAY).await;
    }
}

/// Sends pongs and never reads.
async fn send_without_reading(device: RawDevice) {
    loop {
        // The node may have closed the stream, which a device that does not read cannot detect.
        // A pong with the number 0 would claim that the device is receiving a large call.
        let _ = device.send(0, attach_request::Frame::Pong(Pong { number: 1 }));
        sleep(PONG_INTERVAL).await;
    }
}
