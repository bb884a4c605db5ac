//! Detached sessions, which stay with their old connection's state until they are resumed or their
//! resume window ends.

use std::sync::Arc;

use rollcall_proto::device::{self, CloseCode, attach_response::Frame};
use rollcall_registry::model::ids::Epoch;
use tokio::time::Instant;

use super::{Slot, State, Supersession, Sweep, frame};
use crate::{
    limits,
    model::{call_token::CallToken, delivery::DeliveryResult},
    sessions::{
        connection::{Connection, effects::Effects, host::Request, slot::OpenSlot},
        device::calls::Tag,
        failures::{CancelReason, EndCause},
        live_device::LiveSession,
        resume_report::ResumeReport,
        status::SessionStatus,
        table::transition::Event,
    },
};

/// Where a session is within a connection's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Location {
    /// Open in a slot.
    Slot,
    /// Detached from this connection.
    Detached,
    /// Ended, or moved to another connection.
    Gone,
}

#[derive(Default)]
pub(super) struct MovedSessions(Vec<MovedSession>);

/// A forwarding entry for a session that was resumed on another connection.
struct MovedSession {
    /// Identifies the session across its versions. Holding the `LiveSession` would create a
    /// reference cycle with this connection.
    status: Arc<SessionStatus>,
    to: Arc<Connection>,
    slot: u32,
}

impl State {
    /// Frees `slot` and detaches its session, which the agent may resume later. Ends the session if
    /// its transport cannot resume it.
    pub(crate) fn leave(&mut self, slot: u32, code: CloseCode, now: Instant, effects: &mut Effects) {
        if !self.transport.has_resume_window() {
            return self.close_slot(slot, EndCause::Lost, code, effects);
        }
        let Some(Slot::Open(mut open)) = self.slots.remove(&slot) else { return };
        let until = now + self.context.config.resume_window_at(self.heartbeat);
        open.suspend(until, &mut self.outbox, effects, &mut self.receiving);
        self.forget_calls_of(slot);
        self.expect_late_events(slot, &open, code);
        if !self.is_ending() {
            open.forget_last_event();
        }
        open.publish();
        let live = Arc::clone(&open.live);
        if open.has_successor && open.is_idle() {
            return effects.changes.push((live.epoch, Event::Closed(live, code)));
        }
        effects.changes.push((live.epoch, Event::Lost(live, code)));
        if open.has_successor {
            Self::ask(&open, effects);
        }
        self.detached.insert(open.live.epoch, open);
    }

    /// Detaches all sessions of the connection.
    pub(crate) fn detach_sessions(&mut self, code: CloseCode, now: Instant, effects: &mut Effects) {
        let slots: Vec<u32> = self.slots.keys().copied().collect();
        slots.into_iter().for_each(|slot| self.leave(slot, code, now, effects));
        self.slots.clear();
        self.forget_closed_slots(effects);
    }

    /// Asks the session that superseded `open` which of the waiting calls the device never
    /// received.
    fn ask(open: &OpenSlot, effects: &mut Effects) {
        let tokens = open.awaited();
        if !tokens.is_empty() {
            effects.requests.push(Request::Ask { live: Arc::clone(&open.live), tokens });
        }
    }

    /// Restarts the resume window of a detached session, because its device is attached elsewhere and
    /// may need any time to deliver its results.
    pub(crate) fn restart_resume_window(&mut self, epoch: Epoch, now: Instant) {
        if let Some(detachment) = self.detached.get_mut(&epoch).and_then(|open| open.detachment.as_mut()) {
            detachment.until = now + self.context.config.resume_window_at(self.heartbeat);
        }
    }

    /// Asks the device of `live` for the results of `calls`, which were sent to the session `epoch`.
    pub(crate) fn request_results(&mut self, live: &LiveSession, epoch: Epoch, calls: &[CallToken]) {
        if !self.resends || self.location(live) != Location::Slot {
            return;
        }
        for calls in calls.chunks(limits::RESEND_TOKENS) {
            let tokens = calls.iter().map(|call| call.to_bytes()).collect();
            self.outbox
                .push_control(frame(live.slot, Frame::Resend(device::Resend { tokens, epoch: epoch.0 })));
        }
    }

    /// See [`crate::Router::remembers_commands`].
    pub(crate) fn remembers_commands(&self) -> bool {
        self.resends
    }

    /// Cancels the calls with `mark` that the device was running when it attached. Returns `false` if
    /// the session is not attached here.
    pub(crate) fn cancel_marked(&mut self, live: &LiveSession, mark: u64) -> bool {
        if self.location(live) != Location::Slot {
            return false;
        }
        let running = live.resume_report.iter().flat_map(|report| report.running());
        for token in running.filter(|token| token.has_mark(mark)) {
            let cancel = device::Cancel { tag: 0, token: token.to_bytes() };
            self.outbox.push_control(frame(live.slot, Frame::Cancel(cancel)));
        }
        true
    }

    pub(crate) fn superseded_while_detached(
        &mut self,
        live: &LiveSession,
        by: Supersession,
        effects: &mut Effects,
    ) {
        if !by.same_instance {
            // A different agent process cannot have results for these calls.
            return self.end_detached(live.epoch, EndCause::Superseded, CloseCode::Superseded, effects);
        }
        let Some(open) = self.detached.get_mut(&live.epoch) else { return };
        open.has_successor = true;
        Self::ask(open, effects);
        self.end_detached_if_idle(live.epoch, effects);
    }

    /// Returns the location of the session `live` within this connection's state.
    pub(crate) fn location(&self, live: &LiveSession) -> Location {
        match self.slots.get(&live.slot) {
            Some(Slot::Open(open)) if open.live.epoch == live.epoch => Location::Slot,
            _ if self.detached.contains_key(&live.epoch) => Location::Detached,
            Some(_) | None => Location::Gone,
        }
    }

    /// Compares the session table with all sessions of this connection, and returns their number.
    pub(crate) fn audit(&self, effects: &mut Effects) -> usize {
        let open = self.open_devices().map(|open| (&open.live, Location::Slot));
        let detached = self.detached.values().map(|open| (&open.live, Location::Detached));
        for (live, location) in open.chain(detached) {
            effects.changes.push((live.epoch, Event::Audited(Arc::clone(live), location)));
        }
        effects.changes.len()
    }

    /// Expires the overdue calls of detached sessions, and ends the sessions whose resume window
    /// has passed. Called periodically.
    pub(crate) fn tick_detached(&mut self, sweep: Sweep, now: Instant, effects: &mut Effects) {
        let epochs: Vec<Epoch> = self.detached.keys().copied().collect();
        for epoch in epochs {
            let Some(open) = self.detached.get_mut(&epoch) else { continue };
            open.tick(now, &mut self.outbox, effects);
            open.publish();
            if open.has_successor {
                // Repeat the query on every tick. This session is notified only of the first
                // session that supersedes it, and that one may have been replaced too.
                Self::ask(open, effects);
            }
            let due = open.detachment.is_none_or(|detachment| detachment.until <= now);
            if due && sweep == Sweep::Strict {
                self.end_detached(epoch, EndCause::Lost, CloseCode::Unspecified, effects);
            } else {
                self.end_detached_if_idle(epoch, effects);
            }
        }
    }

    /// Ends a superseded session once its last call has ended.
    fn end_detached_if_idle(&mut self, epoch: Epoch, effects: &mut Effects) {
        if self.detached.get(&epoch).is_some_and(|open| open.has_successor && open.is_idle()) {
            self.end_detached(epoch, EndCause::Superseded, CloseCode::Superseded, effects);
        }
    }

    pub(crate) fn end_detached(
        &mut self,
        epoch: Epoch,
        cause: EndCause,
        code: CloseCode,
        effects: &mut Effects,
    ) {
        let Some(mut open) = self.detached.remove(&epoch) else { return };
        open.abandon_events();
        open.end(cause, &mut self.outbox, effects, &mut self.receiving);
        effects.changes.push((epoch, Event::Closed(Arc::clone(&open.live), code)));
    }

    pub(crate) fn end_all_detached(&mut self, cause: EndCause, code: CloseCode, effects: &mut Effects) {
        let epochs: Vec<Epoch> = self.detached.keys().copied().collect();
        epochs.into_iter().for_each(|epoch| self.end_detached(epoch, cause, code, effects));
    }

    /// Completes a call of the session `live` with a result that arrived on another connection,
    /// possibly via another node. Returns `Some(answer)` if no caller is waiting for it here.
    pub(crate) fn answered_elsewhere(
        &mut self,
        live: &LiveSession,
        token: CallToken,
        answer: DeliveryResult,
        now: Instant,
        effects: &mut Effects,
    ) -> Option<DeliveryResult> {
        let open = match self.slots.get_mut(&live.slot) {
            Some(Slot::Open(open)) if open.live.is_version_of(live) => Some(open),
            Some(_) | None => self.detached.get_mut(&live.epoch),
        };
        let Some(open) = open else { return Some(answer) };
        let unclaimed = open.answered_elsewhere(token, answer, now, effects);
        open.publish();
        self.end_detached_if_idle(live.epoch, effects);
        self.free_if_retired(live.slot, now, effects);
        unclaimed
    }

    /// Returns `true` if the session is still attached here, and its device owes a result for the call.
    pub(crate) fn has_written(&self, live: &LiveSession, tag: Tag) -> bool {
        let Some(Slot::Open(open)) = self.slots.get(&live.slot) else { return false };
        open.live.is_version_of(live) && open.device.expects(tag)
    }

    /// Cancels a call. If its session has moved, returns the new connection and slot, on which the
    /// cancellation must be repeated.
    pub(crate) fn cancel(
        &mut self,
        at: (u32, &LiveSession),
        tag: Tag,
        why: CancelReason,
        now: Instant,
        effects: &mut Effects,
    ) -> Option<(Arc<Connection>, u32)> {
        let (slot, live) = at;
        let open = match self.slots.get_mut(&slot) {
            Some(Slot::Open(open)) if open.live.is_version_of(live) => open,
            // Do not look up by epoch, which may have changed since the call was accepted.
            Some(_) | None => match self.detached.values_mut().find(|open| open.live.is_version_of(live)) {
                Some(open) => open,
                None => {
                    let moved =
                        self.moved.as_ref()?.0.iter().find(|moved| Arc::ptr_eq(&moved.status, &live.status));
                    return moved.map(|moved| (Arc::clone(&moved.to), moved.slot));
                }
            },
        };
        open.cancel(tag, why, now, &mut self.outbox, effects);
        open.publish();
        None
    }

    /// Returns whether this connection has the session `live`, in exactly that version.
    pub(crate) fn holds(&self, live: &Arc<LiveSession>) -> bool {
        let is_version = |open: &OpenSlot| Arc::ptr_eq(&open.live, live);
        matches!(self.slots.get(&live.slot), Some(Slot::Open(open)) if is_version(open))
            || self.detached.get(&live.epoch).is_some_and(|open| is_version(open))
    }

    /// Removes a session that this connection [holds](Self::holds), so that the connection `to` can
    /// adopt it.
    pub(crate) fn hand_on(
        &mut self,
        live: &LiveSession,
        to: (&Arc<Connection>, u32),
        now: Instant,
        effects: &mut Effects,
    ) -> Option<Box<OpenSlot>> {
        let open = match self.detached.remove(&live.epoch) {
            Some(open) => open,
            // The device reconnected before the loss of the old connection was detected.
            None => {
                let Slot::Open(mut open) = self.slots.remove(&live.slot)? else { return None };
                open.suspend(now, &mut self.outbox, effects, &mut self.receiving);
                self.forget_calls_of(live.slot);
                open
            }
        };
        self.moved.get_or_insert_default().0.push(MovedSession {
            status: Arc::clone(&open.live.status),
            to: Arc::clone(to.0),
            slot: to.1,
        });
        Some(open)
    }

    /// Returns `true` if `slot` is still waiting for the attach `opening`.
    pub(crate) fn awaits(&self, slot: u32, opening: u64) -> bool {
        matches!(self.slots.get(&slot), Some(Slot::Opening(number)) if *number == opening)
    }

    /// Resumes a session taken from another connection, and queues `Attached`.
    pub(crate) fn adopt(
        &mut self,
        mut open: Box<OpenSlot>,
        live: Arc<LiveSession>,
        attached: device::Attached,
        resume_report: &ResumeReport,
        now: Instant,
        effects: &mut Effects,
    ) {
        let slot = live.slot;
        open.live.count(0);
        open.live = live;
        let attached = device::Attached { next_event: open.next_event(), ..attached };
        self.outbox.push_control(frame(slot, Frame::Attached(attached)));
        open.resume(resume_report, now, &mut self.outbox, effects);
        open.publish();
        self.timed.insert(slot);
        self.slots.insert(slot, Slot::Open(open));
    }
}
