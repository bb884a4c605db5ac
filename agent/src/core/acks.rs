//! The `AckRequest` and `Ack` exchange, with which the agent learns that its frames have arrived.
//!
//! The agent requests an acknowledgement with each heartbeat if results or events are waiting for
//! one, and before it closes a connection. Only one request is pending at a time.

use std::time::Duration;

use rollcall_proto::device::{self as wire, attach_request::Frame};

use super::{
    Core,
    connection::{Acks, Phase, Slot},
    effect::Effect,
    input::ConnectionId,
    slot_of,
};

impl Core {
    /// Requests an acknowledgement of the results that were sent on `id`, if there are any.
    pub(super) fn request_ack_for_results(&mut self, id: ConnectionId, out: &mut Vec<Effect>) {
        if self.calls.has_unacknowledged(id) {
            self.request_ack(id, Acks::Requested, out);
        }
    }

    /// Returns whether closing `id` would lose nothing, and otherwise requests the acknowledgement
    /// that proves it. No call may be left on the connection.
    pub(super) fn confirm_close(&mut self, id: ConnectionId, out: &mut Vec<Effect>) -> bool {
        let Some(connection) = self.connections.get_mut(&id) else { return true };
        // The results of a lost connection may have followed the last request.
        if connection.acks == Acks::Complete && self.calls.has_unacknowledged(id) {
            connection.acks = Acks::Idle;
        }
        if matches!(connection.phase, Phase::Dialling { .. } | Phase::Greeting { .. } | Phase::Ending { .. })
            || connection.acks == Acks::Complete
        {
            return true;
        }
        // Calls may follow `Attached`, so the last request has to come after that.
        if !connection.slots.iter().any(|slot| matches!(slot, Slot::Attaching { .. })) {
            self.request_ack(id, Acks::RequestedLast, out);
        }
        false
    }

    /// Applies [`Self::confirm_close`] to every connection.
    pub(super) fn confirm_close_of_all(&mut self, out: &mut Vec<Effect>) -> bool {
        let ids: Vec<ConnectionId> = self.connections.keys().copied().collect();
        ids.into_iter().filter(|id| !self.confirm_close(*id, out)).count() == 0
    }

    /// Sends an `AckRequest`, unless one is pending.
    pub(super) fn request_ack(&mut self, id: ConnectionId, request: Acks, out: &mut Vec<Effect>) {
        if let Some(connection) = self.connections.get_mut(&id).filter(|it| it.acks == Acks::Idle) {
            connection.acks = request;
            self.calls.ack_requested(id);
            out.push(Effect::RequestAck(id));
        }
    }

    /// Handles an `Ack` frame.
    pub(super) fn acknowledged(&mut self, id: ConnectionId, now: Duration) {
        let Some(connection) = self.connections.get_mut(&id) else { return };
        self.calls.acknowledged(id, now);
        connection.acks = match connection.acks {
            Acks::Requested => Acks::Idle,
            Acks::RequestedLast => Acks::Complete,
            unrequested => unrequested,
        };
    }

    /// Asks the node of `id` to send `device` no more calls.
    pub(super) fn announce_stop(&self, id: ConnectionId, device: usize, out: &mut Vec<Effect>) {
        let Some(connection) = self.connections.get(&id) else { return };
        let is_open = !matches!(connection.phase, Phase::Ending { .. });
        if is_open && connection.holds(device) {
            out.push(Effect::send(id, slot_of(device), Frame::Stopping(wire::Stopping {})));
        }
    }
}
