//! The send queue of a link, which batches encoded frames into packets.
//!
//! Frames are encoded when they are queued. Small frames are stored back to back in one buffer to
//! avoid an allocation per frame. Payload parts longer than `limits::LINK_COPIED_BYTES` are never
//! copied: the packet refers to their original buffers. `FrameScheduler` determines the order of
//! control frames, small frames and chunks, and `Pacing` the sizes of chunks and packets.

use bytes::{BufMut, Bytes, BytesMut};
use prost::{Message, encoding::uint64};
use rollcall_proto::{
    grpc_messages::{PREFIX_BYTES, prefix},
    peer::{CallFrame, call_frame},
};
use rollcall_session::{Flow, FrameScheduler, Next, PacerProfile, Payload};
use std::{
    pin::pin,
    task::{Context, Poll},
};
use tokio::task::yield_now;
use tokio::time::Instant;

use super::{
    frames::{FirstPart, field, write_chunk},
    pacing::Pacing,
};
use crate::limits;

/// Hooks that an outbox calls for each frame that it adds to a packet, except for control frames.
pub(super) trait LinkEnd {
    /// Called for a small frame, whose encoded `bytes` may be patched. Returns `false` to drop the
    /// frame because its call has ended.
    fn frame(&mut self, frame: &WaitingFrame, bytes: &mut [u8]) -> bool;
    /// Called for a chunk. Returns the protobuf field number with which to encode it.
    fn chunk(&mut self, call_id: u64, last: bool) -> u32;
}

/// A queued small frame, or the first frame of a long payload. Its encoded bytes are in the
/// outbox's shared buffer.
pub(super) struct WaitingFrame {
    pub(super) call_id: u64,
    /// The call's deadline, if the frame carries a call.
    pub(super) deadline: Option<Instant>,
    bytes: usize,
    long: Option<Box<LongPayload>>,
}

/// The parts of a payload that are not copied into the frame's encoded bytes.
struct LongPayload {
    first: Bytes,
    rest: Payload,
    flow: Flow,
}

impl WaitingFrame {
    /// Returns `true` if no chunks follow this frame.
    pub(super) fn is_whole(&self) -> bool {
        self.long.as_ref().is_none_or(|long| long.rest.is_empty())
    }
}

/// Frames waiting for a link's transport.
pub(super) struct Outbox {
    order: FrameScheduler<Vec<u8>, WaitingFrame, u64>,
    small: ByteQueue,
    pub(super) pacing: Pacing,
    /// Total size of queued frames and payloads, excluding control frames.
    queued_bytes: u64,
    /// Reusable buffer for building packets.
    packet: BytesMut,
    /// Whether the writer has already yielded once for the next packet.
    has_waited: bool,
    /// Whether the next packet is sent even if it has no frames.
    is_packet_required: bool,
}

impl Outbox {
    pub(super) fn new(profile: &'static PacerProfile, now: Instant) -> Self {
        let mut order = FrameScheduler::new(limits::CHUNK_BYTES);
        order.set_window(limits::LINK_CHUNK_WINDOW_BYTES);
        Self {
            order,
            small: ByteQueue::default(),
            pacing: Pacing::new(profile, now),
            queued_bytes: 0,
            packet: BytesMut::new(),
            has_waited: false,
            is_packet_required: false,
        }
    }

    /// Returns the number of queued frames and long payloads.
    pub(super) fn queued(&self) -> usize {
        self.order.queued()
    }

    /// Returns `true` if nothing is waiting to be sent, except for payloads without credit.
    pub(super) fn is_idle(&self) -> bool {
        self.order.is_idle() && !self.pacing.has_ack() && !self.is_packet_required
    }

    pub(super) fn queued_bytes(&self) -> u64 {
        self.queued_bytes
    }

    /// Makes [`Self::take_packet`] return a packet, even if there are no frames to send.
    pub(super) fn require_packet(&mut self) {
        self.is_packet_required = true;
    }

    /// Queues a control frame, which is sent ahead of all other frames.
    pub(super) fn push_control(&mut self, frame: &impl Message) {
        self.order.push_control(encoded(frame));
    }

    /// Queues a small frame without a payload.
    pub(super) fn push_message(&mut self, call_id: u64, frame: &impl Message) {
        self.push(call_id, None, Flow::Free, Payload::default(), |_, into| into.extend(encoded(frame)));
    }

    /// Queues a frame with a payload.
    ///
    /// `write` encodes the frame, omitting the first part of the payload if that is too long to
    /// copy. `flow` determines whether the remaining chunks wait for credit.
    pub(super) fn push(
        &mut self,
        call_id: u64,
        deadline: Option<Instant>,
        flow: Flow,
        mut payload: Payload,
        write: impl FnOnce(FirstPart<'_>, &mut Vec<u8>),
    ) {
        let total = payload.len();
        let mut first = payload.take(self.pacing.first_part(total));
        let part = FirstPart { bytes: &first, total };
        let bytes = self.small.push(|into| write(part, into));
        if part.is_copied() {
            first = Bytes::new();
        }
        self.queued_bytes += bytes as u64 + first.len() as u64 + payload.len();
        let is_long = !first.is_empty() || !payload.is_empty();
        let long = is_long.then(|| Box::new(LongPayload { first, rest: payload, flow }));
        self.order.push_small(WaitingFrame { call_id, deadline, bytes, long });
    }

    /// Adds credit granted by the receiver for the payload of `call_id`.
    pub(super) fn add_credit(&mut self, call_id: u64, bytes: u64) {
        self.order.add_credit(call_id, bytes);
    }

    /// Discards the unsent chunks of the payload of `call_id`.
    pub(super) fn drop_payload(&mut self, call_id: u64) {
        self.queued_bytes -= self.order.drop_payload(call_id);
    }

    /// Returns `true` if the writer should yield once before taking the next packet.
    ///
    /// Yielding lets other tasks add frames to a short packet. It is only worthwhile if the link
    /// has more calls in flight (`calls`) than queued frames, so a single call is never delayed.
    pub(super) fn awaits_more(&mut self, calls: usize) -> bool {
        let queued = self.queued();
        let is_short = !self.is_idle() && queued < limits::SHORT_PACKET_FRAMES && queued < calls;
        self.has_waited = is_short && !self.has_waited;
        self.has_waited
    }

    /// Builds the next packet, including the gRPC length prefix, or returns `None` if there is
    /// nothing to send. A `made_at_ms` of 0 omits the timestamp.
    pub(super) fn take_packet(
        &mut self,
        made_at_ms: u64,
        end: &mut impl LinkEnd,
        now: Instant,
    ) -> Option<Payload> {
        if self.is_idle() {
            return None;
        }
        let (mut parts, mut chunk_bytes) = (LongParts::default(), 0);
        let packet_bytes = self.pacing.begin_packet(now);
        self.packet.reserve(self.small.len().min(packet_bytes) + AROUND_BYTES);
        self.packet.put_bytes(0, PREFIX_BYTES);
        let ack = self.pacing.take_ack();
        let mut frames = usize::from(self.put_pacing(ack));
        while frames < limits::PACKET_FRAMES && parts.bytes + self.packet.len() < packet_bytes {
            let chunk_limit = if self.order.has_parts() { self.pacing.chunk_limit(now) } else { 0 };
            let Some(next) = self.order.pop_limited(chunk_limit) else { break };
            if let Next::Chunk { data, .. } = &next {
                chunk_bytes += data.len();
                self.pacing.chunk_sent(data.len(), now);
            }
            frames += usize::from(self.put(next, &mut parts, end));
        }
        self.small.release();
        let other_bytes = parts.bytes + self.packet.len() - chunk_bytes;
        let probe = self.pacing.end_packet(other_bytes, self.order.has_parts(), now);
        frames += usize::from(self.put_pacing(probe));
        if !std::mem::take(&mut self.is_packet_required) && frames == 0 {
            self.packet.clear();
            return None;
        }
        if made_at_ms != 0 {
            uint64::encode(field::MADE_AT_MS, &made_at_ms, &mut self.packet);
        }
        let length = self.packet.len() - PREFIX_BYTES + parts.bytes;
        self.packet[..PREFIX_BYTES].copy_from_slice(&prefix(length));
        Some(parts.within(self.packet.split().freeze()))
    }

    /// Appends a probe or an acknowledgement, which have the same encoding in both directions. Returns
    /// `false` if there is none.
    fn put_pacing(&mut self, kind: Option<call_frame::Kind>) -> bool {
        let Some(kind) = kind else { return false };
        let frame = CallFrame { call_id: 0, kind: Some(kind) };
        prost::encoding::message::encode(field::FRAME, &frame, &mut self.packet);
        true
    }

    /// Appends a frame to the packet. Returns `false` if `end` dropped it.
    fn put(
        &mut self,
        next: Next<Vec<u8>, WaitingFrame, u64>,
        parts: &mut LongParts,
        end: &mut impl LinkEnd,
    ) -> bool {
        match next {
            Next::Control(frame) => self.packet.put_slice(&frame),
            Next::Chunk { key, data, last } => {
                self.queued_bytes -= data.len() as u64;
                let mut head = Vec::new();
                write_chunk(key, end.chunk(key, last), &data, last, &mut head);
                self.packet.put_slice(&head);
                self.put_part(data, parts);
            }
            Next::Small(mut frame) => {
                let bytes = self.small.take(frame.bytes);
                self.queued_bytes -= frame.bytes as u64;
                let is_wanted = end.frame(&frame, bytes);
                if is_wanted {
                    self.packet.put_slice(bytes);
                }
                if let Some(long) = frame.long.take() {
                    self.put_long(frame.call_id, *long, parts, is_wanted);
                }
                return is_wanted;
            }
        }
        true
    }

    fn put_long(&mut self, call_id: u64, long: LongPayload, parts: &mut LongParts, is_wanted: bool) {
        let LongPayload { first, rest, flow } = long;
        self.queued_bytes -= first.len() as u64;
        if !is_wanted {
            self.queued_bytes -= rest.len();
            return;
        }
        self.put_part(first, parts);
        if rest.is_empty() {
            return;
        }
        if flow == Flow::Free {
            self.order.push_payload(call_id, rest);
        } else {
            self.order.push_payload_on_credit(call_id, rest);
        }
    }

    /// Appends a payload part to the packet, by copy if it is short and by reference otherwise.
    fn put_part(&mut self, part: Bytes, parts: &mut LongParts) {
        if part.len() <= limits::LINK_COPIED_BYTES {
            return self.packet.put_slice(&part);
        }
        parts.bytes += part.len();
        parts.places.push((self.packet.len(), part));
    }
}

/// Upper bound on a packet's overhead: the gRPC prefix and the timestamp.
const AROUND_BYTES: usize = 16;

/// The payload parts that a packet includes by reference.
#[derive(Default)]
struct LongParts {
    /// Each part, with the offset in the packet buffer at which it belongs.
    places: Vec<(usize, Bytes)>,
    bytes: usize,
}

impl LongParts {
    /// Splices the parts into the packet buffer `own` and returns the complete packet.
    fn within(self, mut own: Bytes) -> Payload {
        let (mut packet, mut taken) = (Payload::default(), 0);
        for (place, part) in self.places {
            packet.push(own.split_to(place - taken));
            packet.push(part);
            taken = place;
        }
        packet.push(own);
        packet
    }
}

/// Encodes a message as one frame of a packet.
fn encoded(frame: &impl Message) -> Vec<u8> {
    let mut bytes = Vec::new();
    prost::encoding::message::encode(field::FRAME, frame, &mut bytes);
    bytes
}

/// A FIFO queue of bytes in a contiguous buffer.
#[derive(Debug, Default)]
struct ByteQueue {
    bytes: Vec<u8>,
    taken: usize,
}

impl ByteQueue {
    fn len(&self) -> usize {
        self.bytes.len() - self.taken
    }

    /// Appends the output of `write` and returns its length.
    fn push(&mut self, write: impl FnOnce(&mut Vec<u8>)) -> usize {
        let before = self.bytes.len();
        write(&mut self.bytes);
        self.bytes.len() - before
    }

    fn take(&mut self, count: usize) -> &mut [u8] {
        let start = self.taken;
        self.taken += count;
        &mut self.bytes[start..self.taken]
    }

    /// Reclaims the space of consumed bytes.
    ///
    /// The remaining bytes are moved to the front only once at least half of the buffer is
    /// consumed, which keeps the amortised cost constant. A buffer that grew large during a burst
    /// is freed once it is empty.
    fn release(&mut self) {
        if self.taken >= self.len() {
            self.bytes.drain(..self.taken);
            self.taken = 0;
            if self.bytes.is_empty() && self.bytes.capacity() > limits::LINK_QUEUE_KEPT_BYTES {
                self.bytes = Vec::new();
            }
        }
    }
}

/// Schedules the writer again once the tasks and sockets that are ready have had a turn. Waking it directly
/// would also wake another worker thread.
pub(super) fn yield_to_others<T>(cx: &Context<'_>) -> Poll<T> {
    let _ = pin!(yield_now()).poll(&mut Context::from_waker(cx.waker()));
    Poll::Pending
}

#[cfg(test)]
mod tests;
