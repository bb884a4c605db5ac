//! Produces the frames that a connection's transport writes.

use std::{
    task::{Context, Poll},
    time::Duration,
};

use rollcall_proto::device::{AckRequest, AttachResponse, attach_response::Frame};
use rollcall_registry::model::ids::NodeId;
use rollcall_session::Next;
use tokio::time::Instant;

use super::{Slot, State};
use crate::{
    limits,
    model::call_token::CallToken,
    sessions::connection::{
        call_pacer::{CallPacer, ProbeKind},
        effects::Effects,
        host::Host,
        outgoing_frame::{OutgoingChunk, OutgoingFrame},
        slot::PayloadKey,
    },
};

impl State {
    /// Grants pending credit and, if frames are waiting, starts the stall timer and schedules a
    /// wakeup of the writer. Must be called after every state change. `now` is evaluated only when
    /// the timer starts.
    pub(crate) fn settle(&mut self, now: impl FnOnce() -> Instant, effects: &mut Effects) {
        while let Some((key, bytes)) = self.receiving.next_credit() {
            self.grant(key, bytes, effects);
        }
        if self.is_ending() {
            self.release_window();
        }
        if self.outbox.is_idle() && !self.is_ending() {
            return;
        }
        self.stuck_since.get_or_insert_with(now);
        effects.waker = self.waker.take();
    }

    /// Returns `true` if exactly one call is waiting to be written and its device has other calls
    /// in flight.
    pub(crate) fn expects_more_calls(&self) -> bool {
        let slot = self.outbox.only_small().and_then(|(slot, _)| self.slots.get(slot));
        matches!(slot, Some(Slot::Open(open)) if open.device.occupied() > 1)
    }

    /// Polls for the next frame to write. Returns `None` once the connection is closing and all
    /// frames have been sent.
    pub(crate) fn poll_frame(
        &mut self,
        cx: &Context<'_>,
        step: &mut WriteStep<'_>,
        effects: &mut Effects,
    ) -> Poll<Option<OutgoingFrame>> {
        let limit = self.pace(step.now);
        while let Some(next) = self.outbox.pop_limited(limit) {
            let Some(frame) = self.frame_of(next, step, effects) else { continue };
            self.stuck_since = (!self.outbox.is_idle()).then_some(step.now);
            return Poll::Ready(Some(frame));
        }
        self.stuck_since = None;
        if self.is_ending() {
            return Poll::Ready(None);
        }
        if !self.waker.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            self.waker = Some(cx.waker().clone());
        }
        Poll::Pending
    }

    /// Queues a probe if one is due. Returns the maximum size of the next chunk, or 0 if chunks must wait.
    fn pace(&mut self, now: Instant) -> usize {
        let has_parts = self.outbox.has_parts();
        if self.is_ending() || (self.pacer.is_none() && !has_parts) {
            return limits::CHUNK_BYTES;
        }
        let mut pacer = self.pacer.take().unwrap_or_else(|| Box::new(CallPacer::new(self.probe_kind(), now)));
        match pacer.due_probe(has_parts, now) {
            Some(ProbeKind::AckRequest) => {
                self.outbox.push_control(super::frame(0, Frame::AckRequest(AckRequest {})));
                pacer.ack_request_sent(now);
            }
            Some(ProbeKind::Ping) => {
                self.probe(now);
                pacer.ping_sent(self.pings, now);
            }
            None => {}
        }
        self.pacer.insert(pacer).chunk_bytes(now)
    }

    /// Returns the frame with which large calls are paced, if any.
    fn probe_kind(&self) -> Option<ProbeKind> {
        if self.acks {
            return Some(ProbeKind::AckRequest);
        }
        (self.window.is_some() && self.transport.answers_pings()).then_some(ProbeKind::Ping)
    }

    fn frame_of(
        &mut self,
        next: Next<Box<AttachResponse>, PayloadKey, PayloadKey>,
        step: &mut WriteStep<'_>,
        effects: &mut Effects,
    ) -> Option<OutgoingFrame> {
        match next {
            Next::Control(frame) => Some(OutgoingFrame::Other(frame)),
            Next::Chunk { key: (slot, tag), data, last } => {
                if let Some(pacer) = &mut self.pacer {
                    pacer.chunk_sent(data.len(), step.now);
                }
                self.liveness.frame_written((slot, tag), data.len(), step.now);
                Some(OutgoingFrame::Chunk(OutgoingChunk { slot, tag, data, last }))
            }
            Next::Small(key) if self.filtered.is_some() && self.hold_back(key, step.now, effects) => None,
            Next::Small((slot, tag)) => {
                let (now, silence) = (step.now, self.silence(step.now));
                let (kind, pacer) = (self.probe_kind(), self.pacer.as_deref_mut());
                let first_part = |bytes| CallPacer::first_part(pacer, kind, bytes, now);
                let Some(Slot::Open(open)) = self.slots.get_mut(&slot) else { return None };
                // Check the lease again, because it may have expired while the call was waiting.
                let serves = |call: CallToken| step.serves(call.origin, silence);
                let Some(call) = open.write(tag, first_part, now, serves, &mut self.outbox, effects) else {
                    open.publish();
                    return None;
                };
                let bytes = call.payload.len() + call.delivery.headers.bytes() + limits::CALL_FRAME_BYTES;
                self.liveness.frame_written((slot, tag), bytes, now);
                self.call_written(now);
                self.expect_response(now, effects);
                Some(OutgoingFrame::Call(call))
            }
        }
    }
}

/// State shared by a batch of frames, so that the clock and the lease are read once per batch.
pub(crate) struct WriteStep<'a> {
    host: &'a dyn Host,
    now: Instant,
    /// Whether the node holds its lease. Cached when the first call is written.
    has_lease: Option<bool>,
}

impl<'a> WriteStep<'a> {
    pub(crate) fn new(host: &'a dyn Host, now: Instant) -> Self {
        Self { host, now, has_lease: None }
    }

    /// See [`Host::serves`].
    fn serves(&mut self, origin: NodeId, silence: Duration) -> bool {
        let host = self.host;
        *self.has_lease.get_or_insert_with(|| host.has_lease()) || host.serves(origin, silence)
    }
}
