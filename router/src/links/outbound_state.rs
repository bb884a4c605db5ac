//! The mutex-protected state of an outbound link: outgoing frames, pending calls, and the credit
//! for incoming replies.

use std::{
    collections::VecDeque,
    convert::Infallible,
    task::{Context, Poll, Waker},
};

use bytes::Bytes;
use rollcall_proto::peer::{CallFrame, CancelForward, call_frame};
use rollcall_session::{Assembled, Assembly, Flow, Payload, ReceiveCredit};
use rollcall_transport::{MemoryBudget, MemoryUse};
use tokio::{sync::oneshot, time::Instant};

use super::{
    frames::{self, field},
    heartbeats::Heartbeats,
    lanes::{Lane, Outboxes},
    outbound::{orphans::Orphans, replays},
    outbox::{LinkEnd, WaitingFrame},
    pending::{PartialReply, PendingCall, PendingCalls, SettledResults},
};
use crate::{limits, model::delivery::DeviceReply};

pub(super) struct State {
    /// Number of the current link session, or 0 while no transport is open.
    pub(super) session: u64,
    pub(super) sessions: u64,
    pub(super) outboxes: Outboxes,
    pub(super) pending: PendingCalls,
    pub(super) orphans: Orphans,
    /// Number of replays queued so far, used to generate their IDs.
    pub(super) replays: u64,
    /// Flow control for incoming chunked replies.
    pub(super) credit: ReceiveCredit<u64>,
    /// The credit that fits this link's limit, but waits for the node's memory budget, by call ID.
    pub(super) withheld: VecDeque<(u64, u64)>,
    memory: MemoryBudget,
    /// When data last arrived, apart from keepalives on the bulk lane. They also pass a path that loses only
    /// large packets.
    pub(super) last_received: Instant,
    /// When anything last arrived on the main and the bulk lane.
    pub(super) lanes_received: [Instant; 2],
    /// When a part of a large payload was last delivered to or from the peer.
    pub(super) transferred_at: Option<Instant>,
    pub(super) heartbeats: Heartbeats,
    /// One sender for each unanswered [`OutboundLink::caught_up`](super::outbound::OutboundLink::caught_up),
    /// oldest first. Dropping it notifies the receiver.
    pub(super) marks: VecDeque<oneshot::Sender<Infallible>>,
    pub(super) waker: Option<Waker>,
    /// The reference time from which packet timestamps are measured.
    born: Instant,
}

impl State {
    pub(super) fn new(memory: MemoryBudget) -> Self {
        Self {
            session: 0,
            sessions: 0,
            outboxes: Outboxes::new(),
            pending: PendingCalls::default(),
            orphans: Orphans::default(),
            replays: 0,
            marks: VecDeque::new(),
            credit: ReceiveCredit::new(limits::LINK_CREDIT_BYTES),
            withheld: VecDeque::new(),
            memory,
            last_received: Instant::now(),
            lanes_received: [Instant::now(); 2],
            transferred_at: None,
            heartbeats: Heartbeats::default(),
            waker: None,
            born: Instant::now(),
        }
    }

    /// Returns the packet timestamp for `now`, in milliseconds. It starts at 1 because 0 means
    /// absent.
    fn age_ms(&self, now: Instant) -> u64 {
        u64::try_from(now.saturating_duration_since(self.born).as_millis()).unwrap_or(u64::MAX - 1) + 1
    }

    /// Removes a pending call, discards its unsent payload, and releases the credit held by its
    /// reply.
    pub(super) fn remove(&mut self, call_id: u64) -> Option<PendingCall> {
        let pending = self.pending.remove(call_id)?;
        self.outboxes.drop_payload(pending.lane, call_id);
        if pending.partial.is_some() {
            self.end_reply(call_id);
        }
        Some(pending)
    }

    /// Tells the holder that a chunked reply has arrived or is no longer wanted, and releases its credit.
    fn end_reply(&mut self, call_id: u64) {
        self.credit.end(call_id);
        self.send_cancel(call_id, Lane::Main, CancelForward { deadline: false, answered: true });
        self.send_credit();
    }

    /// Sends the credit for which the node has memory. Called again for each packet from the holder.
    pub(super) fn send_credit(&mut self) {
        self.withheld.extend(std::iter::from_fn(|| self.credit.next_credit()));
        while let Some(&(call_id, bytes)) = self.withheld.front() {
            // The chunks of a call that has ended are discarded, and need no memory.
            if let Some(partial) = self.pending.get_mut(call_id).and_then(|call| call.partial.as_mut()) {
                partial.charge = self.memory.try_charge(MemoryUse::Delivery, bytes);
                if partial.charge.is_none() {
                    return;
                }
            }
            self.withheld.pop_front();
            let kind = Some(call_frame::Kind::CreditBytes(bytes));
            self.outboxes.main.push_control(&CallFrame { call_id, kind });
        }
    }

    /// Handles the first frame of a chunked reply.
    pub(super) fn begin_reply(
        &mut self,
        call_id: u64,
        mut reply: DeviceReply,
        payload_bytes: u64,
    ) -> Result<FrameStatus, &'static str> {
        let Some(pending) = self.pending.get_mut(call_id) else {
            self.end_reply(call_id);
            return Ok(FrameStatus::Late);
        };
        if pending.partial.is_some() {
            return Err("duplicate first frame of a reply");
        }
        let first = std::mem::take(&mut reply.payload).into_bytes();
        let missing = payload_bytes - first.len() as u64;
        let assembly = Assembly::new(first, payload_bytes);
        pending.partial = Some(Box::new(PartialReply { reply, assembly, charge: None }));
        // `begin` never fails with `Flow::OnCredit`.
        let _ = self.credit.begin(call_id, missing, Flow::OnCredit);
        self.send_credit();
        Ok(FrameStatus::Expected)
    }

    /// Appends a chunk to a reply, and adds the reply to `answers` once it is complete.
    pub(super) fn continue_reply(
        &mut self,
        call_id: u64,
        (data, last): (Bytes, bool),
        answers: &mut SettledResults,
    ) -> Result<FrameStatus, &'static str> {
        let Some(pending) = self.pending.get_mut(call_id) else { return Ok(FrameStatus::Late) };
        let Some(partial) = &mut pending.partial else {
            return Err("received a chunk before the first frame of its reply");
        };
        match partial.assembly.push(data, last) {
            Assembled::Partly => Ok(FrameStatus::Expected),
            Assembled::Mismatch => Err("a reply's chunks do not add up to its payload_bytes"),
            Assembled::Whole => {
                let whole = pending.partial.take();
                self.end_reply(call_id);
                if let Some(pending) = self.remove(call_id)
                    && let Some(whole) = whole
                {
                    let PartialReply { reply, assembly, charge } = *whole;
                    let payload = assembly.into_payload().holding(charge);
                    answers.push(pending.waiter, Ok(DeviceReply { payload, ..reply }));
                }
                Ok(FrameStatus::Expected)
            }
        }
    }

    /// Builds the main lane's next packet. Calls that have already ended are omitted, and the included ones
    /// are marked as sent.
    pub(super) fn take_packet(&mut self, now: Instant) -> Option<Payload> {
        let made_at_ms = self.age_ms(now);
        self.outboxes.main.take_packet(made_at_ms, &mut Origin { pending: &mut self.pending, now }, now)
    }

    /// Like [`Self::take_packet`], for the bulk lane.
    pub(super) fn poll_bulk_packet(&mut self, now: Instant, cx: &Context<'_>) -> Poll<Payload> {
        let made_at_ms = self.age_ms(now);
        self.outboxes.poll_bulk_packet(made_at_ms, &mut Origin { pending: &mut self.pending, now }, now, cx)
    }

    /// Returns the link's load in frames. Calls in flight add a small weight, so that one link does
    /// not approach the holder's per-link call limit while another has spare capacity.
    pub(super) fn load(&self) -> usize {
        self.outboxes.queued() + self.pending.len() / limits::LINK_CALLS_A_FRAME
    }

    /// Discards the unsent payload of a call and queues a cancel frame. `lane` is the call's
    /// [`PendingCall::cancel_lane`].
    pub(super) fn send_cancel(&mut self, call_id: u64, lane: Lane, cancel: CancelForward) {
        self.outboxes.drop_payload(lane, call_id);
        self.outboxes
            .push_control(lane, &CallFrame { call_id, kind: Some(call_frame::Kind::Cancel(cancel)) });
    }

    /// Takes the writer's waker if there is anything to send.
    pub(super) fn waker_if_due(&mut self) -> Option<Waker> {
        if self.outboxes.main.is_idle() { None } else { self.waker.take() }
    }
}

/// The origin's [`LinkEnd`], which marks calls as sent and fills in their remaining time.
struct Origin<'a> {
    pending: &'a mut PendingCalls,
    now: Instant,
}

impl LinkEnd for Origin<'_> {
    fn frame(&mut self, frame: &WaitingFrame, bytes: &mut [u8]) -> bool {
        // A frame without a deadline is a replay, not a call.
        let Some(deadline) = frame.deadline else { return true };
        let Some(pending) = self.pending.get_mut(frame.call_id) else { return false };
        pending.frame_sent = true;
        pending.payload_sent = frame.is_whole();
        frames::call::set_remaining(bytes, deadline.saturating_duration_since(self.now));
        true
    }

    fn chunk(&mut self, call_id: u64, last: bool) -> u32 {
        if replays::names_replay(call_id) {
            return field::REPLAY_CHUNK;
        }
        if let Some(pending) = self.pending.get_mut(call_id) {
            pending.payload_sent = last;
        }
        field::CHUNK
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FrameStatus {
    Expected,
    Late,
    /// The frame reports the picked device of a call that is still running.
    Picked,
}

#[cfg(test)]
mod tests;
