//! The origin's end of a link.
//!
//! [`OutboundLink`] queues forwarded calls until the transport polls for a packet, and matches
//! incoming results to their callers (`replies`). It outlives its transport. Each successful dial
//! starts a new link session (unrelated to device sessions), and a call is never resent in a later
//! link session.
//!
//! Calls that may still get a late result after the link has broken are tracked in `orphans`. The
//! link also carries late results for calls that originated on the peer; see `replays`.

pub(super) mod orphans;
pub(super) mod replays;
mod replies;

use std::convert::Infallible;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering},
    },
    task::{Context, Poll, Waker},
    time::Duration,
};

use parking_lot::Mutex;
use rollcall_proto::peer::{CallFrame, CancelForward, LinkBeat, call_frame};
use rollcall_registry::model::ids::NodeId;
use rollcall_session::{Flow, Payload, ReceiveCredit};
use rollcall_transport::MemoryBudget;
use tokio::{sync::oneshot, time::Instant};

use super::outbox::yield_to_others;
use super::{
    frames::call::{self, RoutedCall},
    heartbeats::Heartbeats,
    lanes::{Lane, Outboxes},
    outbound_state::State,
    pending::{PendingCall, SentCall, SettledResults},
};
use crate::{
    limits,
    model::{
        delivery::ReplyTo,
        outcome::{Failure, Outcome, Reason, Stage},
    },
    sessions::failures::{CancelReason, given_up},
};

/// The number of the heartbeats that [`OutboundLink::caught_up`] sends. Regular ones never reach it.
const MARK: u64 = u64::MAX;

/// The origin's end of one link.
pub(crate) struct OutboundLink {
    me: NodeId,
    state: Mutex<State>,
    up: AtomicBool,
    /// Whether one lane has received nothing for [`limits::LANE_SILENT`], or both for [`limits::LINK_SILENT`].
    has_silent_lane: AtomicBool,
    /// Upper bound on the number of orphaned calls. Completed calls stay counted until the next
    /// `end_orphans`.
    orphaned: AtomicUsize,
    /// A copy of [`State::load`] that can be read without the lock.
    load: AtomicUsize,
    /// The peer's last reported pressure, in percent.
    pressure: AtomicU32,
    /// Number of calls for which the peer reported the picked device.
    picked: AtomicU64,
    /// A copy of [`Heartbeats::cancel_lead`] that can be read without the lock, or 0 without a transport.
    cancel_lead_ms: AtomicU64,
    /// A recent value of [`Heartbeats::delay`], in milliseconds.
    delay_ms: AtomicU64,
}

impl OutboundLink {
    pub(crate) fn new(me: NodeId, memory: MemoryBudget) -> Self {
        Self {
            me,
            state: Mutex::new(State::new(memory)),
            up: AtomicBool::new(false),
            has_silent_lane: AtomicBool::new(false),
            orphaned: AtomicUsize::new(0),
            load: AtomicUsize::new(0),
            pressure: AtomicU32::new(0),
            picked: AtomicU64::new(0),
            cancel_lead_ms: AtomicU64::new(0),
            delay_ms: AtomicU64::new(0),
        }
    }

    /// Returns `true` if the link accepts calls.
    pub(crate) fn is_up(&self) -> bool {
        self.up.load(Ordering::Acquire)
    }

    /// Returns `true` if one of the lanes may have stalled.
    pub(super) fn has_silent_lane(&self) -> bool {
        self.has_silent_lane.load(Ordering::Relaxed)
    }

    /// Returns the peer's last reported pressure, in percent.
    pub(crate) fn pressure(&self) -> u32 {
        self.pressure.load(Ordering::Relaxed)
    }

    /// Returns the number of calls for which the peer reported the picked device.
    pub(crate) fn picked(&self) -> u64 {
        self.picked.load(Ordering::Relaxed)
    }

    /// Returns a recent value of [`Heartbeats::delay`], in milliseconds.
    pub(super) fn delay_ms(&self) -> u64 {
        self.delay_ms.load(Ordering::Relaxed)
    }

    /// Returns a recent value of [`State::load`].
    pub(crate) fn load(&self) -> usize {
        self.load.load(Ordering::Relaxed)
    }

    /// Returns `true` if no call is pending and no frame is queued.
    pub(crate) fn is_idle(&self) -> bool {
        let state = self.state.lock();
        state.pending.len() + state.outboxes.queued() == 0
    }

    /// Returns the round-trip time of the last acknowledged heartbeat.
    pub(crate) fn round_trip(&self) -> Option<Duration> {
        self.state.lock().heartbeats.round_trip()
    }

    /// Resolves once the holder has read the calls that were sent so far, or the link has broken. Returns `None`
    /// if the link has no calls.
    pub(crate) fn caught_up(&self) -> Option<oneshot::Receiver<Infallible>> {
        let mut state = self.state.lock();
        if !self.is_up() || state.pending.len() == 0 {
            return None;
        }
        let (mark, answered) = oneshot::channel();
        state.marks.push_back(mark);
        let kind = Some(call_frame::Kind::Beat(LinkBeat { number: MARK, ..LinkBeat::default() }));
        state.outboxes.main.push_control(&CallFrame { call_id: 0, kind });
        let waker = state.waker.take();
        drop(state);
        wake(waker);
        Some(answered)
    }

    /// Queues a call without waiting. Its result will be sent to `waiter`.
    ///
    /// # Errors
    /// Returns `HOLDER_UNREACHABLE` if the link is down, or `OVERLOADED` if its queue is full. In
    /// both cases the call was not executed.
    pub(crate) fn send(
        self: &Arc<Self>,
        routed: &RoutedCall<'_>,
        waiter: ReplyTo,
        sent: SentCall,
    ) -> Result<LinkTicket, Failure> {
        let (call_id, waker) = {
            let mut state = self.state.lock();
            if state.session == 0 || !self.is_up() {
                return Err(unreachable());
            }
            let payload = &routed.call.payload;
            if state.outboxes.is_full(payload.len() as u64) {
                return Err(Failure::not_executed(
                    Reason::Overloaded,
                    "the send queue of the link to the device's node is full",
                ));
            }
            let lane = Lane::for_payload(payload.len() as u64);
            let call_id = state.pending.insert(routed.token.call, lane, waiter, sent);
            let (deadline, payload) = (Some(routed.call.deadline), payload.clone().into());
            state.outboxes.push(call_id, deadline, Flow::OnCredit, payload, |first, into| {
                call::write(call_id, routed, first, into);
            });
            self.load.store(state.load(), Ordering::Relaxed);
            (call_id, state.waker.take())
        };
        wake(waker);
        Ok(LinkTicket { link: Arc::clone(self), call_id })
    }

    fn cancel(&self, call_id: u64, why: CancelReason) {
        let mut answers = SettledResults::default();
        let waker = {
            let mut state = self.state.lock();
            let Some(pending) = state.pending.get_mut(call_id) else { return };
            let (frame_sent, orphaned) = (pending.frame_sent, pending.orphaned.is_some());
            if frame_sent && !orphaned {
                let cancel = CancelForward { deadline: why == CancelReason::Deadline, answered: false };
                let lane = pending.cancel_lane();
                state.send_cancel(call_id, lane, cancel);
            }
            // After a deadline, keep the call pending so that the holder can report the stage in
            // which it expired.
            if (why != CancelReason::Deadline || !frame_sent || orphaned)
                && let Some(pending) = state.remove(call_id)
            {
                let failure =
                    if orphaned { given_up(why, Stage::Device, Outcome::Unknown) } else { unsent(why) };
                answers.push(pending.waiter, Err(failure));
            }
            state.waker.take()
        };
        wake(waker);
        answers.send();
    }

    fn give_up(&self, call_id: u64) -> Failure {
        let (pending, waker) = {
            let mut state = self.state.lock();
            (state.remove(call_id), state.waker_if_due())
        };
        wake(waker);
        let at_device = pending.filter(|pending| self.awaits_device(pending));
        let Some(pending) = at_device else { return Failure::deadline(Stage::Forward, Outcome::Unknown) };
        let device_id = Some(pending.sent.target.device.device).filter(|device| !device.is_empty());
        Failure { device_id, ..Failure::deadline(Stage::Device, Outcome::Unknown) }
    }

    /// Returns `true` if the call is known to be waiting for its device. The device is not at fault if its
    /// reply is arriving, or may be stuck on a silent link.
    fn awaits_device(&self, pending: &PendingCall) -> bool {
        pending.delivered && pending.partial.is_none() && self.is_up() && !self.has_silent_lane()
    }

    /// Starts a new link session after a successful dial and returns its number.
    pub(crate) fn opened(&self) -> u64 {
        let mut state = self.state.lock();
        state.sessions += 1;
        state.session = state.sessions;
        state.last_received = Instant::now();
        state.lanes_received = [state.last_received; 2];
        state.heartbeats = Heartbeats::default();
        self.up.store(true, Ordering::Release);
        state.session
    }

    /// See [`Outboxes::is_delivering`].
    pub(super) fn is_delivering(&self) -> bool {
        self.state.lock().outboxes.is_delivering()
    }

    /// See [`Outboxes::take_transferred`].
    pub(super) fn take_transferred(&self, now: Instant) -> u64 {
        let bytes = self.state.lock().outboxes.take_transferred();
        if bytes > 0 {
            self.note_transfer(now);
        }
        bytes
    }

    /// Records that a transfer with the peer is making progress. It may fill the path's queue, so the link
    /// keeps accepting calls although its heartbeats are late.
    pub(super) fn note_transfer(&self, now: Instant) {
        self.state.lock().transferred_at = Some(now);
    }

    /// Ends the request bodies of a failed dial, of which one lane may have opened.
    pub(super) fn dial_failed(&self) {
        let waker = {
            let mut state = self.state.lock();
            state.sessions += 1;
            self.close(&mut state);
            state.waker.take()
        };
        wake(waker);
    }

    /// Refuses new calls, because one lane has ended.
    pub(super) fn stop_accepting(&self) {
        self.up.store(false, Ordering::Release);
    }

    /// Returns the number of the next link session. The request body needs it before the dial
    /// completes.
    pub(crate) fn next_session(&self) -> u64 {
        self.state.lock().sessions + 1
    }

    /// Handles the loss of the transport. Calls that may still get a late result become orphans
    /// until `until`, and all others fail.
    pub(crate) fn broken(&self, until: Instant) {
        let mut ended = Vec::new();
        let waker = {
            let mut state = self.state.lock();
            self.close(&mut state);
            let orphans = state.pending.orphan_all(until, &mut ended);
            state.orphans.add(orphans);
            self.orphaned.store(state.orphans.len(), Ordering::Release);
            state.waker.take()
        };
        wake(waker);
        SettledResults(ended).send();
    }

    /// Fails all calls, including orphans, because the peer has been removed.
    pub(crate) fn removed(&self) {
        let (ended, waker) = {
            let mut state = self.state.lock();
            self.close(&mut state);
            (state.pending.break_all(), state.waker.take())
        };
        wake(waker);
        SettledResults(ended).send();
    }

    /// Ends the link session. The caller must wake the request body, which then ends and closes
    /// the holder's end of the link.
    fn close(&self, state: &mut State) {
        self.up.store(false, Ordering::Release);
        state.session = 0;
        state.outboxes = Outboxes::new();
        self.has_silent_lane.store(false, Ordering::Relaxed);
        self.load.store(0, Ordering::Relaxed);
        self.cancel_lead_ms.store(0, Ordering::Relaxed);
        // Partially received replies are discarded. Their calls either fail or wait for a late
        // result.
        state.credit = ReceiveCredit::new(limits::LINK_CREDIT_BYTES);
        state.withheld.clear();
        state.marks.clear();
    }

    /// Sends a heartbeat if one is due, and marks the link as down while the peer is silent.
    /// Returns `false` if the link is dead.
    ///
    /// `late` is how far this periodic call is behind schedule. That time does not count as
    /// silence, because frames that arrived during it have not been read yet.
    pub(crate) fn tick(&self, own: LinkBeat, late: Duration) -> bool {
        let now = Instant::now();
        let mut state = self.state.lock();
        state.last_received = (state.last_received + late).min(now);
        state.lanes_received = state.lanes_received.map(|at| (at + late).min(now));
        let silence = now.saturating_duration_since(state.last_received);
        let [main, bulk] = state.lanes_received;
        let lane_silence = now.saturating_duration_since(main.min(bulk));
        let is_transferring = state.transferred_at.is_some_and(|at| now < at + limits::LANE_SILENT);
        let is_silent = silence >= limits::LINK_SILENT;
        self.up.store(!is_silent || is_transferring, Ordering::Release);
        self.has_silent_lane.store(is_silent || lane_silence >= limits::LANE_SILENT, Ordering::Relaxed);
        state.outboxes.keep_bulk_lane_alive(limits::BULK_LANE_KEEPALIVE, now);
        let delay = u64::try_from(state.heartbeats.delay(now).as_millis()).unwrap_or(u64::MAX);
        self.delay_ms.store(delay, Ordering::Relaxed);
        if let Some(number) = state.heartbeats.send_if_due(now) {
            let beat = LinkBeat { number, ..own };
            state
                .outboxes
                .main
                .push_control(&CallFrame { call_id: 0, kind: Some(call_frame::Kind::Beat(beat)) });
        }
        let waker = state.waker.take();
        drop(state);
        wake(waker);
        silence < limits::LINK_DEAD && lane_silence < limits::LANE_DEAD
    }

    /// Polls for the next packet to send on `lane` in link session `session`. Returns `None` once that
    /// session has closed or been replaced by a newer one.
    pub(crate) fn poll_packet(&self, session: u64, lane: Lane, cx: &Context<'_>) -> Poll<Option<Payload>> {
        let mut state = self.state.lock();
        if state.session != session && state.sessions >= session {
            return Poll::Ready(None);
        }
        if lane == Lane::Bulk {
            let packet = state.poll_bulk_packet(Instant::now(), cx);
            self.load.store(state.load(), Ordering::Relaxed);
            return packet.map(Some);
        }
        let calls = state.pending.len();
        if state.outboxes.main.awaits_more(calls) {
            return yield_to_others(cx);
        }
        let packet = state.take_packet(Instant::now());
        self.load.store(state.load(), Ordering::Relaxed);
        if packet.is_some() {
            return Poll::Ready(packet);
        }
        if !state.waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            state.waker = Some(cx.waker().clone());
        }
        Poll::Pending
    }
}

pub(super) fn wake(waker: Option<Waker>) {
    if let Some(waker) = waker {
        waker.wake();
    }
}

fn unsent(why: CancelReason) -> Failure {
    match why {
        CancelReason::Deadline => Failure::deadline(Stage::Forward, Outcome::NotExecuted),
        CancelReason::Cancelled | CancelReason::Lost => {
            Failure::not_executed(Reason::Cancelled, "the caller cancelled the call")
        }
    }
}

/// Returns the failure for a call whose holder has no working link.
pub(crate) fn unreachable() -> Failure {
    Failure::not_executed(Reason::HolderUnreachable, "the node that holds the device cannot be reached")
}

/// Handle to a call that a link has accepted.
pub(crate) struct LinkTicket {
    link: Arc<OutboundLink>,
    call_id: u64,
}

impl LinkTicket {
    /// Returns the link's [`Heartbeats::cancel_lead`], or `None` if it is zero.
    pub(crate) fn cancel_lead(&self) -> Option<Duration> {
        let millis = self.link.cancel_lead_ms.load(Ordering::Relaxed);
        (millis > 0).then(|| Duration::from_millis(millis))
    }

    /// Returns `true` if the call is known to be waiting for its device.
    pub(crate) fn is_at_device(&self) -> bool {
        self.link.state.lock().pending.get(self.call_id).is_some_and(|call| self.link.awaits_device(call))
    }

    /// Cancels the call. After [`CancelReason::Deadline`], the call stays pending until
    /// [`Self::give_up`], so that the holder can report the stage in which the deadline expired.
    pub(crate) fn cancel(&self, why: CancelReason) {
        self.link.cancel(self.call_id, why);
    }

    /// Removes the call from the link without waiting for a result. Returns a `DEADLINE` failure with
    /// the last known stage.
    pub(crate) fn give_up(&self) -> Failure {
        self.link.give_up(self.call_id)
    }
}

#[cfg(test)]
mod tests;
