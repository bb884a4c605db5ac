//! Closing sessions and connections.

use std::{sync::Arc, time::Duration};

use rollcall_proto::device::{self, CloseCode, attach_response::Frame};
use rollcall_session::CallsAfterClose;
use tokio::time::Instant;

use super::{Phase, Slot, State, Supersession, frame};
use crate::{
    limits,
    sessions::{
        connection::{effects::Effects, transport::TransportEnd},
        failures::EndCause,
        live_device::LiveSession,
        table::transition::Event,
    },
};

impl State {
    /// Asks the agent to move to another node, preferably one in `prefer_addrs`. The connection
    /// stays open until the agent leaves.
    pub(crate) fn go_away(
        &mut self,
        code: CloseCode,
        reconnect_after: Duration,
        prefer_addrs: Vec<String>,
        message: String,
    ) {
        if self.is_ending() {
            return;
        }
        self.sent_away = true;
        let reconnect_after = prost_types::Duration::try_from(reconnect_after).ok();
        let go_away = device::GoAway { code: code.into(), reconnect_after, prefer_addrs, message };
        self.outbox.push_control(frame(0, Frame::GoAway(go_away)));
    }

    /// Queues the connection's last frame, a `GoAway` with the reason for closing.
    fn send_final_goaway(&mut self, code: CloseCode, message: String) {
        let go_away = device::GoAway { code: code.into(), message, ..device::GoAway::default() };
        self.outbox.push_control(frame(0, Frame::GoAway(go_away)));
    }

    pub(crate) fn close_for_protocol_error(&mut self, now: Instant, message: &str, effects: &mut Effects) {
        self.close_with(CloseCode::ProtocolError, message.to_owned(), now, effects);
    }

    /// Closes the connection once its queued control frames have been sent. Its sessions are
    /// detached if `code` allows the agent to resume them, and ended otherwise.
    pub(crate) fn close_with(
        &mut self,
        code: CloseCode,
        message: String,
        now: Instant,
        effects: &mut Effects,
    ) {
        if self.is_ending() {
            return;
        }
        tracing::debug!(code = code.as_str_name(), message, "device connection ended");
        self.phase = Phase::Ending;
        self.outbox.clear_calls();
        match CallsAfterClose::from(code) {
            CallsAfterClose::Wait => self.detach_sessions(code, now, effects),
            CallsAfterClose::End => self.close_slots(EndCause::Lost, code, effects),
        }
        self.send_final_goaway(code, message);
    }

    /// Ends all sessions, including detached ones, and closes the connection because the node is
    /// stopping. A device that has moved delivers its remaining results through its new node.
    pub(crate) fn shut_down(&mut self, message: String, effects: &mut Effects) {
        let code = CloseCode::GoingAway;
        let attached = self.slots.values_mut().filter_map(|slot| match slot {
            Slot::Open(open) => Some(open),
            Slot::Opening(_) => None,
        });
        for open in
            attached.chain(self.detached.values_mut()).filter(|open| self.resends && open.has_successor)
        {
            open.leave_calls_to_origins(&mut self.outbox, effects);
        }
        self.end_all_detached(EndCause::Lost, code, effects);
        if self.is_ending() {
            return;
        }
        self.phase = Phase::Ending;
        self.outbox.clear_calls();
        self.close_slots(EndCause::Lost, code, effects);
        self.send_final_goaway(code, message);
    }

    /// Returns whether [`Self::shut_down`] would fail a running call. The calls of a device that has moved
    /// continue through its new node.
    pub(crate) fn has_calls_to_finish(&mut self) -> bool {
        let resends = self.resends;
        self.open_devices().any(|open| !(resends && open.has_successor) && open.device.has_awaited_calls())
    }

    /// Ends all sessions because the agent closed the connection gracefully.
    pub(crate) fn closed_by_agent(&mut self, effects: &mut Effects) {
        self.phase = Phase::Ending;
        self.open_devices().for_each(|open| open.live.status.leave());
        self.outbox.clear_calls();
        self.close_slots(EndCause::Lost, CloseCode::Unspecified, effects);
    }

    /// Ends all sessions because the transport is closing the connection.
    pub(crate) fn closed_by_transport(&mut self, end: TransportEnd, effects: &mut Effects) {
        let code = match end {
            TransportEnd::Left => return self.closed_by_agent(effects),
            TransportEnd::Lost => CloseCode::Unspecified,
            TransportEnd::Silent => CloseCode::Heartbeat,
            TransportEnd::ProtocolError => CloseCode::ProtocolError,
            TransportEnd::SentAway => CloseCode::GoingAway,
        };
        if end == TransportEnd::SentAway && !self.context.is_draining() {
            // Distinguishes a move from a shutdown in the device log.
            self.open_devices().for_each(|open| open.live.status.leave());
        }
        self.phase = Phase::Ending;
        self.outbox.clear_calls();
        self.close_slots(EndCause::Lost, code, effects);
    }

    /// Detaches all sessions because the transport failed.
    pub(crate) fn transport_lost(&mut self, now: Instant, effects: &mut Effects) {
        self.phase = Phase::Ending;
        self.outbox.clear_calls();
        self.detach_sessions(CloseCode::Unspecified, now, effects);
    }

    fn close_slots(&mut self, cause: EndCause, code: CloseCode, effects: &mut Effects) {
        let slots: Vec<u32> = self.slots.keys().copied().collect();
        slots.into_iter().for_each(|slot| self.close_slot(slot, cause, code, effects));
        self.slots.clear();
        self.forget_closed_slots(effects);
    }

    /// Notifies the agent that a newer session has replaced `live`. The old session is retired if
    /// both belong to the same agent process, and ended otherwise.
    pub(crate) fn superseded(
        &mut self,
        live: &LiveSession,
        by: Supersession,
        now: Instant,
        effects: &mut Effects,
    ) {
        let slot = live.slot;
        let Some((outbox, open)) = self.open_slot(slot, live.epoch) else {
            return self.superseded_while_detached(live, by, effects);
        };
        let notice = device::Superseded { winner_epoch: by.winner.0, same_instance: by.same_instance };
        outbox.push_control(frame(slot, Frame::Superseded(notice)));
        if by.same_instance {
            open.has_successor = true;
            open.retire(now + limits::RETIRE_GRACE, outbox, effects);
            open.publish();
            self.free_if_retired(slot, now, effects);
        } else {
            self.close_slot(slot, EndCause::Superseded, CloseCode::Superseded, effects);
        }
    }

    /// Closes the session `live` and sends the reason to the agent. If `code` asks the agent to
    /// reconnect, the session is detached so that its calls can wait.
    pub(crate) fn close(
        &mut self,
        live: &LiveSession,
        code: CloseCode,
        message: String,
        now: Instant,
        effects: &mut Effects,
    ) {
        let then = CallsAfterClose::from(code);
        if self.open_slot(live.slot, live.epoch).is_none() {
            if then == CallsAfterClose::End {
                self.end_detached(live.epoch, EndCause::Closed, code, effects);
            }
            return;
        }
        match then {
            CallsAfterClose::End => {
                self.close_slot_with_message(live.slot, EndCause::Closed, code, message, effects)
            }
            CallsAfterClose::Wait => {
                self.send_closed(live.slot, code, message);
                self.leave(live.slot, code, now, effects);
            }
        }
    }

    fn send_closed(&mut self, slot: u32, code: CloseCode, message: String) {
        let closed = device::Closed { code: code.into(), message, retry_after: None };
        self.outbox.push_control(frame(slot, Frame::Closed(closed)));
    }

    pub(crate) fn close_slot_with_message(
        &mut self,
        slot: u32,
        cause: EndCause,
        code: CloseCode,
        message: String,
        effects: &mut Effects,
    ) {
        self.send_closed(slot, code, message);
        self.close_slot(slot, cause, code, effects);
    }

    pub(crate) fn close_slot(&mut self, slot: u32, cause: EndCause, code: CloseCode, effects: &mut Effects) {
        // A slot that is still opening is only removed here. Its session is closed later, when
        // `opened` finds the slot missing.
        let Some(Slot::Open(mut open)) = self.slots.remove(&slot) else { return };
        // With these codes, the agent has left or is asked to. A transport without a resume window has
        // no agent that accepts events on the node's behalf.
        if self.transport.has_resume_window()
            && !matches!(code, CloseCode::Unspecified | CloseCode::GoingAway)
        {
            open.abandon_events();
        }
        open.end(cause, &mut self.outbox, effects, &mut self.receiving);
        self.forget_calls_of(slot);
        self.expect_late_events(slot, &open, code);
        effects.changes.push((open.live.epoch, Event::Closed(Arc::clone(&open.live), code)));
    }

    /// Discards the queued calls and chunks for `slot`, because the slot's next session will reuse
    /// the same tags.
    pub(crate) fn forget_calls_of(&mut self, slot: u32) {
        self.outbox.retain_calls(|(of, _)| *of != slot, |(of, _)| *of != slot);
        self.forget_held_calls(slot);
    }
}
