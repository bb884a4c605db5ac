//! Broadcasts: one call to every connected device that matches a group and labels.
//!
//! [`BroadcastDriver::prepare`] lists the matching devices at a single registry index. [`BroadcastDriver::run`] then
//! calls them as the [`Schedule`] directs and streams each result to the reader, followed by a
//! summary. Each device gets an ordinary call, with its own epoch check, deadline and accounting.
//! All calls run in one task, which stops when the reader is dropped.
//!
//! Forwarding the broadcast once per node would send fewer copies of the payload over the links. However, a small
//! call costs a link far less than a device's connection, and the holder would need per-broadcast state and a second
//! protocol to clean up after a lost link or caller.

mod schedule;
mod targets;

use std::{
    collections::{HashMap, VecDeque},
    future::poll_fn,
    iter::{from_fn, once},
    ops::ControlFlow,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use compact_str::CompactString;
use futures::{
    FutureExt,
    future::{Fuse, join},
};
use rollcall_registry::{
    Registrar,
    model::ids::{DEFAULT_NAMESPACE, LogIndex},
    view::DeviceSelector,
};
use rollcall_transport::MemoryBudget;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep_until},
};

use self::{
    schedule::{Attempt, Bounds, FailureAction, Schedule, Step, Target, pacer::Pacer, window::Window},
    targets::Targets,
};
use super::{choose::no_device, engine::Engine, pipeline::Pipeline};
use crate::{
    config::RouterConfig,
    limits,
    model::{
        broadcast::{Broadcast, BroadcastEvent, DeviceGate, Offline, Summary},
        call::{Call, CallKind, Reply},
        outcome::{Failure, Outcome, Reason, Stage},
    },
};

/// Interval at which calls in flight are checked against the broadcast's `DeviceGate`. It is short
/// because a new `deny` rule must cancel matching calls within a second.
const GATE_INTERVAL: Duration = Duration::from_millis(500);

/// Drives a broadcast whose target devices have been determined.
pub(crate) struct BroadcastDriver {
    /// Template for the per-device calls, without a device ID.
    call: Call,
    device_timeout: Duration,
    deadline: Instant,
    targets: Targets,
    pub(crate) offline: Offline,
    index: LogIndex,
    schedule: Schedule,
    /// Results that the reader has not consumed yet, each with the size charged to the schedule.
    results: VecDeque<(BroadcastEvent, u64)>,
    gate: Option<Arc<dyn DeviceGate>>,
    /// The failure to report for each call that `gate` cancelled, by tag. An entry is removed when
    /// the pipeline reports the end of its call.
    cancelled: HashMap<u64, Failure>,
    node: CompactString,
    memory: MemoryBudget,
    _permit: Permit,
}

impl BroadcastDriver {
    /// Validates `broadcast` and lists its target devices at a single registry index.
    ///
    /// # Errors
    /// See [`crate::Router::broadcast`].
    pub(crate) async fn prepare<R: Registrar>(
        engine: &Engine<R>,
        broadcast: Broadcast,
    ) -> Result<Self, Failure> {
        let node = CompactString::from(engine.context.config.node_name.as_str());
        let failed = |failure: Failure| failure.on_node(node.clone());
        let permit = Permit::take(engine).map_err(failed)?;
        engine.check(&broadcast.payload).map_err(failed)?;
        engine.reach(broadcast.min_index, broadcast.deadline).await.map_err(failed)?;
        let (targets, offline, index) = find(engine, &broadcast).await.map_err(failed)?;
        let pacer = Pacer::new(broadcast.rate_per_second.unwrap_or(u32::MAX), limits::BROADCAST_SLACK);
        let schedule = Schedule::new(
            targets.len(),
            broadcast.deadline,
            pacer,
            bounds(&broadcast, &engine.context.config),
        );
        Ok(Self {
            device_timeout: broadcast.device_timeout,
            deadline: broadcast.deadline,
            gate: broadcast.gate.clone(),
            cancelled: HashMap::new(),
            call: template(broadcast),
            targets,
            offline,
            index,
            schedule,
            results: VecDeque::new(),
            node,
            memory: engine.context.config.memory.clone(),
            _permit: permit,
        })
    }

    /// Returns the number of target devices.
    pub(crate) fn targets(&self) -> u32 {
        self.targets.len()
    }

    /// Returns the registry index at which the targets were listed.
    pub(crate) fn index(&self) -> LogIndex {
        self.index
    }

    /// Calls the devices until each has a result or the receiver of `events` is dropped.
    pub(crate) async fn run<R: Registrar>(
        mut self,
        engine: Arc<Engine<R>>,
        events: mpsc::Sender<BroadcastEvent>,
    ) {
        let mut calls = Pipeline::new(Arc::clone(&engine));
        let mut catching_up = pin!(Fuse::terminated());
        let mut gate_due = Instant::now() + GATE_INTERVAL;
        loop {
            let wake = match self.schedule.step(Instant::now()) {
                Step::Send(attempt) => {
                    self.send(attempt, &mut calls);
                    continue;
                }
                Step::GiveUp(target) => {
                    self.give_up(target);
                    continue;
                }
                Step::CatchUp => {
                    catching_up.set(join(engine.peers.caught_up(), requeue()).fuse());
                    continue;
                }
                Step::Wait(wake) => wake,
                Step::Over => {
                    // Sending fails only if the reader is gone, and then the summary is not needed.
                    let _ = events.send(BroadcastEvent::Summary(self.summary())).await;
                    return;
                }
            };
            let (has_results, has_gate) = (!self.results.is_empty(), self.gate.is_some());
            let wake_at = wake.unwrap_or(self.deadline);
            tokio::select! {
                () = poll_fn(|cx| self.poll_results(&mut calls, cx)) => {}
                _ = &mut catching_up => self.schedule.caught_up(),
                () = sleep_until(gate_due), if has_gate => {
                    self.cancel_excluded(&mut calls);
                    gate_due = Instant::now() + GATE_INTERVAL;
                }
                permit = events.reserve(), if has_results => {
                    let Ok(permit) = permit else { return };
                    for permit in once(permit).chain(from_fn(|| events.try_reserve().ok())) {
                        let Some((event, bytes)) = self.results.pop_front() else { break };
                        permit.send(event);
                        self.schedule.taken(bytes);
                    }
                }
                () = sleep_until(wake_at), if wake.is_some() => {}
                () = events.closed() => return,
            }
        }
    }

    /// Processes the calls that have ended. Returns `Ready` if there were any.
    fn poll_results<R: Registrar>(&mut self, calls: &mut Pipeline<R>, cx: &mut Context<'_>) -> Poll<()> {
        let mut progress = Poll::Pending;
        while let Poll::Ready(finished) = calls.poll_ended(cx) {
            let result = self.cancelled.remove(&finished.tag).map_or(finished.result, Err);
            self.ended(attempt_of(finished.tag), result);
            progress = Poll::Ready(());
        }
        progress
    }

    fn send<R: Registrar>(&mut self, attempt: Attempt, calls: &mut Pipeline<R>) {
        let device_id = self.targets.id(attempt.target);
        match self.gate.as_ref().and_then(|gate| gate.refuses(device_id)) {
            Some(failure) => self.ended(attempt, Err(self.attribute(failure, attempt.target))),
            None => calls.start(tag_of(attempt), self.call_of(attempt.target)),
        }
    }

    fn cancel_excluded<R: Registrar>(&mut self, calls: &mut Pipeline<R>) {
        let Some(gate) = &self.gate else { return };
        let excluded = calls.in_flight().filter_map(|(tag, _)| {
            let target = attempt_of(tag).target;
            Some((tag, self.attribute(gate.cancels(self.targets.id(target))?, target)))
        });
        for (tag, failure) in excluded.collect::<Vec<_>>() {
            calls.cancel(tag);
            self.cancelled.insert(tag, failure);
        }
    }

    /// Adds the device ID and this node's name to a failure that did not come from the engine.
    fn attribute(&self, failure: Failure, target: Target) -> Failure {
        failure.on_device(self.targets.id(target)).on_node(self.node.clone())
    }

    fn call_of(&self, target: Target) -> Call {
        let arrived = Instant::now();
        Call {
            device_id: Some(self.targets.id(target).into()),
            arrived,
            deadline: self.deadline.min(arrived + self.device_timeout),
            ..self.call.clone()
        }
    }

    fn ended(&mut self, attempt: Attempt, result: Result<Reply, Failure>) {
        let bytes = match &result {
            Ok(reply) => {
                let bytes = reply.payload.len() as u64;
                self.schedule.answered(bytes);
                bytes
            }
            Err(failure) => match self.schedule.failed(attempt, failure, Instant::now()) {
                FailureAction::Again => return,
                FailureAction::Result => 0,
            },
        };
        self.result(attempt.target, result, bytes);
    }

    fn give_up(&mut self, target: Target) {
        let failure = Failure::deadline(Stage::Queue, Outcome::NotExecuted);
        self.result(target, Err(self.attribute(failure, target)), 0);
    }

    fn result(&mut self, target: Target, result: Result<Reply, Failure>, bytes: u64) {
        let device_id = self.targets.id(target).into();
        let result = result.map(|reply| Reply { payload: self.memory.hold(reply.payload), ..reply });
        self.results.push_back((BroadcastEvent::Result { device_id, result }, bytes));
    }

    fn summary(&self) -> Summary {
        let counts = self.schedule.counts();
        Summary {
            targets: u64::from(self.targets.len()),
            answered: counts.answers(),
            failed: Outcome::ALL.map(|outcome| counts.failures(outcome)),
            reasons: counts.reasons().collect(),
            total: self.call.arrived.elapsed(),
        }
    }
}

/// Moves the task behind those that are ready, such as the connections of the local devices that were just called.
/// Tokio's `yield_now` may resume before them.
async fn requeue() {
    poll_fn(|cx| {
        cx.waker().wake_by_ref();
        Poll::Ready(())
    })
    .await;
    futures::pending!();
}

/// Packs an attempt into a pipeline tag: the attempt number in the high 32 bits, the target index
/// in the low 32 bits.
fn tag_of(attempt: Attempt) -> u64 {
    u64::from(attempt.number) << 32 | u64::from(attempt.target)
}

/// The inverse of [`tag_of`].
fn attempt_of(tag: u64) -> Attempt {
    Attempt { target: (tag & u64::from(u32::MAX)) as u32, number: (tag >> 32) as u32 }
}

/// Counts a running broadcast against `limits::BROADCASTS` until dropped.
struct Permit {
    running: Arc<AtomicUsize>,
    gauge: metrics::Gauge,
}

impl Permit {
    fn take<R>(engine: &Engine<R>) -> Result<Self, Failure> {
        let running = Arc::clone(&engine.broadcasts);
        let gauge = engine.context.metrics.broadcasts.clone();
        gauge.increment(1.0);
        let before = running.fetch_add(1, Ordering::Relaxed);
        // If the limit is exceeded, dropping the permit undoes the increments above.
        let permit = Self { running, gauge };
        if before < limits::BROADCASTS {
            return Ok(permit);
        }
        let message = format!("too many concurrent broadcasts on this node (limit {})", limits::BROADCASTS);
        Err(Failure::not_executed(Reason::Overloaded, message).retry_after(limits::BROADCAST_RETRY_DELAY))
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.running.fetch_sub(1, Ordering::Relaxed);
        self.gauge.decrement(1.0);
    }
}

/// Lists the target devices. This scans every device record, so it runs on the blocking thread
/// pool.
async fn find<R: Registrar>(
    engine: &Engine<R>,
    broadcast: &Broadcast,
) -> Result<(Targets, Offline, LogIndex), Failure> {
    let view = engine.registry.view().clone();
    let (namespace, group, labels) =
        (broadcast.namespace.clone(), broadcast.group.clone(), broadcast.labels.clone());
    let among = broadcast.among.clone();
    let found = tokio::task::spawn_blocking(move || {
        let labels: Vec<(&str, &str)> =
            labels.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
        let group = (!group.is_empty()).then_some(group.as_str());
        let selector = DeviceSelector { namespace: &namespace, group, labels: &labels };
        let mut targets = Targets::default();
        let mut offline = Offline::default();
        let index = view.visit_enabled(&selector, |device, is_connected| {
            if among.as_ref().is_none_or(|among| among.contains(device)) {
                if is_connected {
                    return targets.add(device);
                }
                offline.add(device);
            }
            ControlFlow::Continue(())
        });
        targets.shrink();
        offline.device_ids.sort_unstable();
        (targets, offline, index)
    });
    let (targets, offline, index) = found
        .await
        .map_err(|_stopping| Failure::not_executed(Reason::ShuttingDown, "the node is shutting down"))?;
    if targets.overflowed() {
        let message =
            format!("more than {} devices match the broadcast; use labels to select fewer", targets.len());
        return Err(Failure::not_executed(Reason::Overloaded, message));
    }
    match (targets.len(), offline.count) {
        (0, 0) => Err(no_device()),
        (0, count) => Err(Failure::not_executed(
            Reason::NoDevice,
            format!("no matching device is connected; offline devices: {count}"),
        )),
        _ => Ok((targets, offline, index)),
    }
}

fn bounds(broadcast: &Broadcast, config: &RouterConfig) -> Bounds {
    // All broadcasts together may take half of the calls that the node has room for.
    let room = (config.memory.limit() / 2 / limits::CALL_STATE_BYTES).min(config.calls_in_flight as u64);
    let max = (room / 2 / limits::BROADCASTS as u64).min(limits::MAX_BROADCAST_IN_FLIGHT.into()) as u32;
    let window = match broadcast.in_flight {
        Some(calls) => Window::fixed(calls.clamp(1, limits::MAX_BROADCAST_IN_FLIGHT)),
        None => Window::growing(2 * limits::BROADCAST_BATCH, max, broadcast.payload.len() as u64),
    };
    Bounds {
        window,
        batch: limits::BROADCAST_BATCH,
        held_bytes: limits::BROADCAST_HELD_BYTES,
        again: limits::BROADCAST_AGAIN,
        attempts: limits::BROADCAST_ATTEMPTS,
        pause: limits::BROADCAST_RETRY_DELAY,
    }
}

fn template(broadcast: Broadcast) -> Call {
    let namespace = if broadcast.namespace.is_empty() {
        CompactString::const_new(DEFAULT_NAMESPACE)
    } else {
        broadcast.namespace
    };
    Call {
        namespace,
        group: broadcast.group,
        action: broadcast.action,
        device_id: None,
        among: None,
        closed_groups: None,
        payload: broadcast.payload,
        headers: broadcast.headers,
        caller: broadcast.caller,
        labels: broadcast.labels,
        affinity_key: None,
        failed_attempts: None,
        handler_start: None,
        abandoned_at_device: None,
        request_id: broadcast.request_id,
        idempotent: broadcast.idempotent,
        accept_gzip: false,
        kind: CallKind::Plain,
        connect_wait: Duration::ZERO,
        min_index: LogIndex(0),
        arrived: broadcast.arrived,
        deadline: broadcast.deadline,
    }
}
