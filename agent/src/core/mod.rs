//! The agent's protocol logic, as a deterministic state machine.
//!
//! The core performs no I/O and has no clock or random number generator. The worker passes each
//! `Input` to `Core::handle` with the current time and a random number, performs the returned
//! `Effect`s, and sends `Input::Tick` at the time given by `Core::wake_at`. This lets the golden
//! scripts and property tests exercise the protocol without a network.
//!
//! # Connections
//!
//! All devices normally share one *primary* connection, on which each has a fixed slot. When a node
//! drains, the agent moves them without a gap:
//!
//! 1. It opens a *next* connection to another node and attaches the devices there, while the
//!    primary keeps serving calls.
//! 2. Once the next connection holds every device, it becomes the primary.
//! 3. The old connection *retires*: it stays open until its node has learned of the move and has
//!    acknowledged the last result.
//!
//! If the primary is lost instead, handlers keep running and their results go to the replay buffer.
//! The agent redials with backoff, lists its calls in each `Attach`, and replays the results if the
//! node can still deliver them. A stopping agent does the same for the devices that owe results.
//!
//! `frames` handles incoming frames, `connections` opens and closes connections, `acks` confirms
//! that frames have arrived, and [`calls`] tracks calls.

mod acks;
mod backoff;
mod call_result;
mod calls;
mod connection;
mod connections;
mod effect;
mod ended_calls;
mod frames;
#[cfg(test)]
mod golden;
mod incoming_call;
mod input;
#[cfg(test)]
mod properties;
mod replay_buffer;
mod servers;
mod session;
mod token;
mod unacknowledged;
mod updates;

use std::{collections::BTreeMap, time::Duration};

pub(crate) use self::{
    backoff::{auth_backoff, pause},
    call_result::CallResult,
    calls::{ANY_ACTION, HEALTH_ACTION},
    effect::{ConnectionEvent, Effect},
    incoming_call::IncomingCall,
    input::{CallId, ConnectionId, Fault, HandlerOutcome, Input, Output},
    servers::{Servers, url},
    session::Session,
};
#[cfg(test)]
pub(crate) use self::{call_result::ResultEncoder, token::Token};
use self::{
    calls::Calls,
    connection::{Acks, Connection, Phase, Slot},
    updates::SentProfile,
};
use crate::{
    limits,
    state::{AgentState, StopReason},
};

/// The nondeterministic inputs of one step.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StepContext {
    /// Time since the agent started.
    pub(crate) now: Duration,
    /// A random number between 0 and 1, used for jitter.
    pub(crate) random: f64,
}

/// The protocol state of an agent and all its devices.
#[derive(Debug)]
pub(crate) struct Core {
    instance: u64,
    attach_number: u64,
    update_number: u64,
    pub(crate) servers: Servers,
    sessions: Vec<Session>,
    connections: BTreeMap<ConnectionId, Connection>,
    primary: Option<ConnectionId>,
    next: Option<ConnectionId>,
    last_connection: u64,
    /// The earliest time for the next dial.
    dial_at: Duration,
    /// How long the last successful dial took.
    dial_duration: Duration,
    /// Consecutive failed connections.
    failures: u32,
    /// Consecutive connections refused because of their credentials.
    refusals: u32,
    calls: Calls,
    stopping: Option<Stopping>,
    /// The cached result of [`Self::next_step`], which scans every device. Cleared when sessions or
    /// connections may have changed, but not for each call.
    planned: Option<Option<Duration>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stopping {
    /// Waiting for running handlers and for the acknowledgement of their results, until the grace
    /// period ends.
    Handlers {
        /// `None` if the grace period begins only once no handler is running.
        until: Option<Duration>,
    },
    /// Waiting for connections to close after sending `Detach`.
    Detaching,
    Done,
}

impl Core {
    /// Creates the state machine. It does not dial until it receives the first `Input::Tick`.
    pub(crate) fn new(instance: u64, servers: Vec<String>, sessions: Vec<Session>) -> Self {
        Self {
            instance,
            attach_number: 0,
            update_number: 0,
            servers: Servers::new(servers),
            sessions,
            connections: BTreeMap::new(),
            primary: None,
            next: None,
            last_connection: 0,
            dial_at: Duration::ZERO,
            dial_duration: Duration::ZERO,
            failures: 0,
            refusals: 0,
            calls: Calls::default(),
            stopping: None,
            planned: None,
        }
    }

    /// Processes one input and appends the resulting effects to `out`.
    pub(crate) fn handle(&mut self, input: Input, at: StepContext, out: &mut Vec<Effect>) {
        self.take(input, at, out);
        self.calls.give_credit(out);
        self.report_changed_streams(out);
    }

    fn report_changed_streams(&mut self, out: &mut Vec<Effect>) {
        while let Some(device) = self.calls.changed_stream_count() {
            self.report_streams(device, out);
        }
    }

    fn take(&mut self, input: Input, at: StepContext, out: &mut Vec<Effect>) {
        match input {
            Input::Tick => {
                self.calls.expire(at.now);
                self.calls.tick_streams(self.is_steady(), at.now, out);
            }
            Input::Connected(connection) => self.connected(connection, at.now),
            Input::Lost(connection, fault) => self.lost(connection, &fault, at, out),
            Input::Call(connection, slot, call) => return self.call(connection, slot, call, at.now, out),
            Input::Frame(connection, slot, frame) => {
                if !self.frame(connection, slot, *frame, at, out) {
                    return;
                }
            }
            Input::Output(call, output) => {
                if let Some(reply) = self.calls.stream_output(call, output, at.now, out) {
                    // Report the stream first, or the node would see free capacity after the reply.
                    self.report_changed_streams(out);
                    self.finished(call, HandlerOutcome::Reply(reply), at.now, out);
                }
                return;
            }
            Input::Finished(call, outcome) if self.calls.has_streams() => {
                if let Some(outcome) = self.calls.stream_handler_ended(call, outcome, at.now, out) {
                    self.finished(call, outcome, at.now, out);
                }
                if self.is_steady() {
                    return;
                }
            }
            Input::Finished(call, outcome) => {
                self.finished(call, outcome, at.now, out);
                if self.is_steady() {
                    return;
                }
            }
            Input::Written(call) => {
                self.calls.written(call, at.now);
                if self.is_steady() {
                    return;
                }
            }
            Input::RequestAck(connection) => return self.request_ack(connection, Acks::Requested, out),
            Input::Labels(labels) => self.relabel(labels),
            Input::Stop(grace) => self.stop(at.now, grace, out),
        }
        self.settle(at, out);
    }

    /// Returns the time at which the next `Input::Tick` is due.
    pub(crate) fn wake_at(&mut self) -> Option<Duration> {
        let stop = match self.stopping {
            Some(Stopping::Handlers { until }) => until,
            Some(Stopping::Detaching | Stopping::Done) | None => None,
        };
        let next = self.planned.unwrap_or_else(|| self.next_step());
        self.planned = Some(next);
        let connections =
            self.connections.values().filter_map(|connection| connection.timeout().map(|(until, _)| until));
        connections.chain(stop).chain(next).chain(self.calls.streams_wake_at()).min()
    }

    /// Returns the time at which the next dial or attach is due.
    fn next_step(&self) -> Option<Duration> {
        let dial = self.wants_dial().then(|| self.dial_due()).flatten();
        let attach = self.sessions.iter().enumerate().filter_map(|(device, session)| {
            let free = |id: &ConnectionId| {
                self.connections.get(id).is_some_and(|connection| attachable(connection, device))
            };
            let waits = [self.primary, self.next].iter().flatten().any(free) && self.needs_session(device);
            waits.then_some(session.retry_at)
        });
        attach.chain(dial).min()
    }

    /// Returns whether `device` should be attached. During a shutdown, it has to owe results.
    fn needs_session(&self, device: usize) -> bool {
        let session = &self.sessions[device];
        !session.stopped
            && match self.stopping {
                None => true,
                Some(Stopping::Handlers { .. }) => {
                    session.may_return
                        && (self.calls.is_busy(device) || self.calls.replay_buffer.has_unsent(device))
                }
                Some(Stopping::Detaching | Stopping::Done) => false,
            }
    }

    /// Returns true if the end of a call cannot unblock a shutdown or the closing of a connection,
    /// so that `settle` can be skipped.
    fn is_steady(&self) -> bool {
        self.stopping.is_none()
            && self
                .connections
                .values()
                .all(|connection| connection.phase == Phase::Open && connection.in_use())
    }

    /// Performs every transition that is due: timeouts, shutdown, promotion, attaches, closes and
    /// dials.
    fn settle(&mut self, at: StepContext, out: &mut Vec<Effect>) {
        self.planned = None;
        self.drop_silent(at, out);
        self.promote(at.now);
        self.attach_all(at, out);
        self.update_all(out);
        self.end_idle(at.now, out);
        self.dial(at, out);
        if self.sessions.iter().all(|session| session.stopped) {
            self.stop(at.now, Some(Duration::ZERO), out);
        }
        self.settle_stop(at.now, out);
    }

    fn finished(&mut self, call: CallId, outcome: HandlerOutcome, now: Duration, out: &mut Vec<Effect>) {
        let (primary, connections) = (self.primary, &self.connections);
        let connection = primary
            .and_then(|id| connections.get(&id))
            .filter(|connection| !matches!(connection.phase, Phase::Ending { .. }));
        let max_payload = connection.map_or(limits::PAYLOAD_BYTES, |connection| connection.max_payload);
        let home = |device| {
            connection
                .filter(|connection| connection.takes_replays(device))
                .and(primary)
                .map(|id| (id, slot_of(device)))
        };
        self.calls.finished(call, outcome, max_payload, home, now, out);
    }

    fn attach_all(&mut self, at: StepContext, out: &mut Vec<Effect>) {
        for id in [self.primary, self.next].into_iter().flatten() {
            for device in 0..self.sessions.len() {
                let is_due = self.sessions[device].retry_at <= at.now
                    && self.connections.get(&id).is_some_and(|connection| attachable(connection, device));
                if !is_due || !self.needs_session(device) {
                    continue;
                }
                let alone = !self.is_used_except_on(id, device);
                let Some(connection) = self.connections.get_mut(&id) else { break };
                let session = &self.sessions[device];
                connection.slots[device] = Slot::Attaching { until: at.now + limits::ATTACH_TIMEOUT };
                connection.profiles[device] = SentProfile::of(session);
                self.attach_number += 1;
                let mut attach = session.attach(self.instance, self.attach_number);
                self.calls.list(device, at.now, &mut attach);
                // The call lists in `Attach` cannot be complete while calls may still arrive on an
                // older connection.
                attach.lists_all &= alone;
                attach.stopping = self.stopping.is_some();
                let frame = rollcall_proto::device::attach_request::Frame::Attach(attach);
                out.push(Effect::send(id, slot_of(device), frame));
            }
        }
    }

    fn stop(&mut self, now: Duration, grace: Option<Duration>, out: &mut Vec<Effect>) {
        let end = grace.map(|grace| now + grace);
        if let Some(Stopping::Handlers { until }) = &mut self.stopping {
            *until = until.iter().copied().chain(end).min();
        } else if self.stopping.is_none() {
            self.stopping = Some(Stopping::Handlers { until: end });
            // An idle device that has already failed to reach every server does not wait for them.
            let is_offline = self.failures as usize > self.servers.len();
            for device in 0..self.sessions.len() {
                let is_due = self.sessions[device].retry_at <= now + limits::IDLE_CONNECTION;
                self.sessions[device].may_return =
                    self.is_attached(device) || (is_due && (!is_offline || self.calls.is_busy(device)));
            }
            for id in self.connections.keys() {
                (0..self.sessions.len()).for_each(|device| self.announce_stop(*id, device, out));
            }
        }
    }

    /// Advances shutdown: waits for handlers and acknowledgements, sends `Detach`, then waits for all
    /// connections to close.
    fn settle_stop(&mut self, now: Duration, out: &mut Vec<Effect>) {
        if let Some(Stopping::Handlers { until }) = self.stopping {
            if until.is_none() && self.calls.has_running_calls() {
                return;
            }
            let until = until.unwrap_or(now + limits::STOP_GRACE);
            self.stopping = Some(Stopping::Handlers { until: Some(until) });
            let is_returning = |device| !self.is_attached(device) && self.needs_session(device);
            let owes_results = self.calls.len() > 0 || (0..self.sessions.len()).any(is_returning);
            if now < until && (owes_results || !self.confirm_close_of_all(out)) {
                return;
            }
            self.stopping = Some(Stopping::Detaching);
            self.calls.abort_all(out);
            self.detach_all(now, out);
        }
        if self.stopping == Some(Stopping::Detaching) && self.connections.is_empty() {
            self.stopping = Some(Stopping::Done);
            for (device, session) in
                self.sessions.iter_mut().enumerate().filter(|(_, session)| !session.stopped)
            {
                session.stopped = true;
                out.push(Effect::State(device, AgentState::Stopped(StopReason::Shutdown)));
            }
            out.push(Effect::Done);
        }
    }

    /// Returns the time until the next attach or dial for `device`.
    fn retry_in(&self, device: usize, now: Duration) -> Duration {
        self.sessions[device].retry_at.max(self.dial_at).saturating_sub(now)
    }

    /// Returns the connection and slot for a device's events. This is the newest connection that
    /// holds the device.
    pub(crate) fn event_route(&self, device: usize) -> Option<(ConnectionId, u32)> {
        let holds = |(_, connection): &(&ConnectionId, &Connection)| {
            !matches!(connection.phase, Phase::Ending { .. }) && connection.holds(device)
        };
        self.connections.iter().rev().find(holds).map(|(id, _)| (*id, slot_of(device)))
    }

    /// Returns the session of an attached device, and the servers for its calls: the one that holds the
    /// session, followed by the configured ones.
    pub(crate) fn calling_session(&self, device: usize) -> Option<(&Session, Vec<String>)> {
        let holder = &self.connections.values().rev().find(|connection| connection.holds(device))?.server;
        let others = self.servers.configured().iter().filter(|server| *server != holder);
        Some((&self.sessions[device], std::iter::once(holder).chain(others).cloned().collect()))
    }

    /// Returns whether `device` is attached on any connection.
    fn is_attached(&self, device: usize) -> bool {
        self.connections
            .values()
            .any(|connection| !matches!(connection.phase, Phase::Ending { .. }) && connection.holds(device))
    }

    /// Returns whether a connection other than `id` may still carry calls or results for `device`.
    fn is_used_except_on(&self, id: ConnectionId, device: usize) -> bool {
        let beside = |(other, connection): (&ConnectionId, &Connection)| {
            *other != id
                && !matches!(connection.phase, Phase::Ending { .. })
                && connection.slots.get(device).is_some_and(|slot| *slot != Slot::Free)
        };
        self.connections.iter().any(beside)
    }

    /// Returns whether `device` is attached or attaching on a connection other than `id`.
    fn is_engaged_except_on(&self, id: ConnectionId, device: usize) -> bool {
        let beside = |(other, connection): (&ConnectionId, &Connection)| {
            *other != id && !matches!(connection.phase, Phase::Ending { .. }) && connection.engages(device)
        };
        self.connections.iter().any(beside)
    }
}

/// Returns a device's slot, which is the same on every connection. Slot 0 is reserved for
/// connection-level frames.
fn slot_of(device: usize) -> u32 {
    u32::try_from(device + 1).unwrap_or(u32::MAX)
}

/// The inverse of `slot_of`.
fn device_of(slot: u32) -> Option<usize> {
    (slot as usize).checked_sub(1)
}

fn attachable(connection: &Connection, device: usize) -> bool {
    connection.phase == Phase::Open
        && device < connection.max_slots
        && connection.slots.get(device) == Some(&Slot::Free)
}
