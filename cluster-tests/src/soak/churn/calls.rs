//! Open-loop call load with a mix of sizes and durations, sent as unary calls and on streams.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use rollcall_proto::{
    api::{BroadcastRequest, InvokeRequest, InvokeResponse, Reason},
    client::{CallError, CallStream, Client},
};
use rollcall_testkit::load::{Schedule, pace};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{
    devices,
    tally::ChurnEvent,
    targets::{GROUP, Targets},
};
use crate::soak::Soak;

/// The size of a large call's request and reply.
const LARGE_BYTES: usize = 500_000;
/// The duration of a long call, matching the longest calls in real workloads.
const LONG: Duration = Duration::from_secs(20);
/// The default call timeout.
const TIMEOUT: prost_types::Duration = prost_types::Duration { seconds: 30, nanos: 0 };
/// The timeout of calls that are meant to expire, and the time after which abandoned calls are
/// cancelled.
const SHORT: Duration = Duration::from_millis(100);
/// The lifetime of a caller, after which a new one with new connections replaces it.
const CALLER_LIFETIME: Duration = Duration::from_secs(20);
/// The delay before the next caller connects.
const RECONNECT_DELAY: Duration = Duration::from_millis(10);
/// The maximum number of calls in flight on one stream.
const STREAM_CREDITS: usize = 1_000;
/// One in this many calls is idempotent.
const IDEMPOTENT_ONE_IN: u64 = 4;
/// The delay between broadcasts.
const BROADCAST_EVERY: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Quick,
    Large,
    Long,
    Late,
    Abandoned,
}

impl Kind {
    /// Of every 100 calls, two are large, one is long, three time out and three are abandoned.
    fn of(number: u64) -> Self {
        match number % 100 {
            7 | 56 => Self::Large,
            20 => Self::Long,
            11 | 44 | 77 => Self::Late,
            17 | 50 | 83 => Self::Abandoned,
            _ => Self::Quick,
        }
    }
}

/// Unary calls or a call stream.
#[derive(Clone)]
enum CallMode {
    Unary(Client),
    OnStream(CallStream),
}

impl CallMode {
    async fn call(&self, request: InvokeRequest) -> Result<InvokeResponse, CallError> {
        match self {
            Self::Unary(client) => client.invoke(request).await,
            Self::OnStream(stream) => stream.call(request).await,
        }
    }
}

/// Runs one caller after another forever, each with a new client and stream.
pub(super) async fn call(targets: Arc<Targets>, soak: Soak) {
    let schedule = Schedule::constant(soak.calls_per_second.max(1).into(), CALLER_LIFETIME);
    let mut numbers = 0u64..;
    let mut calls = JoinSet::new();
    loop {
        sleep(RECONNECT_DELAY).await;
        let Ok(client) = targets.client() else { continue };
        let Ok(stream) = client.stream(STREAM_CREDITS).await else { continue };
        let Ok(mut due_calls) = pace::start(schedule.clone(), Instant::now()) else { continue };
        let modes = [CallMode::Unary(client), CallMode::OnStream(stream)];
        for (number, mode) in numbers.by_ref().zip(modes.iter().cycle()) {
            if due_calls.recv().await.is_none() {
                break;
            }
            calls.spawn(one(Arc::clone(&targets), mode.clone(), number, soak.devices));
            while calls.try_join_next().is_some() {}
        }
    }
}

async fn one(targets: Arc<Targets>, mode: CallMode, number: u64, devices: u32) {
    let kind = Kind::of(number);
    let answer = match kind {
        Kind::Abandoned => match timeout(SHORT, mode.call(request(kind, number, devices))).await {
            Ok(answer) => answer,
            Err(_) => return targets.tally.add(ChurnEvent::Abandoned),
        },
        Kind::Long => {
            targets.tally.add(ChurnEvent::Long);
            mode.call(request(kind, number, devices)).await
        }
        Kind::Quick | Kind::Large | Kind::Late => mode.call(request(kind, number, devices)).await,
    };
    match answer {
        Ok(_) => {
            targets.tally.add(ChurnEvent::Replied);
            if kind == Kind::Large {
                targets.tally.add(ChurnEvent::Large);
            }
        }
        Err(error) if error.reason == Reason::Deadline => targets.tally.add(ChurnEvent::Late),
        Err(error) => targets.tally.add_failure(error.reason),
    }
}

fn request(kind: Kind, number: u64, devices: u32) -> InvokeRequest {
    let (action, payload) = match kind {
        Kind::Quick => ("echo", Bytes::from(number.to_string())),
        Kind::Large => ("echo", Bytes::from(vec![b'l'; LARGE_BYTES])),
        Kind::Long | Kind::Late | Kind::Abandoned => ("sleep", Bytes::from(LONG.as_millis().to_string())),
    };
    // Half of the calls target a specific device, which may be detached.
    let named = (number / 2).is_multiple_of(2);
    let device = (number + number / 100) % u64::from(devices);
    InvokeRequest {
        device_id: if named { devices::name(device) } else { String::new() },
        idempotent: number.is_multiple_of(IDEMPOTENT_ONE_IN),
        timeout: if kind == Kind::Late { SHORT.try_into().ok() } else { Some(TIMEOUT) },
        payload,
        ..crate::call(GROUP, action)
    }
}

/// Broadcasts to all devices forever, abandoning every second broadcast after its first result.
pub(super) async fn broadcast(targets: Arc<Targets>) {
    for number in 0u64.. {
        targets.pause(BROADCAST_EVERY).await;
        let Ok(client) = targets.client() else { continue };
        let request = BroadcastRequest {
            group: GROUP.into(),
            action: "echo".into(),
            payload: Bytes::from_static(b"all"),
            ..Default::default()
        };
        let Ok(mut results) = client.broadcast(request).await else { continue };
        if number.is_multiple_of(2) {
            let _ = results.next().await;
            targets.tally.add(ChurnEvent::BroadcastLeft);
            continue;
        }
        while let Ok(Some(_)) = results.next().await {}
        targets.tally.add(ChurnEvent::Broadcast);
    }
}
