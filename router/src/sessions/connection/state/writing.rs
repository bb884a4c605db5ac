//! Produces the frames that a connection's transport writes.

use std::{
    task::{Context, Poll},
    time::Duration,
};

use rollcall_proto::device::AttachResponse;
use rollcall_registry::model::ids::NodeId;
use rollcall_session::{Next, limits::SLOW_CHUNK_BYTES};
use tokio::time::Instant;

use super::{Slot, State};
use crate::{
    limits,
    model::call_token::CallToken,
    sessions::connection::{
        call_pacer::CallPacer,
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
        if !self.has_frames() && !self.is_ending() {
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
        let limit = match &self.pacer {
            _ if self.is_paced() => 0,
            Some(pacer) => pacer.chunk_bytes(step.now),
            None => SLOW_CHUNK_BYTES,
        };
        while let Some(next) = self.outbox.pop_limited(limit) {
            let Some(frame) = self.frame_of(next, step, effects) else { continue };
            self.stuck_since = self.has_frames().then_some(step.now);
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

    /// Returns `true` if chunks must wait until earlier ones have arrived.
    fn is_paced(&self) -> bool {
        self.pacer.as_ref().is_some_and(|pacer| pacer.is_full()) && !self.is_ending()
    }

    /// Returns `true` if a frame can be written now.
    fn has_frames(&self) -> bool {
        let has_small = self.outbox.queued_control() + self.outbox.queued_small() > 0;
        has_small || (self.outbox.has_parts() && !self.is_paced())
    }

    fn chunk_sent(&mut self, bytes: usize, now: Instant) {
        let has_probes = self.window.is_some() && self.transport.answers_pings();
        let mut pacer = self.pacer.take().unwrap_or_else(|| Box::new(CallPacer::new(has_probes, now)));
        if pacer.chunk_sent(bytes, now) && !self.is_ending() {
            self.probe(now);
            pacer.probe_sent(self.pings.into(), now);
        }
        self.pacer = Some(pacer);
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
                self.chunk_sent(data.len(), step.now);
                self.liveness.frame_written((slot, tag), data.len(), step.now);
                Some(OutgoingFrame::Chunk(OutgoingChunk { slot, tag, data, last }))
            }
            Next::Small(key) if self.filtered.is_some() && self.hold_back(key, step.now, effects) => None,
            Next::Small((slot, tag)) => {
                let (now, silence) = (step.now, self.silence(step.now));
                let Some(Slot::Open(open)) = self.slots.get_mut(&slot) else { return None };
                // Check the lease again, because it may have expired while the call was waiting.
                let serves = |call: CallToken| step.serves(call.origin, silence);
                let Some(call) = open.write(tag, now, serves, &mut self.outbox, effects) else {
                    open.publish();
                    return None;
                };
                let bytes = call.payload.len() + call.delivery.headers.bytes() + limits::CALL_FRAME_BYTES;
                self.liveness.frame_written((slot, tag), bytes, now);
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
