//! Frames that wait for a link's transport, as bytes: small ones lie behind each other in one buffer,
//! so that none needs memory of its own. `FrameScheduler` decides which is next.

use bytes::{BufMut, Bytes, BytesMut};
use prost::{Message, encoding::uint64};
use rollcall_proto::grpc_messages::{PREFIX_BYTES, prefix};
use rollcall_session::{Flow, FrameScheduler, Next, Payload};
use tokio::time::Instant;

use super::{
    frames::{FirstPart, field, write_chunk},
    head_start::HeadStart,
};
use crate::limits;

/// The end of a link that an outbox belongs to. It is asked about each frame but control frames when
/// the transport takes it.
pub(super) trait LinkEnd {
    /// A small frame is next. Returns false to drop it: its call has ended.
    fn frame(&mut self, frame: &WaitingFrame, bytes: &mut [u8]) -> bool;
    /// A part of a payload goes out. Returns its frame's field.
    fn chunk(&mut self, call_id: u64, last: bool) -> u32;
}

/// A small frame, or the one that a long payload begins with. Its bytes are in the outbox.
pub(super) struct WaitingFrame {
    /// Its call.
    pub(super) call_id: u64,
    /// Of a frame with a call: when the caller gives up.
    pub(super) deadline: Option<Instant>,
    bytes: usize,
    long: Option<Box<LongPayload>>,
}

/// The parts of a payload that are not copied into its frame.
struct LongPayload {
    first: Bytes,
    rest: Payload,
    flow: Flow,
}

impl WaitingFrame {
    /// True if no chunks follow it.
    pub(super) fn is_whole(&self) -> bool {
        self.long.as_ref().is_none_or(|long| long.rest.is_empty())
    }
}

/// The frames that wait for a link's transport.
pub(super) struct Outbox {
    order: FrameScheduler<Vec<u8>, WaitingFrame, u64>,
    small: ByteQueue,
    /// Bytes of frames and payloads, but for control frames.
    queued_bytes: u64,
    /// Long payloads that go out without credit.
    head_start: HeadStart,
    /// The next packet is made here.
    packet: BytesMut,
    /// True if the next packet has waited for further frames.
    has_waited: bool,
}

impl Outbox {
    /// Nothing waits.
    pub(super) fn new() -> Self {
        Self {
            order: FrameScheduler::new(limits::CHUNK_BYTES),
            small: ByteQueue::default(),
            queued_bytes: 0,
            head_start: HeadStart::default(),
            packet: BytesMut::new(),
            has_waited: false,
        }
    }

    /// How many frames and long payloads wait.
    pub(super) fn queued(&self) -> usize {
        self.order.queued()
    }

    /// True if nothing can be sent now.
    pub(super) fn is_idle(&self) -> bool {
        self.order.is_idle()
    }

    /// True if there is no room for a call with a payload of so many bytes.
    pub(super) fn is_full(&self, payload_bytes: u64) -> bool {
        self.queued() >= limits::LINK_QUEUE_FRAMES
            || self.queued_bytes + payload_bytes > limits::LINK_QUEUE_BYTES
    }

    /// Adds a frame that goes before all others.
    pub(super) fn push_control(&mut self, frame: &impl Message) {
        self.order.push_control(encoded(frame));
    }

    /// Adds a small frame that has no payload.
    pub(super) fn push_message(&mut self, call_id: u64, frame: &impl Message) {
        self.push(call_id, None, Flow::Free, Payload::default(), |_, into| into.extend(encoded(frame)));
    }

    /// Adds a frame with a payload. `write` writes all of the frame but a first part that is not to be
    /// copied. `flow` is that of the parts which do not fit into the frame.
    pub(super) fn push(
        &mut self,
        call_id: u64,
        deadline: Option<Instant>,
        flow: Flow,
        mut payload: Payload,
        write: impl FnOnce(FirstPart<'_>, &mut Vec<u8>),
    ) {
        let total = payload.len();
        let mut first = payload.take(limits::CHUNK_BYTES);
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

    /// The receiver has room for more of a payload.
    pub(super) fn add_credit(&mut self, call_id: u64, bytes: u64) {
        self.head_start.end(call_id);
        self.order.add_credit(call_id, bytes);
    }

    /// Drops the rest of a payload that nobody wants any more.
    pub(super) fn drop_payload(&mut self, call_id: u64) {
        self.head_start.end(call_id);
        self.queued_bytes -= self.order.drop_payload(call_id);
    }

    /// True if the next packet is short, so that its writer should let other tasks run once before it
    /// takes it: of `calls` in flight on the link others may be about to add frames. A call alone never
    /// waits.
    pub(super) fn awaits_more(&mut self, calls: usize) -> bool {
        let queued = self.queued();
        let is_short = !self.is_idle() && queued < limits::SHORT_PACKET_FRAMES && queued < calls;
        self.has_waited = is_short && !self.has_waited;
        self.has_waited
    }

    /// The next packet with gRPC's prefix, if there is something to send. `made_at_ms` is 0 for a packet
    /// that does not say when it was made.
    pub(super) fn take_packet(&mut self, made_at_ms: u64, end: &mut impl LinkEnd) -> Option<Payload> {
        if self.is_idle() {
            return None;
        }
        let (mut parts, mut frames) = (LongParts::default(), 0);
        self.packet.reserve(self.small.len().min(limits::PACKET_BYTES) + AROUND_BYTES);
        self.packet.put_bytes(0, PREFIX_BYTES);
        while frames < limits::PACKET_FRAMES
            && parts.bytes + self.packet.len() < limits::PACKET_BYTES
            && let Some(next) = self.order.pop()
        {
            frames += usize::from(self.put(next, &mut parts, end));
        }
        self.small.release();
        if frames == 0 {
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

    /// Puts a frame into the packet. Returns false if nobody wants it any more.
    fn put(
        &mut self,
        next: Next<Vec<u8>, WaitingFrame, u64>,
        parts: &mut LongParts,
        end: &mut impl LinkEnd,
    ) -> bool {
        match next {
            Next::Control(frame) => self.packet.put_slice(&frame),
            Next::Chunk { key, data, last } => {
                if last {
                    self.head_start.end(key);
                }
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
        if flow == Flow::Free || self.head_start.take(call_id, rest.len()) {
            self.order.push_payload(call_id, rest);
        } else {
            self.order.push_payload_on_credit(call_id, rest);
        }
    }

    /// Puts a part of a payload behind what the packet has.
    fn put_part(&mut self, part: Bytes, parts: &mut LongParts) {
        if part.len() <= limits::LINK_COPIED_BYTES {
            return self.packet.put_slice(&part);
        }
        parts.bytes += part.len();
        parts.places.push((self.packet.len(), part));
    }
}

/// What a packet has beside its frames, at most: the prefix and the time.
const AROUND_BYTES: usize = 16;

/// The parts of payloads that are not copied into a packet.
#[derive(Default)]
struct LongParts {
    /// Each with the number of the packet's own bytes before it.
    places: Vec<(usize, Bytes)>,
    bytes: usize,
}

impl LongParts {
    /// The whole packet.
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

/// A message as a frame of a packet.
fn encoded(frame: &impl Message) -> Vec<u8> {
    let mut bytes = Vec::new();
    prost::encoding::message::encode(field::FRAME, frame, &mut bytes);
    bytes
}

/// Bytes that are taken in the order in which they came.
#[derive(Debug, Default)]
struct ByteQueue {
    bytes: Vec<u8>,
    taken: usize,
}

impl ByteQueue {
    fn len(&self) -> usize {
        self.bytes.len() - self.taken
    }

    /// Adds what `write` writes, and returns how many bytes that are.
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

    /// Makes room where bytes were taken. What is left moves only if it is shorter than that, so that
    /// no byte moves often. Memory that only a burst has needed is given back.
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

#[cfg(test)]
mod tests;
