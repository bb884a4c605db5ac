//! Handling of frames received from nodes.

use std::time::Duration;

use rollcall_proto::device::{self as wire, CloseCode, attach_request, attach_response::Frame};
use rollcall_session::{Reconnect, advised};

use super::{
    Core, StepContext, backoff,
    calls::{Admission, Route, duration},
    connection::{Connection, Phase, Replays, Slot},
    device_of,
    effect::{ConnectionEvent, Effect},
    incoming_call::IncomingCall,
    input::{ConnectionId, Fault},
    replay_buffer::Replay,
    slot_of,
};
use crate::{limits, state::AgentState};

/// The common fields of the frames that refuse or end a session.
struct Refusal {
    code: CloseCode,
    message: String,
    retry_after: Option<Duration>,
    try_addrs: Vec<String>,
}

impl Core {
    /// Handles a frame. Returns true if the state of sessions or connections may have changed.
    pub(super) fn frame(
        &mut self,
        id: ConnectionId,
        slot: u32,
        frame: Frame,
        at: StepContext,
        out: &mut Vec<Effect>,
    ) -> bool {
        if !self.note_received(id, at.now) {
            return false;
        }
        match (frame, self.device_on(slot)) {
            (Frame::Call(call), Some(_)) => {
                self.call(id, slot, Box::new((*call).into()), at.now, out);
                return false;
            }
            (Frame::Chunk(chunk), Some(_)) => {
                let route = Route { connection: id, slot, tag: chunk.tag };
                if self.calls.chunk(route, chunk, at.now, out).is_err() {
                    out.push(Effect::Drop(id));
                    self.lost(
                        id,
                        &Fault::transient("a payload's chunks do not add up to its announced length"),
                        at,
                        out,
                    );
                    return true;
                }
                return false;
            }
            (Frame::Cancel(cancel), Some(device)) if cancel.tag == 0 => {
                self.calls.cancel_by_token(&cancel.token, (id, slot), device, at.now, out);
                return false;
            }
            (Frame::Cancel(cancel), Some(_)) => {
                self.calls.cancel(Route { connection: id, slot, tag: cancel.tag }, at.now, out);
                out.push(Effect::CancelResult(id, slot, cancel.tag));
                return false;
            }
            (Frame::Ping(ping), _) => {
                let pong = wire::Pong { number: ping.number };
                out.push(Effect::send(id, 0, attach_request::Frame::Pong(pong)));
                self.request_ack_for_results(id, out);
                return false;
            }
            (Frame::AckRequest(_), _) => {
                let ack = wire::Ack { clock_millis: at.now.as_millis() as u64 };
                out.push(Effect::send(id, 0, attach_request::Frame::Ack(ack)));
                return false;
            }
            (Frame::Ack(_), _) => self.acknowledged(id, at.now),
            (Frame::Resend(resend), Some(device)) => {
                self.resend(id, device, Replay::Requested(&resend.tokens), out);
                self.report_missing(id, device, &resend, out);
            }
            (Frame::Welcome(welcome), _) => self.welcome(id, &welcome, at.now, out),
            (Frame::Attached(attached), Some(device)) => self.attached(id, device, attached, at, out),
            (Frame::AttachRefused(refused), Some(device)) => {
                let refusal = Refusal {
                    code: refused.code(),
                    message: refused.message,
                    retry_after: refused.retry_after.map(duration),
                    try_addrs: refused.try_addrs,
                };
                self.refused(id, device, refusal, at, out);
            }
            (Frame::Closed(closed), Some(device)) => {
                let refusal = Refusal {
                    code: closed.code(),
                    message: closed.message,
                    retry_after: closed.retry_after.map(duration),
                    try_addrs: Vec::new(),
                };
                self.refused(id, device, refusal, at, out);
            }
            (Frame::Superseded(superseded), Some(device)) => {
                self.superseded(id, device, &superseded, at, out)
            }
            (Frame::GoAway(go_away), _) => self.go_away(id, &go_away, at, out),
            (Frame::Reauth(_), _) => {
                out.push(Effect::Renew(id));
                return false;
            }
            (Frame::Credit(credit), Some(_)) => {
                out.push(Effect::Credit(id, slot, credit.tag, credit.bytes));
                return false;
            }
            (Frame::Window(window), _) => {
                out.push(Effect::Window(id, window.bytes));
                return false;
            }
            (Frame::Updated(updated), Some(device)) => {
                if let Some(connection) = self.connections.get_mut(&id) {
                    connection.profiles[device].confirmed(updated.update_number);
                }
            }
            // No device uses this slot.
            (_, None) => return false,
        }
        true
    }

    /// Records that a frame was received. Returns false if the connection is closing or unknown, in
    /// which case the frame must be ignored.
    fn note_received(&mut self, id: ConnectionId, now: Duration) -> bool {
        let open = |connection: &&mut Connection| !matches!(connection.phase, Phase::Ending { .. });
        let connection = self.connections.get_mut(&id).filter(open);
        connection.map(|connection| connection.last_received = now).is_some()
    }

    /// Records that part of a frame arrived on `id` at the time `at`, which counts as a heartbeat.
    pub(crate) fn bytes_received(&mut self, id: ConnectionId, at: Duration) {
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.last_received = connection.last_received.max(at);
        }
    }

    /// Returns the largest payload that all open connections accept.
    pub(crate) fn max_payload(&self) -> u64 {
        self.connections.values().map(|connection| connection.max_payload).min().unwrap_or(0)
    }

    /// Returns the index of the device that uses `slot`, if any.
    fn device_on(&self, slot: u32) -> Option<usize> {
        device_of(slot).filter(|device| *device < self.sessions.len())
    }

    /// Passes a call to the call table.
    pub(super) fn call(
        &mut self,
        id: ConnectionId,
        slot: u32,
        call: Box<IncomingCall>,
        now: Duration,
        out: &mut Vec<Effect>,
    ) {
        if !self.note_received(id, now) {
            return;
        }
        let Some(device) = self.device_on(slot) else { return };
        let session = &self.sessions[device];
        let Some(connection) = self.connections.get(&id) else { return };
        let stopping = self.refusal_while_stopping();
        let by = Admission {
            device,
            profile: &session.profile,
            newest: session.newest,
            max_payload: connection.max_payload,
            stopping,
            tunnels: &session.tunnels,
            tunnel_capacity: session.tunnel_capacity,
        };
        let route = Route { connection: id, slot, tag: call.tag };
        self.calls.call(route, call, &by, now, out);
    }

    fn welcome(&mut self, id: ConnectionId, welcome: &wire::Welcome, now: Duration, out: &mut Vec<Effect>) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        if !matches!(connection.phase, Phase::Dialling { .. } | Phase::Greeting { .. }) {
            return;
        }
        connection.welcome(welcome);
        self.refusals = 0;
        let window = welcome.resume_window.map_or(limits::RESUME_WINDOW, duration);
        self.calls.remember_for(connection.heartbeat, window);
        let chunk_bytes = match welcome.chunk_bytes as usize {
            0 => limits::CHUNK_BYTES,
            bytes => bytes.min(limits::FRAME_BYTES / 2),
        };
        out.push(Effect::ChunkBytes(id, chunk_bytes));
        let max_slots = connection.max_slots;
        self.servers.learn(&welcome.device_addrs);
        for device in max_slots..self.sessions.len() {
            let message = format!("the node accepts at most {max_slots} devices per connection");
            let state =
                AgentState::Refused { code: CloseCode::Overloaded, message, retry_in: limits::BACKOFF_MAX };
            self.sessions[device].retry_at = now + limits::BACKOFF_MAX;
            out.push(Effect::State(device, state));
        }
    }

    fn attached(
        &mut self,
        id: ConnectionId,
        device: usize,
        attached: wire::Attached,
        at: StepContext,
        out: &mut Vec<Effect>,
    ) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let resumed = attached.resumed;
        let replays = match connection.slots[device] {
            Slot::Attaching { .. } if resumed || attached.replay => Replays::Wanted,
            Slot::Attaching { .. } => Replays::Unwanted,
            // The node re-registered with the cluster. The session continues under a new epoch, and
            // no results were lost.
            Slot::Attached { .. } => {
                connection.profiles[device].renewed();
                let state = AgentState::Attached { node: connection.node.clone(), epoch: attached.epoch };
                self.sessions[device].attached(attached);
                return out.push(Effect::State(device, state));
            }
            Slot::Free | Slot::Superseded => return,
        };
        connection.slots[device] = Slot::Attached { since: at.now, replays };
        let state = AgentState::Attached { node: connection.node.clone(), epoch: attached.epoch };
        self.servers.good(&connection.server);
        self.sessions[device].attached(attached);
        out.push(Effect::State(device, state));
        if self.stopping.is_some() {
            self.announce_stop(id, device, out);
        }
        if self.calls.stream_count(device) > 0 || self.sessions[device].tunnel_capacity > 0 {
            self.report_streams(device, out);
        }
        // Replay results of previous sessions only if the node will forward them. It asks for the
        // acknowledged results that it needs.
        let results = match replays {
            Replays::Wanted => self.calls.replay(device, id, Replay::Unsent),
            Replays::Unwanted => Vec::new(),
        };
        let away = self.sessions[device].lost_at.take().map(|lost| at.now.saturating_sub(lost));
        let (replayed, given_up) = (results.len(), self.calls.replay_buffer.given_up());
        out.push(Effect::ConnectionEvent(
            device,
            ConnectionEvent::Returned { away, resumed, replayed, given_up },
        ));
        for result in results {
            out.push(Effect::Reply(id, slot_of(device), None, result));
        }
    }

    /// Names the calls of `resend` that never arrived, unless they still can.
    fn report_missing(&self, id: ConnectionId, device: usize, resend: &wire::Resend, out: &mut Vec<Effect>) {
        let tokens = self.calls.unknown(device, &resend.tokens);
        if !tokens.is_empty() && !self.is_used_except_on(id, device) {
            let missing = wire::Missing { tokens, epoch: resend.epoch };
            out.push(Effect::send(id, slot_of(device), attach_request::Frame::Missing(missing)));
        }
    }

    /// Sends the number of `device`'s streams to each node that holds it.
    pub(super) fn report_streams(&self, device: usize, out: &mut Vec<Effect>) {
        let streams = wire::Streams {
            open: self.calls.stream_count(device),
            tunnel_capacity: self.sessions[device].tunnel_capacity,
        };
        for (id, connection) in &self.connections {
            if connection.holds(device) && !matches!(connection.phase, Phase::Ending { .. }) {
                out.push(Effect::send(*id, slot_of(device), attach_request::Frame::Streams(streams)));
            }
        }
    }

    /// Handles a refused or closed session. The close code determines whether, when and where to
    /// retry.
    fn refused(
        &mut self,
        id: ConnectionId,
        device: usize,
        refusal: Refusal,
        at: StepContext,
        out: &mut Vec<Effect>,
    ) {
        let used = |connection: &&mut Connection| connection.slots[device] != Slot::Free;
        let Some(connection) = self.connections.get_mut(&id).filter(used) else { return };
        let lasted = connection.lasted(device, at.now);
        let was_open = matches!(connection.slots[device], Slot::Attached { .. } | Slot::Superseded);
        if matches!(connection.slots[device], Slot::Attached { .. }) {
            self.sessions[device].lost_at.get_or_insert(at.now);
        }
        connection.slots[device] = Slot::Free;
        let (others, server) = (connection.in_use(), connection.server.clone());
        self.calls.connection_lost(id, Some(slot_of(device)), at.now);
        if was_open {
            // Discard the slot's queued results, because a later session in this slot may reuse
            // their tags. The results remain in the replay buffer.
            out.push(Effect::Discard(id, slot_of(device)));
        }
        if self.sessions[device].stopped {
            return;
        }
        if was_open && self.is_engaged_except_on(id, device) {
            // Expected, because the device has moved to another connection.
            if let Some(connection) = self.connections.get_mut(&id) {
                connection.slots[device] = Slot::Superseded;
            }
            return self.resend_unsent(device, out);
        }
        let reconnect = Reconnect::from(refusal.code);
        let session = &mut self.sessions[device];
        if lasted {
            session.failures = 0;
        }
        let wait = match (reconnect, refusal.retry_after) {
            (Reconnect::Never, _) => return self.stop_device(device, refusal.code, &refusal.message, out),
            (_, Some(wait)) => advised(wait, at.random),
            (Reconnect::AfterMinute, None) => backoff::minute(at.random),
            (Reconnect::Slowly, None) => backoff::auth_backoff(session.failures, at.random),
            (Reconnect::Retry | Reconnect::Elsewhere, None) => {
                backoff::pause(session.failures, self.servers.len(), at.random)
            }
        };
        session.failures = session.failures.saturating_add(1);
        session.retry_at = at.now + wait;
        session.may_return &= wait <= limits::IDLE_CONNECTION;
        if self.is_attached(device) {
            self.sessions[device].unreported = Some((refusal.code, refusal.message));
        } else {
            let state = AgentState::Refused { code: refusal.code, message: refusal.message, retry_in: wait };
            out.push(Effect::State(device, state));
        }
        // Switch nodes only if no other device is using this connection.
        let elsewhere = reconnect == Reconnect::Elsewhere || !refusal.try_addrs.is_empty();
        if elsewhere && !others {
            self.servers.avoid(&server);
            self.servers.prefer(&refusal.try_addrs, at.random);
            self.end(id, at.now, out);
        }
    }

    fn superseded(
        &mut self,
        id: ConnectionId,
        device: usize,
        superseded: &wire::Superseded,
        at: StepContext,
        out: &mut Vec<Effect>,
    ) {
        let message = format!("a newer session of the device exists, epoch {}", superseded.winner_epoch);
        if !superseded.same_instance {
            let refusal =
                Refusal { code: CloseCode::Superseded, message, retry_after: None, try_addrs: Vec::new() };
            return self.refused(id, device, refusal, at, out);
        }
        // The slot can still deliver results, but cannot be reused.
        let used = |connection: &&mut Connection| connection.engages(device);
        let Some(connection) = self.connections.get_mut(&id).filter(used) else { return };
        connection.slots[device] = Slot::Superseded;
        if !self.is_engaged_except_on(id, device) {
            // This agent created a newer session, but lost that connection before `Attached`
            // arrived. Dial again to get a free slot for the device. The current connection stays
            // open meanwhile, for its calls and other devices.
            self.dial_at = at.now + backoff::pause(0, self.servers.len(), at.random);
            self.leave(id, at.now, out);
            self.report_wait(&Fault::transient(message), at.now, out);
        }
    }

    /// Handles `GoAway`. If the node is shutting down gracefully, opens a new connection before
    /// closing this one.
    fn go_away(&mut self, id: ConnectionId, go_away: &wire::GoAway, at: StepContext, out: &mut Vec<Effect>) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        if matches!(connection.phase, Phase::Retiring { .. } | Phase::Ending { .. }) {
            return;
        }
        let server = connection.server.clone();
        // A repeated `GoAway` updates the reconnect time.
        let lasts = matches!(connection.phase, Phase::Open | Phase::Leaving);
        let graceful = go_away.code() == CloseCode::GoingAway && lasts;
        let is_primary = self.primary == Some(id);
        if graceful && is_primary {
            connection.phase = Phase::Leaving;
        }
        if Reconnect::from(go_away.code()) == Reconnect::Elsewhere {
            self.servers.avoid(&server);
        }
        self.servers.prefer(&go_away.prefer_addrs, at.random);
        let wait = go_away.reconnect_after.map(duration).filter(|wait| !wait.is_zero());
        let advice = wait.map(|wait| advised(wait, at.random));
        if graceful && is_primary {
            let own = || backoff::pause(0, self.servers.len(), at.random);
            self.dial_at = at.now + advice.unwrap_or_else(own);
            return;
        }
        let message = format!("{server} is ending the connection: {}", go_away.message);
        let fault = Fault::new(go_away.code(), message);
        out.push(Effect::Drop(id));
        self.lost_until(id, &fault, advice, at, out);
    }
}
