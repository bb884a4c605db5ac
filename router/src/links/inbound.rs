//! The holder's end of a link.
//!
//! [`InboundLink`] tracks each forwarded call from its first frame until its result is queued for the
//! origin. It is shared by the readers of its lanes, the device sessions that produce results, and the
//! transport that polls for packets. A call normally goes from `Starting` to `Running`. Before
//! that, it may be `Assembling` while its chunks arrive, or `CatchingUp` while the local registry
//! replica is behind the origin's.
//!
//! The link also carries late results for calls that originated on this node; see `replays`.

mod deliveries;
mod replays;
mod results;
mod state;
#[cfg(test)]
mod tests;

use std::{
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use hashbrown::hash_map::Entry;
use parking_lot::Mutex;
use rollcall_proto::peer::{CallFrame, LinkBeat, ReplyFrame, call_frame, reply_frame};
use rollcall_registry::model::ids::{DeviceKey, Epoch};
use rollcall_session::{Assembled, Assembly, Payload};
use rollcall_transport::MemoryBudget;
use tokio::{sync::Notify, time::Instant};

pub(super) use self::state::PartialCall;
use self::{
    deliveries::DeliveryReport,
    results::Holder,
    state::{Call, State},
};
use super::outbox::yield_to_others;
use super::{
    frames::call::ForwardedCall,
    lanes::{Lane, Outboxes},
    late_results::FormerCallsQuery,
    outbound::wake,
    peer_call::ArrivedFrame,
    wire,
};
use crate::{
    limits,
    load::memory::memory_refusal,
    model::{
        call_token::CallToken,
        delivery::{LateResult, ResultSink},
        outcome::{Failure, Outcome, Reason, Stage},
    },
    placement::group_load::GroupLoad,
    sessions::{
        failures::{CancelReason, given_up},
        other_nodes::OtherNodes,
        ticket::Ticket,
    },
};

/// A forwarded call that a device's session has accepted.
pub(crate) struct AcceptedCall {
    /// The call's ID on this link.
    pub(crate) call_id: u64,
    /// The call's cluster-wide identifier.
    pub(crate) token: CallToken,
    /// Handle for cancelling the call.
    pub(crate) ticket: Ticket,
    /// The group's load counter. Set only for group calls, for which this node picked the device.
    pub(crate) load: Option<Arc<GroupLoad>>,
}

/// The holder's end of one link.
pub(crate) struct InboundLink {
    node_name: String,
    max_payload_bytes: u64,
    memory: MemoryBudget,
    /// Routes the results that are produced after the link has closed.
    late: Arc<dyn OtherNodes>,
    /// Notified when the link is closed. The reader that wakes up closes it again, which wakes the other one.
    pub(crate) over: Notify,
    state: Mutex<State>,
}

/// A fully received message, other than a call, that the reader has to act on.
pub(crate) enum ReceivedMessage {
    /// A late result for a call that originated on this node.
    Replay(Box<LateResult>),
    /// A query about the calls of a local device's previous session.
    FormerCallsQuery(FormerCallsQuery),
    /// A request to check that the device of a local session is still responsive.
    Doubt(DeviceKey, Epoch),
}

impl InboundLink {
    pub(crate) fn new(
        node_name: String,
        max_payload_bytes: usize,
        memory: MemoryBudget,
        late: Arc<dyn OtherNodes>,
    ) -> Self {
        Self {
            node_name,
            max_payload_bytes: max_payload_bytes as u64,
            memory,
            late,
            over: Notify::new(),
            state: Mutex::new(State::new()),
        }
    }

    /// See [`Outboxes::is_delivering`].
    pub(super) fn is_delivering(&self) -> bool {
        self.state.lock().outboxes.is_delivering()
    }

    /// See [`Outboxes::take_transferred`].
    pub(super) fn take_transferred(&self, now: Instant) -> u64 {
        let mut state = self.state.lock();
        let bytes = state.outboxes.take_transferred();
        if bytes > 0 {
            state.transferred_at = Some(now);
        }
        bytes
    }

    /// Returns `true` if a part of a large payload has been delivered within [`limits::LINK_DEAD`].
    pub(super) fn is_transferring(&self, now: Instant) -> bool {
        self.state.lock().transferred_at.is_some_and(|at| now < at + limits::LINK_DEAD)
    }

    /// Handles any frame other than a call or a call's chunk. `own` contains this node's load,
    /// which is sent in response to a heartbeat. Returns the message that the frame completes, if
    /// any.
    ///
    /// # Errors
    /// Returns a description of the protocol violation. The link must then be closed.
    pub(crate) fn received(
        &self,
        lane: Lane,
        frame: CallFrame,
        own: LinkBeat,
        now: Instant,
    ) -> Result<Option<ReceivedMessage>, &'static str> {
        let call_id = frame.call_id;
        match frame.kind {
            Some(call_frame::Kind::Replay(replay)) => return Ok(self.replay(call_id, replay)),
            Some(call_frame::Kind::ReplayChunk(chunk)) => return self.replay_chunk(lane, call_id, chunk),
            Some(call_frame::Kind::Ask(ask)) if ask.doubted => {
                let device = DeviceKey::new(&ask.namespace, &ask.device_id);
                return Ok(Some(ReceivedMessage::Doubt(device, Epoch(ask.epoch))));
            }
            Some(call_frame::Kind::Ask(ask)) => {
                return Ok(Some(ReceivedMessage::FormerCallsQuery(wire::question_of(ask))));
            }
            Some(call_frame::Kind::Cancel(cancel)) if cancel.answered => self.drop_answered(call_id),
            Some(call_frame::Kind::Cancel(cancel)) => self.cancel(
                call_id,
                if cancel.deadline { CancelReason::Deadline } else { CancelReason::Cancelled },
            ),
            Some(call_frame::Kind::Beat(beat)) => {
                self.send_beat(LinkBeat { number: beat.number, ..own }, now)
            }
            Some(call_frame::Kind::CreditBytes(bytes)) => {
                self.push(|state| state.outboxes.add_credit(call_id, bytes));
            }
            Some(call_frame::Kind::Probe(number)) => {
                self.push(|state| state.outboxes.pace(lane, |pacing| pacing.probe_received(number, now)));
            }
            Some(call_frame::Kind::Ack(ack)) => {
                self.push(|state| state.outboxes.pace(lane, |pacing| pacing.ack_received(ack, now)))
            }
            Some(call_frame::Kind::Call(_) | call_frame::Kind::Chunk(_)) | None => {
                return Err("unknown frame type");
            }
        }
        Ok(None)
    }

    /// Sends an unrequested heartbeat if one is due, because the origin's heartbeats may be queued behind
    /// the data that has just arrived. On the bulk lane, any packet serves that purpose. Returns when the
    /// next report is due.
    pub(crate) fn report_progress(&self, lane: Lane, own: LinkBeat, now: Instant) -> Instant {
        let due = {
            let mut state = self.state.lock();
            if lane == Lane::Bulk {
                state.outboxes.keep_bulk_lane_alive(limits::LINK_HEARTBEAT, now);
                return now + limits::LINK_HEARTBEAT;
            }
            *state.last_beat.get_or_insert(now) + limits::LINK_HEARTBEAT
        };
        if now < due {
            return due;
        }
        self.send_beat(own, now);
        now + limits::LINK_HEARTBEAT
    }

    fn send_beat(&self, beat: LinkBeat, now: Instant) {
        let kind = Some(reply_frame::Kind::Beat(beat));
        let frame = ReplyFrame { kind, delivered_calls: self.newly_delivered(), ..Default::default() };
        self.push(|state| {
            state.last_beat = Some(now);
            state.outboxes.main.push_control(&frame);
        });
        self.report_picked_devices(now);
    }

    /// Registers a new call. Returns its payload if the call is ready for delivery, or `None` if it
    /// was refused or more chunks follow.
    ///
    /// # Errors
    /// Returns a description of the protocol violation. The link must then be closed.
    pub(crate) fn begin(
        &self,
        call_id: u64,
        call: &ForwardedCall<'_>,
        frame: ArrivedFrame<'_>,
    ) -> Result<Option<Payload>, &'static str> {
        let (arrived, expected) = (call.payload.len() as u64, call.payload_bytes);
        let mut state = self.state.lock();
        if state.outboxes.queued().max(state.unconfirmed.len()) > 2 * limits::LINK_CALLS {
            return Err("the origin node is not reading its replies");
        }
        let in_flight = state.calls.len();
        let Entry::Vacant(vacant) = state.calls.entry(call_id) else { return Err("duplicate call ID") };
        let refusal = if expected.max(arrived) > self.max_payload_bytes {
            Some(Failure::not_executed(
                Reason::PayloadTooLarge,
                "the payload exceeds the size limit of the device's node",
            ))
        } else if in_flight >= limits::LINK_CALLS {
            Some(Failure::not_executed(
                Reason::Overloaded,
                "the device's node has too many forwarded calls in flight",
            ))
        } else if !self.memory.admits_call(expected, in_flight) {
            Some(memory_refusal())
        } else {
            None
        };
        if let Some(refusal) = refusal {
            vacant.insert(Call::Refused(None));
            drop(state);
            self.answer(call_id, Err(refusal));
            return Ok(None);
        }
        let payload = frame.packet.slice_ref(call.payload);
        if expected <= arrived {
            vacant.insert(Call::Starting);
            return Ok(Some(self.memory.hold(payload).into()));
        }
        let (contents, assembly) = (frame.to_bytes(), Assembly::new(payload, expected));
        let charge = self.memory.charge(expected);
        vacant.insert(Call::Assembling(Box::new(PartialCall {
            contents,
            assembly,
            charge,
            since: frame.since,
        })));
        state.await_payload(call_id, expected - arrived);
        let waker = state.waker_if_due();
        drop(state);
        wake(waker);
        Ok(None)
    }

    /// Appends a chunk to a call's payload. Returns the call once the payload is complete.
    ///
    /// # Errors
    /// Returns a description of the protocol violation. The link must then be closed.
    pub(crate) fn chunk(
        &self,
        lane: Lane,
        call_id: u64,
        (data, last): (Bytes, bool),
    ) -> Result<Option<Box<PartialCall>>, &'static str> {
        let mut state = self.state.lock();
        state.outboxes.pace(lane, |pacing| pacing.chunk_received(data.len()));
        // Ignore chunks of a call that has been refused or cancelled.
        let Some(call) = state.calls.get_mut(&call_id) else { return Ok(None) };
        let Call::Assembling(arriving) = call else {
            return Err("received a chunk for a call that is already complete");
        };
        match arriving.assembly.push(data, last) {
            Assembled::Partly => Ok(None),
            Assembled::Mismatch => Err("a call's chunks do not add up to its payload_bytes"),
            Assembled::Whole => {
                let Call::Assembling(whole) = std::mem::replace(call, Call::Starting) else {
                    return Ok(None);
                };
                state.end_payload(call_id);
                let waker = state.waker_if_due();
                drop(state);
                wake(waker);
                Ok(Some(whole))
            }
        }
    }

    fn cancel(&self, call_id: u64, why: CancelReason) {
        let mut state = self.state.lock();
        let Some(call) = state.calls.get_mut(&call_id) else { return };
        let (stage, outcome) = match call {
            Call::Running(..) => {
                let running = std::mem::replace(call, Call::Cancelling);
                drop(state);
                // The session reports the result through `answer`, either immediately or later.
                if let Call::Running(ticket, ..) = running {
                    ticket.cancel(why);
                }
                return;
            }
            Call::Answered(_) => return,
            // If another task is delivering the call right now, that task cancels it in `started`.
            Call::Starting | Call::Cancelling => {
                *call = Call::Cancelling;
                (Stage::Device, Outcome::Unknown)
            }
            Call::CatchingUp | Call::Assembling(_) | Call::Refused(_) => {
                (Stage::Forward, Outcome::NotExecuted)
            }
        };
        // Keep the lock, so that neither `resume` nor `started` can advance the call.
        self.finish(state, call_id, Err(given_up(why, stage, outcome)));
    }

    /// Marks a call as waiting for the local registry replica to reach its route index.
    pub(crate) fn postpone(&self, call_id: u64) {
        if let Some(call) = self.state.lock().calls.get_mut(&call_id) {
            *call = Call::CatchingUp;
        }
    }

    /// Marks a postponed call as starting. Returns `false` if it was cancelled in the meantime.
    pub(crate) fn resume(&self, call_id: u64) -> bool {
        let mut state = self.state.lock();
        let Some(call @ Call::CatchingUp) = state.calls.get_mut(&call_id) else { return false };
        *call = Call::Starting;
        true
    }

    /// Marks a call as refused, so that its failure frame reports the group's `load`.
    pub(crate) fn refused(&self, call_id: u64, load: Option<Arc<GroupLoad>>) {
        if let Some(call) = self.state.lock().calls.get_mut(&call_id) {
            *call = Call::Refused(load);
        }
    }

    /// Marks a call as running and sends its result if there already is one. Cancels the call if the origin
    /// is no longer waiting for it.
    pub(crate) fn started(&self, started: AcceptedCall, now: Instant) {
        let AcceptedCall { call_id, token, ticket, load } = started;
        let closed = {
            let mut state = self.state.lock();
            if !state.closed
                && let Some(call) = state.calls.get_mut(&call_id)
            {
                let chosen_locally = load.is_some();
                let running = Call::Running(ticket, token, load, DeliveryReport::Pending);
                if let Call::Answered(answer) = std::mem::replace(call, running) {
                    return self.finish(state, call_id, *answer);
                }
                if chosen_locally {
                    state.chosen.push_back((call_id, now));
                }
                return;
            }
            state.closed
        };
        // The call has been cancelled, or the link has closed.
        ticket.cancel(if closed { CancelReason::Lost } else { CancelReason::Cancelled });
    }

    /// Reports to the origin which device was picked for each group call older than
    /// `limits::PICKED_AFTER`. If this node fails, the origin accepts a late result only from that
    /// device.
    fn report_picked_devices(&self, now: Instant) {
        let waker = {
            let mut state = self.state.lock();
            while let Some((call_id, since)) = state.chosen.front().copied()
                && now.saturating_duration_since(since) >= limits::PICKED_AFTER
            {
                state.chosen.pop_front();
                let Some(picked) = state.calls.get(&call_id).and_then(Call::picked_device) else { continue };
                state.push_control(call_id, reply_frame::Kind::Picked(picked));
            }
            state.waker_if_due()
        };
        wake(waker);
    }

    /// Discards a call and the rest of its reply, because the origin has the result or no longer wants it.
    fn drop_answered(&self, call_id: u64) {
        let dropped = {
            let mut state = self.state.lock();
            state.unconfirmed.remove(&call_id);
            for lane in [Lane::Main, Lane::Bulk] {
                state.outboxes.drop_payload(lane, call_id);
            }
            state.calls.remove(&call_id)
        };
        if let Some(Call::Running(ticket, ..)) = dropped {
            ticket.cancel(CancelReason::Cancelled);
        }
    }

    fn push(&self, push: impl FnOnce(&mut State)) {
        let waker = {
            let mut state = self.state.lock();
            if state.closed {
                return;
            }
            push(&mut state);
            state.waker.take()
        };
        wake(waker);
    }

    /// Closes the link.
    ///
    /// Calls that a device is running continue, and their results are routed as late results, as are
    /// large replies that the origin has not confirmed.
    /// Idempotent calls are detached from the link instead, because the origin can retry them.
    pub(crate) fn close(&self) {
        let (lost, unconfirmed, waker) = {
            let mut state = self.state.lock();
            state.closed = true;
            state.outboxes = Outboxes::new();
            state.chosen.clear();
            state.replays.clear();
            let ends = |_: &u64, call: &mut Call| !matches!(call, Call::Running(Ticket::Own(_), ..));
            let lost: Vec<Call> = state.calls.extract_if(ends).map(|(_, call)| call).collect();
            (lost, std::mem::take(&mut state.unconfirmed), state.waker.take())
        };
        self.over.notify_one();
        wake(waker);
        Self::give_up(lost);
        unconfirmed.into_values().for_each(|late| self.late.pass_on(late));
    }

    /// Cancels the calls that are still running. Called once the link has been closed for the
    /// length of the resume window.
    pub(crate) fn abandon(&self) {
        let left = std::mem::take(&mut self.state.lock().calls);
        Self::give_up(left.into_values().collect());
    }

    fn give_up(calls: Vec<Call>) {
        for call in calls {
            if let Call::Running(ticket, ..) = call {
                ticket.cancel(CancelReason::Lost);
            }
        }
    }

    /// Polls for the next packet to send on `lane`. Returns `None` once the link is closed.
    pub(crate) fn poll_packet(&self, lane: Lane, cx: &Context<'_>) -> Poll<Option<Payload>> {
        let mut state = self.state.lock();
        if state.closed {
            return Poll::Ready(None);
        }
        if lane == Lane::Bulk {
            return state.outboxes.poll_bulk_packet(0, &mut Holder, Instant::now(), cx).map(Some);
        }
        let calls = state.calls.len();
        if state.outboxes.main.awaits_more(calls) {
            return yield_to_others(cx);
        }
        let packet = state.outboxes.main.take_packet(0, &mut Holder, Instant::now());
        if packet.is_some() {
            return Poll::Ready(packet);
        }
        if !state.waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            state.waker = Some(cx.waker().clone());
        }
        Poll::Pending
    }
}
