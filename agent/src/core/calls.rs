//! The call table: admits calls, tracks each until its result is sent, and retains results for
//! replay after a reconnect.
//!
//! An admitted call holds a permit, which is one unit of its device's capacity, and moves through
//! the stages of `Stage`: it receives its payload, runs, and waits for the transport to take the
//! result. The permit is released only then, so capacity also bounds the queued results.
//!
//! Within a connection a call is identified by its `Route`; across connections, by the token that
//! the node assigned to it. Losing the connection clears the route but does not stop the handler.

mod acks;
mod idempotent;
mod receiving;
mod reconnect;
mod streams;

use std::{
    collections::{BTreeMap, HashSet},
    time::Duration,
};

use hashbrown::HashMap;
use rollcall_proto::{
    device::{self as wire, RefusedReason, attach_request::Frame},
    duration::from_proto,
};
use rollcall_session::{
    Flow, ReceiveCredit,
    limits::{CHUNK_BYTES, STREAM_REQUESTS},
    stream::{self, StreamKind},
};

use self::{
    idempotent::{CallRef, Execution, Executions, IdempotentCall},
    receiving::PartialCall,
    streams::Streams,
};
use super::{
    call_result::{CallResult, ResultBody, ResultEncoder},
    effect::Effect,
    ended_calls::EndedCalls,
    incoming_call::IncomingCall,
    input::{CallId, ConnectionId, HandlerOutcome},
    replay_buffer::ReplayBuffer,
    token::Token,
    unacknowledged::Unacknowledged,
};

/// Identifies a call on a connection, and thereby where to send its result.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Route {
    pub(crate) connection: ConnectionId,
    pub(crate) slot: u32,
    pub(crate) tag: u64,
}

/// The built-in action that a node calls to check that handlers are responsive. It does not count
/// against the capacity; one such call can run at a time.
pub(crate) const HEALTH_ACTION: &str = "rollcall.health";
/// The wildcard action, whose handler receives calls that match no other action.
pub(crate) const ANY_ACTION: &str = "*";
const NOT_A_TUNNEL: &str = "is not a tunnel: its handler must be tcp:HOST:PORT or pipe:COMMAND";

/// The device and connection state needed to admit a call.
#[derive(Debug)]
pub(crate) struct Admission<'a> {
    pub(crate) device: usize,
    pub(crate) profile: &'a wire::Profile,
    /// The highest epoch (session number) that the device has held.
    pub(crate) newest: u64,
    pub(crate) max_payload: u64,
    pub(crate) stopping: Option<&'static str>,
    /// The device's actions that are tunnels.
    pub(crate) tunnels: &'a [String],
    /// The number of tunnels in addition to the capacity, or 0 if tunnels use the capacity.
    pub(crate) tunnel_capacity: u32,
}

#[derive(Debug)]
enum Stage {
    /// The payload is incomplete.
    Receiving(Box<PartialCall>),
    Running,
    /// A stream request is waiting for its reply.
    Held,
    /// The handler has been aborted, but has not finished yet.
    Stopping,
    /// The result is queued in the outbox.
    Replying(ResultBody),
}

/// The concurrency permit that a call holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Permit {
    /// One unit of the device's capacity.
    Ordinary,
    /// The permit reserved for health checks.
    Reserved,
    /// A permit for a stream request. Its caller repeats it after a reconnect, so neither the request
    /// nor its result is retained.
    StreamRequest,
    /// A permit for a call that opens a tunnel within the tunnel capacity. It shares the limit of stream
    /// requests, and the tunnel's record counts against that capacity.
    Tunnel,
}

#[derive(Debug)]
struct Entry {
    device: usize,
    permit: Permit,
    asked: CallRef,
    /// Retries of the same idempotent call that are waiting for this execution.
    joined: Vec<CallRef>,
    /// Set while the handler of an idempotent call is running.
    execution: Option<Box<Execution>>,
    stage: Stage,
}

/// The in-flight calls of all devices.
#[derive(Debug)]
pub(crate) struct Calls {
    table: HashMap<CallId, Entry>,
    tags: HashMap<Route, CallId>,
    /// The number of ordinary permits in use, indexed by device.
    busy: Vec<u32>,
    /// Devices with a health check in flight.
    checked: HashSet<usize>,
    /// The number of stream requests in flight, by device.
    stream_requests: HashMap<usize, u32>,
    streams: Streams,
    pub(crate) replay_buffer: ReplayBuffer,
    unacknowledged: BTreeMap<ConnectionId, Unacknowledged>,
    ended_calls: EndedCalls,
    /// The device and token of each large result that was replayed since that device's last attach.
    /// Its upload may outlast its entries in the replay buffer and in `ended_calls`.
    large_replays: Vec<(usize, Token)>,
    results: ResultEncoder,
    /// How long a caller may still be waiting for a result that was sent on a dead connection.
    awaited_for: Duration,
    executions: Executions,
    /// Flow control for incomplete payloads, shared by all connections.
    receive_credit: ReceiveCredit<CallId>,
    last: u64,
}

impl Calls {
    /// Returns the number of in-flight calls and streams.
    pub(crate) fn len(&self) -> usize {
        self.table.len() + self.streams.len()
    }

    /// Returns whether `device` has a call or stream in flight.
    pub(crate) fn is_busy(&self, device: usize) -> bool {
        self.busy.get(device).is_some_and(|calls| *calls > 0) || self.streams.tunnels(device) > 0
    }

    /// Returns whether any call has yet to send its result on `connection`.
    pub(crate) fn owed_on(&self, connection: ConnectionId) -> bool {
        let on_it = |asked: &CallRef| asked.route.is_some_and(|route| route.connection == connection);
        self.table.values().any(|entry| on_it(&entry.asked) || entry.joined.iter().any(on_it))
    }

    /// Admits or refuses a new call, and starts its handler if the payload is complete.
    pub(crate) fn call(
        &mut self,
        route: Route,
        mut call: Box<IncomingCall>,
        by: &Admission<'_>,
        now: Duration,
        out: &mut Vec<Effect>,
    ) {
        if self.tags.contains_key(&route) {
            return;
        }
        let whole = call.payload_bytes <= call.payload.len() as u64;
        call.max_payload = by.max_payload;
        if !call.metadata.is_empty() && call.action != stream::ACTION {
            let may_stream = !call.idempotent && call.action != HEALTH_ACTION;
            let opening = call.metadata.remove(stream::KEY).filter(|_| may_stream);
            call.opening = opening.and_then(|text| text.parse().ok()).map(Box::new);
        }
        if let Err((reason, message)) = Self::admit(&call, by) {
            return out.push(refused(route, reason, message));
        }
        let idempotent = if whole { IdempotentCall::of(by.device, &call) } else { None };
        // Check for a retry before taking a permit: the original call may hold the last one.
        if idempotent.as_ref().is_some_and(|same| self.is_answered(same, route, &call, now, out)) {
            return;
        }
        let permit = match self.take_permit(&call, by) {
            Ok(permit) => permit,
            Err(message) => return out.push(refused(route, RefusedReason::Busy, message)),
        };
        let deadline = call.remaining.map(|remaining| now + remaining);
        self.last += 1;
        let id = CallId(self.last);
        let mut entry = Entry {
            device: by.device,
            permit,
            asked: CallRef::new(route, &call),
            joined: Vec::new(),
            execution: None,
            stage: Stage::Running,
        };
        self.tags.insert(route, id);
        if whole {
            self.table.insert(id, entry);
            return self.start(id, call, idempotent, deadline, now, out);
        }
        let missing = call.payload_bytes - call.payload.len() as u64;
        // Cannot fail: only senders that ignore credit are refused.
        let _ = self.receive_credit.begin(id, missing, Flow::OnCredit);
        entry.stage = Stage::Receiving(Box::new(PartialCall::new(call, deadline)));
        self.table.insert(id, entry);
    }

    fn take_permit(&mut self, call: &IncomingCall, by: &Admission<'_>) -> Result<Permit, String> {
        if call.action == HEALTH_ACTION {
            let free = self.checked.insert(by.device);
            return if free { Ok(Permit::Reserved) } else { Err("a health call is already running".into()) };
        }
        let is_tunnel = by.tunnel_capacity > 0 && requests_tunnel(call);
        if is_tunnel && self.streams.tunnels(by.device) >= by.tunnel_capacity as usize {
            return Err(format!("the device is at its tunnel capacity of {}", by.tunnel_capacity));
        }
        if is_tunnel || call.action == stream::ACTION {
            let requests = self.stream_requests.entry(by.device).or_default();
            // Each of two nodes can send its limit while the device moves.
            if *requests >= 2 * STREAM_REQUESTS * (by.profile.capacity.max(1) + by.tunnel_capacity) {
                return Err("too many stream requests are in flight".into());
            }
            *requests += 1;
            return Ok(if is_tunnel { Permit::Tunnel } else { Permit::StreamRequest });
        }
        if self.busy.len() <= by.device {
            self.busy.resize(by.device + 1, 0);
        }
        let busy = &mut self.busy[by.device];
        if *busy >= by.profile.capacity.max(1) {
            return Err(format!("the device is at capacity ({busy} running)"));
        }
        *busy += 1;
        Ok(Permit::Ordinary)
    }

    fn admit(call: &IncomingCall, by: &Admission<'_>) -> Result<(), (RefusedReason, String)> {
        let refuse = |reason, message: String| Err((reason, message));
        let is_stream_request = call.action == stream::ACTION;
        if let Some(why) = by.stopping.filter(|_| !is_stream_request) {
            return refuse(RefusedReason::Stopping, why.to_owned());
        }
        if call.epoch < by.newest {
            let message = format!("stale epoch {}: the device's latest epoch is {}", call.epoch, by.newest);
            return refuse(RefusedReason::StaleEpoch, message);
        }
        let offers = |action: &str| by.profile.actions.iter().any(|known| known == action);
        let is_built_in = is_stream_request || call.action == HEALTH_ACTION;
        if !is_built_in && !offers(&call.action) && !offers(ANY_ACTION) {
            return refuse(
                RefusedReason::ActionUnknown,
                format!("the device has no handler for action {:?}", call.action),
            );
        }
        if !is_built_in && (call.opening.is_some() || !by.tunnels.is_empty()) {
            check_tunnel(call, if offers(&call.action) { &call.action } else { ANY_ACTION }, by)?;
        }
        if is_stream_request
            && call.metadata.get(stream::KEY).is_some_and(|text| text.parse() == Ok(stream::PROBE))
            && let Some(action) = call.metadata.get(stream::ACTION_KEY)
            && !by.tunnels.iter().any(|tunnel| tunnel == action || tunnel == ANY_ACTION && !offers(action))
        {
            return refuse(RefusedReason::ActionUnknown, format!("action {action:?} {NOT_A_TUNNEL}"));
        }
        if call.remaining.is_some_and(|remaining| remaining.is_zero()) {
            return refuse(RefusedReason::Expired, "the deadline passed before the handler started".into());
        }
        let bytes = call.payload_bytes.max(call.payload.len() as u64);
        if bytes > by.max_payload {
            return refuse(
                RefusedReason::TooLarge,
                format!("the payload of {bytes} bytes exceeds the limit of {} bytes", by.max_payload),
            );
        }
        Ok(())
    }

    /// Cancels the call on `route`.
    pub(crate) fn cancel(&mut self, route: Route, now: Duration, out: &mut Vec<Effect>) {
        self.cancel_opened_stream(route, out);
        let Some(&id) = self.tags.get(&route) else { return };
        let Some(entry) = self.table.get_mut(&id) else { return };
        match entry.stage {
            Stage::Receiving(_) | Stage::Held => {
                self.remove(id);
                out.push(cancelled(route, Started::No));
            }
            // Other callers are waiting for this execution, so keep the handler running.
            Stage::Running if !entry.joined.is_empty() => {
                self.tags.remove(&route);
                if let Some(at) = entry.joined.iter().position(|asked| asked.route == Some(route)) {
                    entry.joined.swap_remove(at);
                } else if let Some(other) = entry.joined.pop() {
                    entry.asked = other;
                }
                out.push(cancelled(route, Started::Yes));
            }
            Stage::Running => {
                entry.stage = Stage::Stopping;
                self.forget(id, now);
                out.push(Effect::Abort(id));
            }
            // Too late: the handler has finished or is already being aborted.
            Stage::Stopping | Stage::Replying(_) => {}
        }
    }

    /// Sends the outcome of a finished handler to every call that waits for it. `home` returns the
    /// connection and slot on which a device is now attached, for calls whose original connection
    /// is gone.
    pub(crate) fn finished(
        &mut self,
        id: CallId,
        outcome: HandlerOutcome,
        max_payload: u64,
        home: impl Fn(usize) -> Option<(ConnectionId, u32)>,
        now: Duration,
        out: &mut Vec<Effect>,
    ) {
        let Some(entry) = self.table.get_mut(&id) else { return };
        let device = entry.device;
        let body = outcome.into_result(max_payload, &mut self.results);
        if let Some(execution) = entry.execution.take() {
            execution.end(&mut self.executions, body.as_ref(), now);
        }
        let until = now + self.awaited_for;
        for asked in std::mem::take(&mut entry.joined) {
            if let Some(route) = &asked.route {
                self.tags.remove(route);
            }
            self.ended_calls.add(device, asked.token.clone(), until);
            self.answer(device, asked, body.clone(), home(device), now, out);
        }
        let Some(entry) = self.table.get_mut(&id) else { return };
        self.ended_calls.add(device, entry.asked.token.clone(), until);
        match (entry.asked.route, body) {
            (Some(route), Some(body)) => {
                let result = entry.asked.result(body.clone());
                out.push(Effect::Reply(route.connection, route.slot, Some(id), result));
                entry.stage = Stage::Replying(body);
            }
            (_, body) => {
                if let Some(Entry { asked, .. }) = self.remove(id) {
                    self.answer(device, asked, body, home(device), now, out);
                }
            }
        }
    }

    /// Returns whether a call is arriving or running. Open streams do not count.
    pub(crate) fn has_running_calls(&self) -> bool {
        let is_running = |entry: &Entry| matches!(entry.stage, Stage::Receiving(_) | Stage::Running);
        self.table.values().any(|entry| entry.permit != Permit::StreamRequest && is_running(entry))
    }

    /// Releases a call's permit once the transport has taken its result.
    pub(crate) fn written(&mut self, id: CallId, now: Duration) {
        if let Some((route, device, result)) = self.end_reply(id, now) {
            self.keep_sent(route.connection, device, result);
        }
    }

    /// Removes a call in the `Replying` stage and returns its route, device and result.
    fn end_reply(&mut self, id: CallId, now: Duration) -> Option<(Route, usize, CallResult)> {
        if !matches!(self.table.get(&id)?.stage, Stage::Replying(_)) {
            return None;
        }
        let Entry { device, asked, permit, stage: Stage::Replying(body), .. } = self.remove(id)? else {
            return None;
        };
        if permit == Permit::StreamRequest {
            return None;
        }
        // A large result may have been uploading for longer than its token is remembered. If the
        // replay buffer then evicted it, the node would conclude that the call never started.
        if body.len() > CHUNK_BYTES {
            self.ended_calls.add(device, asked.token.clone(), now + self.awaited_for);
        }
        Some((asked.route?, device, asked.result(body)))
    }

    /// Handles the loss of a connection, or of one slot on it. Handlers keep running, queued
    /// results move to the replay buffer, and calls with incomplete payloads are dropped.
    pub(crate) fn connection_lost(&mut self, connection: ConnectionId, slot: Option<u32>, now: Duration) {
        for (device, token) in &self.large_replays {
            self.ended_calls.add(*device, token.clone(), now + self.awaited_for);
        }
        self.recover_unacknowledged(connection, slot, now);
        let gone =
            |route: &Route| route.connection == connection && slot.is_none_or(|slot| slot == route.slot);
        self.streams.forget_routes(gone);
        let ids: Vec<CallId> = self.tags.iter().filter(|(route, _)| gone(route)).map(|(_, id)| *id).collect();
        for id in ids {
            let Some(entry) = self.table.get_mut(&id) else { continue };
            match entry.stage {
                Stage::Receiving(_) | Stage::Held => drop(self.remove(id)),
                Stage::Running | Stage::Stopping => {
                    for asked in std::iter::once(&mut entry.asked).chain(&mut entry.joined) {
                        if let Some(route) = asked.route.take_if(|route| gone(route)) {
                            self.tags.remove(&route);
                        }
                    }
                }
                Stage::Replying(_) => {
                    if let Some((_, device, result)) = self.end_reply(id, now) {
                        self.replay_buffer.unsent(device, result, now);
                    }
                }
            }
        }
    }

    /// Aborts all running handlers, and closes all streams.
    pub(crate) fn abort_all(&mut self, out: &mut Vec<Effect>) {
        self.close_all_streams(out);
        for (id, entry) in &mut self.table {
            if matches!(entry.stage, Stage::Running) {
                entry.stage = Stage::Stopping;
                out.push(Effect::Abort(*id));
            }
        }
    }

    /// Removes expired results, tokens and idempotency records.
    pub(crate) fn expire(&mut self, now: Duration) {
        self.replay_buffer.expire(now);
        self.ended_calls.expire(now);
        self.executions.expire(now);
    }

    fn remove(&mut self, id: CallId) -> Option<Entry> {
        let entry = self.table.remove(&id)?;
        if matches!(entry.stage, Stage::Receiving(_)) {
            self.receive_credit.end(id);
        }
        if let Some(route) = entry.asked.route {
            self.tags.remove(&route);
        }
        match entry.permit {
            Permit::Reserved => drop(self.checked.remove(&entry.device)),
            Permit::Ordinary => self.busy[entry.device] -= 1,
            Permit::StreamRequest | Permit::Tunnel => {
                *self.stream_requests.entry(entry.device).or_insert(1) -= 1
            }
        }
        Some(entry)
    }
}

fn requests_tunnel(call: &IncomingCall) -> bool {
    call.opening.as_ref().is_some_and(|opening| opening.kind == StreamKind::Tunnel)
}

/// Checks that `call` asks for a tunnel if and only if the action `handler` is one.
fn check_tunnel(
    call: &IncomingCall,
    handler: &str,
    by: &Admission<'_>,
) -> Result<(), (RefusedReason, String)> {
    let (reason, problem) = match (by.tunnels.iter().any(|tunnel| tunnel == handler), requests_tunnel(call)) {
        (true, true) if call.payload_bytes > 0 || !call.payload.is_empty() => {
            (RefusedReason::TooLarge, "is a tunnel, whose opening call takes no payload")
        }
        (true, true) | (false, false) => return Ok(()),
        (true, false) => (RefusedReason::ActionUnknown, "is a tunnel: use `rollcall forward`"),
        (false, true) => (RefusedReason::ActionUnknown, NOT_A_TUNNEL),
    };
    Err((reason, format!("action {:?} {problem}", call.action)))
}

/// Builds the `Cancelled` frame for a call whose handler was aborted. A call from an earlier
/// connection is identified by its token.
fn stopped(asked: &CallRef, home: Option<(ConnectionId, u32)>) -> Option<Effect> {
    match (asked.route, home) {
        (Some(route), _) => Some(cancelled(route, Started::Yes)),
        (None, Some((connection, slot))) if !asked.token.is_empty() => {
            let frame = wire::Cancelled { tag: 0, executed: true, token: (&asked.token).into() };
            Some(Effect::send(connection, slot, Frame::Cancelled(frame)))
        }
        (None, _) => None,
    }
}

enum Started {
    No,
    Yes,
}

fn refused(route: Route, reason: RefusedReason, message: String) -> Effect {
    let frame = wire::Refused { tag: route.tag, reason: reason.into(), message };
    Effect::send(route.connection, route.slot, Frame::Refused(frame))
}

fn cancelled(route: Route, started: Started) -> Effect {
    let frame =
        wire::Cancelled { tag: route.tag, executed: matches!(started, Started::Yes), ..Default::default() };
    Effect::send(route.connection, route.slot, Frame::Cancelled(frame))
}

/// Converts a protobuf duration, clamping it so that it is not negative and cannot overflow a
/// clock.
pub(crate) fn duration(duration: prost_types::Duration) -> Duration {
    from_proto(duration).unwrap_or_default().min(crate::limits::DURATION_MAX)
}
