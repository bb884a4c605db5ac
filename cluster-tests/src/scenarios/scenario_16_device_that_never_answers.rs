//! Scenario 16: one device reads slowly, another stops reading, and neither ever answers. Only calls to them fail.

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

/// Calls to each of the two, one after the other. It is also their capacity, so that the node writes as long as their streams
/// have room: an unread stream has room for three.
const CALLS: u32 = 60;
const PAYLOAD_BYTES: usize = 20_000;
/// The pause between two of them, so that their own work does not slow other calls down.
const PACE: Duration = Duration::from_millis(5);
/// Longer than two heartbeats: by then the node has given up the device that does not read.
const TIMEOUT: prost_types::Duration = prost_types::Duration { seconds: 3, nanos: 0 };
/// As long as the failing calls take, so that both phases have as many calls to compare.
const CALM: Duration = Duration::from_secs(3);
/// How long the slow one takes for each frame.
const SLOWLY: Duration = Duration::from_millis(50);
/// How often the other one says that it is alive: more often than its node asks.
const TALKS_EVERY: Duration = Duration::from_millis(250);

/// The scenario. Other calls should not become slower. The target is a factor of two, because on two shared cores the p99 of two
/// halves of one calm phase differs as much. Both halves are measured, so that results show the noise of their run.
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
    let [slow, deaf] = names.each_ref().map(|name| RawProfile::new(name, "mute").capacity(CALLS));
    let (slow, _) = RawDevice::attached(&holder.device_url(), &slow).await?;
    let (deaf, _) = RawDevice::attached(&holder.device_url(), &deaf).await?;
    testbed.cluster.caught_up(SPREAD_TIMEOUT).await?;
    let background = testbed.devices_on(&holder.name);
    let load = testbed.load(LoadPlan::new(vec![caller.clone()], background)).await?;
    let (taken, mut devices) = (Arc::new(AtomicUsize::new(0)), JoinSet::new());
    devices.spawn(read_slowly(slow, taken.clone()));
    devices.spawn(only_talk(deaf));
    let calm_from = testbed.journal.now();
    sleep(CALM).await;

    let lost = metric(&holder, LOST).await?;
    let from = testbed.journal.now();
    let ended = call_in_vain(&caller, &names).await?;
    let until = testbed.journal.now();
    let given_up = metric(&holder, LOST).await? - lost;
    drop(devices);
    // Neither says goodbye: the node keeps their calls until they can no longer return.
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
    let (met, taken) = (within(from, until), taken.load(Relaxed));
    let [calm, calm_again] =
        [(calm_from, calm_from + CALM / 2), (calm_from + CALM / 2, from)].map(|(from, to)| within(from, to));
    let validity = Validity::when(taken > 0 && given_up > 0.0 && met.len() >= 20, || {
        format!("one took {taken} calls, {given_up} were given up, {} others met it", met.len())
    });
    Ok(RunReport::new(validity, violations)
        .measured("call in calm", calm)
        .measured("call in calm again", calm_again)
        .measured("call beside it", met))
}

/// Sessions whose connection broke. For a device that sends all the time, the only reason is that it did not read.
const LOST: &str = "rollcall_device_sessions_lost_total";

/// Calls each of these devices as often as it takes calls at once; how all of that ended.
async fn call_in_vain(caller: &Node, names: &[String]) -> anyhow::Result<Vec<Result<(), Ending>>> {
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

/// A call to a device that never answers must fail with a reason from the gateway.
fn wrong(ended: &Result<(), Ending>) -> Option<Violation> {
    match ended {
        Ok(()) => Some(Violation::of("only_answers_are_answers", "it never answered")),
        Err(Ending::Refused { .. }) => None,
        Err(other) => Some(Violation::of("failures_are_typed", format!("{other:?}"))),
    }
}

/// Answers pings, takes what it is sent slowly, and says nothing.
async fn read_slowly(mut device: RawDevice, taken: Arc<AtomicUsize>) {
    while let Ok(Some((_, frame))) = device.recv_within(2 * CALM).await {
        taken.fetch_add(usize::from(matches!(frame, Frame::Call(_))), Relaxed);
        sleep(SLOWLY).await;
    }
}

/// Says that it is alive, and reads nothing.
async fn only_talk(device: RawDevice) {
    loop {
        // Its node may have ended the stream; a device that does not read never learns that.
        let _ = device.send(0, attach_request::Frame::Pong(Pong::default()));
        sleep(TALKS_EVERY).await;
    }
}
