//! Connection lifecycle: dialling, moving to another node, backoff after a loss, and closing.

use std::time::Duration;

use rollcall_proto::device::{self as wire, CloseCode, attach_request::Frame};
use rollcall_session::Reconnect;

use super::{
    Core, StepContext, Stopping, backoff,
    connection::{Connection, Phase, SILENT},
    effect::{ConnectionEvent, Effect},
    input::{ConnectionId, Fault},
    replay_buffer::Replay,
    slot_of,
};
use crate::{
    limits,
    state::{AgentState, StopReason},
};

impl Core {
    pub(super) fn connected(&mut self, id: ConnectionId, now: Duration) {
        if let Some(connection) = self
            .connections
            .get_mut(&id)
            .filter(|connection| matches!(connection.phase, Phase::Dialling { .. }))
        {
            connection.phase = Phase::Greeting { until: now + limits::WELCOME_TIMEOUT };
            self.dial_duration = now.saturating_sub(connection.last_received).min(limits::DIAL_TIMEOUT);
            connection.last_received = now;
        }
    }

    /// Returns whether a new connection is needed, regardless of backoff.
    pub(super) fn wants_dial(&self) -> bool {
        let primary = self.primary.and_then(|id| self.connections.get(&id));
        let settled = primary.is_some_and(|connection| connection.phase != Phase::Leaving);
        !settled && self.next.is_none()
    }

    /// Returns when the next dial is due. It is delayed until at least one device may attach.
    pub(super) fn dial_due(&self) -> Option<Duration> {
        let devices = (0..self.sessions.len()).filter(|device| self.needs_session(*device));
        let attach = devices.map(|device| self.sessions[device].retry_at).min()?;
        Some(attach.max(self.dial_at))
    }

    pub(super) fn dial(&mut self, at: StepContext, out: &mut Vec<Effect>) {
        if !self.wants_dial() || self.dial_due().is_none_or(|due| due > at.now) {
            return;
        }
        let server = self.servers.next(at.random);
        self.last_connection += 1;
        let id = ConnectionId(self.last_connection);
        for device in (0..self.sessions.len()).filter(|device| self.needs_session(*device)) {
            if !self.is_attached(device) {
                out.push(Effect::State(device, AgentState::Connecting { server: server.clone() }));
            }
        }
        let mut connection = Connection::new(server.clone(), self.sessions.len(), at.now);
        let until = self
            .servers
            .take_doubt(&server)
            .then(|| at.now + limits::SUSPECT_DIAL_TIMEOUT + self.dial_duration);
        connection.phase = Phase::Dialling { until };
        self.connections.insert(id, connection);
        if self.primary.is_none() {
            self.primary = Some(id);
        } else {
            self.next = Some(id);
        }
        out.push(Effect::Dial(id, server));
    }

    /// Promotes the `next` connection to primary once all of the primary's devices are attached on
    /// it.
    pub(super) fn promote(&mut self, now: Duration) {
        let Some(next) = self.next else { return };
        let Some(new) = self.connections.get(&next) else { return };
        let old = self.primary.and_then(|id| self.connections.get(&id));
        let moved = |device| old.is_none_or(|old| !old.holds(device)) || new.holds(device);
        if old.is_some() && (new.phase != Phase::Open || !(0..self.sessions.len()).all(moved)) {
            return;
        }
        if let Some(old) = self.primary.and_then(|id| self.connections.get_mut(&id)) {
            old.phase = Phase::Retiring { until: now + limits::RETIRE_GRACE };
        }
        self.primary = self.next.take();
    }

    /// Closes connections that have no devices and no outstanding results, unless a device is about
    /// to attach.
    ///
    /// After a move, the agent learns of the new session before the old node does. Until that node
    /// ends the old session, it may still send calls, and closing the connection would leave them
    /// without a result.
    pub(super) fn end_idle(&mut self, now: Duration, out: &mut Vec<Effect>) {
        let soon = self.sessions.iter().any(|s| !s.stopped && s.retry_at <= now + limits::IDLE_CONNECTION);
        let idle = |id: &ConnectionId, connection: &Connection| match connection.phase {
            Phase::Retiring { .. } => !connection.in_use() && !self.calls.owed_on(*id),
            Phase::Open => !soon && !connection.in_use() && !self.calls.owed_on(*id),
            Phase::Dialling { .. } | Phase::Greeting { .. } | Phase::Leaving | Phase::Ending { .. } => false,
        };
        let ids: Vec<(ConnectionId, Phase)> = self
            .connections
            .iter()
            .filter(|(id, connection)| idle(id, connection))
            .map(|(id, connection)| (*id, connection.phase))
            .collect();
        for (id, phase) in ids {
            if phase == Phase::Open || self.confirm_close(id, out) {
                self.end(id, now, out);
            }
        }
    }

    /// Starts replacing a connection. If it is in use, it keeps serving until the replacement is
    /// ready.
    pub(super) fn leave(&mut self, id: ConnectionId, now: Duration, out: &mut Vec<Effect>) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        let replaceable = self.primary == Some(id) || connection.phase != Phase::Open;
        if !replaceable {
            self.end(id, now, out);
        } else if !connection.in_use() && !self.calls.owed_on(id) {
            // Results may still be in transit, so `end_idle` closes it after their acknowledgement.
            connection.phase = Phase::Retiring { until: now + limits::RETIRE_GRACE };
            self.forget_role(id);
        } else if connection.phase == Phase::Open {
            connection.phase = Phase::Leaving;
        }
    }

    /// Closes a connection after flushing its queued frames.
    pub(super) fn end(&mut self, id: ConnectionId, now: Duration, out: &mut Vec<Effect>) {
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.phase = Phase::Ending { until: now + limits::CLOSE_TIMEOUT };
            out.push(Effect::End(id));
        }
        self.forget_role(id);
    }

    pub(super) fn drop_silent(&mut self, at: StepContext, out: &mut Vec<Effect>) {
        let late = |connection: &Connection| {
            connection.timeout().filter(|(until, _)| *until <= at.now).map(|(_, why)| why)
        };
        let late: Vec<_> =
            self.connections.iter().filter_map(|(id, connection)| Some((*id, late(connection)?))).collect();
        for (id, why) in late {
            if let Some(connection) = self.connections.get(&id).filter(|_| why == SILENT) {
                self.servers.fell_silent(&connection.server);
            }
            out.push(Effect::Drop(id));
            self.lost(id, &Fault::transient(why), at, out);
        }
    }

    /// Handles a connection that was lost or could not be opened.
    pub(super) fn lost(&mut self, id: ConnectionId, fault: &Fault, at: StepContext, out: &mut Vec<Effect>) {
        self.lost_until(id, fault, None, at, out);
    }

    /// Like [`Core::lost`], but `advice`, if set, overrides the backoff delay.
    pub(super) fn lost_until(
        &mut self,
        id: ConnectionId,
        fault: &Fault,
        advice: Option<Duration>,
        at: StepContext,
        out: &mut Vec<Effect>,
    ) {
        let Some(connection) = self.connections.remove(&id) else { return };
        self.calls.connection_lost(id, None, at.now);
        for device in (0..self.sessions.len()).filter(|device| connection.holds(*device)) {
            if !self.is_attached(device) {
                self.sessions[device].lost_at.get_or_insert(at.now);
                out.push(Effect::ConnectionEvent(device, ConnectionEvent::Lost));
            }
        }
        let had_role = self.forget_role(id);
        (0..self.sessions.len()).for_each(|device| self.resend_unsent(device, out));
        if !had_role || self.dial_due().is_none() {
            return;
        }
        let failures = self.failures;
        self.failures = failures.saturating_add(1);
        for device in (0..self.sessions.len()).filter(|device| connection.lasted(*device, at.now)) {
            self.sessions[device].failures = 0;
            self.failures = 1;
        }
        let failures = failures.min(self.failures - 1);
        let pause = match Reconnect::from(fault.code) {
            _ if fault.is_final => return self.stop_all(fault, out),
            Reconnect::Never => return self.stop_all(fault, out),
            Reconnect::Slowly => {
                let refusals = self.refusals;
                self.refusals = refusals.saturating_add(1);
                backoff::auth_backoff(refusals, at.random)
            }
            Reconnect::AfterMinute => backoff::minute(at.random),
            Reconnect::Retry | Reconnect::Elsewhere => {
                backoff::pause(failures, self.servers.len(), at.random)
            }
        };
        // Keep a future dial time that the node's `GoAway` has already set.
        if connection.phase != Phase::Leaving || self.dial_at <= at.now {
            self.dial_at = at.now + advice.unwrap_or(pause);
        }
        self.report_wait(fault, at.now, out);
    }

    /// Sends the results that a lost connection or slot has left, if `device` is already attached
    /// elsewhere.
    pub(super) fn resend_unsent(&mut self, device: usize, out: &mut Vec<Effect>) {
        if let Some(id) = self.primary {
            self.resend(id, device, Replay::Unsent, out);
        }
    }

    /// Sends buffered results of `device` on `id`, if its node forwards them.
    pub(super) fn resend(
        &mut self,
        id: ConnectionId,
        device: usize,
        which: Replay<'_>,
        out: &mut Vec<Effect>,
    ) {
        if self.connections.get(&id).is_some_and(|connection| connection.takes_replays(device)) {
            for result in self.calls.replay(device, id, which) {
                out.push(Effect::Reply(id, slot_of(device), None, result));
            }
        }
    }

    /// Reports the failure and the retry delay as the state of each device that has no session.
    pub(super) fn report_wait(&mut self, fault: &Fault, now: Duration, out: &mut Vec<Effect>) {
        for device in 0..self.sessions.len() {
            if !self.needs_session(device) || self.is_attached(device) {
                continue;
            }
            let retry_in = self.retry_in(device, now);
            let session = &mut self.sessions[device];
            let retry_reported = session.retry_at > now + limits::IDLE_CONNECTION;
            let state = match session.unreported.take() {
                Some((code, message)) => AgentState::Refused { code, message, retry_in },
                None if retry_reported => continue,
                None if Reconnect::from(fault.code) == Reconnect::Slowly => {
                    AgentState::Refused { code: fault.code, message: fault.message.clone(), retry_in }
                }
                None => AgentState::Waiting { why: fault.message.clone(), retry_in },
            };
            out.push(Effect::State(device, state));
        }
    }

    /// Stops all devices permanently.
    pub(super) fn stop_all(&mut self, fault: &Fault, out: &mut Vec<Effect>) {
        for device in 0..self.sessions.len() {
            self.stop_device(device, fault.code, &fault.message, out);
        }
    }

    /// Stops a device permanently.
    pub(super) fn stop_device(
        &mut self,
        device: usize,
        code: CloseCode,
        message: &str,
        out: &mut Vec<Effect>,
    ) {
        if std::mem::replace(&mut self.sessions[device].stopped, true) {
            return;
        }
        let reason = StopReason::Refused { code, message: message.to_owned() };
        out.push(Effect::State(device, AgentState::Stopped(reason)));
    }

    pub(super) fn detach_all(&mut self, now: Duration, out: &mut Vec<Effect>) {
        let ids: Vec<ConnectionId> = self.connections.keys().copied().collect();
        for id in ids {
            let Some(connection) = self.connections.get(&id) else { continue };
            if matches!(connection.phase, Phase::Ending { .. }) {
                continue;
            }
            if matches!(connection.phase, Phase::Dialling { .. }) {
                out.push(Effect::Drop(id));
                self.connections.remove(&id);
                self.forget_role(id);
                continue;
            }
            for device in 0..connection.slots.len() {
                if connection.engages(device) {
                    let detach = wire::Detach { reason: "the agent is stopping".into() };
                    out.push(Effect::send(id, slot_of(device), Frame::Detach(detach)));
                }
            }
            self.end(id, now, out);
        }
    }

    /// Returns the message for refusing new calls, if the agent is stopping.
    pub(super) fn refusal_while_stopping(&self) -> Option<&'static str> {
        self.stopping.map(|stopping| match stopping {
            Stopping::Handlers { .. } | Stopping::Detaching | Stopping::Done => "the agent is stopping",
        })
    }

    /// Removes `id` from the primary or next role and returns whether it had one. The next
    /// connection replaces a lost primary.
    fn forget_role(&mut self, id: ConnectionId) -> bool {
        if self.next == Some(id) {
            self.next = None;
            return true;
        }
        if self.primary == Some(id) {
            self.primary = self.next.take();
            return true;
        }
        false
    }
}
