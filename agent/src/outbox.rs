//! The outgoing frames of one connection.
//!
//! Most frames are encoded directly into a send buffer. If the buffer is full or a chunked result
//! is pending, frames go through `rollcall_session::ResultQueue` instead, which interleaves chunks
//! with small frames and applies flow control. The transport pulls data when it is ready, so a
//! stalled connection never blocks the worker.

mod pacer;

use std::{
    convert::Infallible,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Context, Poll, Waker},
};

use bytes::Bytes;
use http_body::{Body, Frame};
use prost::Message;
use rollcall_proto::{
    device::{self as wire, AttachRequest, attach_request, attach_response},
    field_numbers::device as field,
    fields::{put_length, put_message, put_number},
    grpc_messages::MessageWriter,
};
use rollcall_session::{ChunkLimit, ResultQueue};
use tokio::{sync::mpsc, time::Instant};

use self::pacer::ResultPacer;
use crate::{
    core::{CallId, CallResult},
    limits,
};

/// A connection's send queue. The worker pushes frames, and an [`OutboxBody`] yields them to the
/// transport.
#[derive(Debug)]
pub(crate) struct Outbox {
    state: Mutex<State>,
    /// Reports calls whose results have left the queue. Bounded by the size of the call table.
    written: mpsc::UnboundedSender<CallId>,
}

#[derive(Debug)]
struct State {
    /// The send buffer: encoded frames that the transport takes next.
    ready: MessageWriter,
    /// Frames that follow `ready`: chunked results, and anything that could not be written
    /// directly.
    queue: ResultQueue<CallId>,
    chunk_bytes: usize,
    chunk_limit: ChunkLimit<Instant>,
    pacer: ResultPacer,
    /// Set while the transport is waiting for data.
    transport: Option<Waker>,
    has_ended: bool,
    /// The latest report of arriving bytes.
    received_at: Option<Instant>,
    /// The first such report since the agent last responded to a frame. Chunks and events do not count,
    /// because they do not show that the agent is reading.
    unanswered_since: Option<Instant>,
}

/// The outbox is full, which means that the node has stopped reading.
#[derive(Debug)]
pub(crate) struct Full;

impl Outbox {
    /// Creates an empty outbox. Calls are reported to `written` when their results leave the queue.
    pub(crate) fn new(written: mpsc::UnboundedSender<CallId>) -> Self {
        let state = State {
            ready: MessageWriter::default(),
            queue: ResultQueue::default(),
            chunk_bytes: limits::CHUNK_BYTES,
            chunk_limit: ChunkLimit::new(Instant::now()),
            pacer: ResultPacer::new(Instant::now()),
            transport: None,
            has_ended: false,
            received_at: None,
            unanswered_since: None,
        };
        Self { state: Mutex::new(state), written }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a control frame.
    ///
    /// # Errors
    /// Returns [`Full`] if too many frames are queued.
    pub(crate) fn push(&self, frame: AttachRequest) -> Result<(), Full> {
        let mut state = self.lock();
        state.unanswered_since = None;
        if state.can_bypass_queue() {
            write(frame, &mut state.ready);
            return Ok(());
        }
        state.check_capacity()?;
        state.queue.push(frame);
        Ok(())
    }

    /// Adds an event, which is copied only if it has to wait. The emitters' budget limits their number.
    pub(crate) fn push_event(&self, slot: u32, event: &wire::Event) {
        let mut state = self.lock();
        if !state.can_bypass_queue() {
            let frame = Some(attach_request::Frame::Event(event.clone()));
            return state.queue.push(AttachRequest { slot, frame });
        }
        state.ready.push(|into| {
            put_number(field::attach_request::SLOT, slot.into(), into);
            prost::encoding::message::encode(field::attach_request::EVENT, event, into);
            Bytes::new()
        });
    }

    /// Adds a result for `slot`. Returns `call` if the result went directly into the send buffer.
    /// Otherwise `call` is reported to `written` when the last chunk leaves the queue.
    ///
    /// # Errors
    /// Returns [`Full`] if too many frames are queued.
    pub(crate) fn push_result(
        &self,
        slot: u32,
        call: Option<CallId>,
        result: CallResult,
    ) -> Result<Option<CallId>, Full> {
        let mut state = self.lock();
        state.unanswered_since = None;
        if result.body.len() <= state.chunk_bytes && state.can_bypass_queue() {
            result.write(slot, &mut state.ready);
            return Ok(call);
        }
        state.check_capacity()?;
        state.queue.push_result(slot, call, result.into_message());
        Ok(None)
    }

    /// Adds an `AckRequest` behind all results so far.
    pub(crate) fn request_ack(&self) {
        self.lock().queue.request_ack();
    }

    /// Passes a frame from the node to the pacer. Returns true if it needs no other handling.
    pub(crate) fn observe(&self, frame: &attach_response::Frame) -> bool {
        match frame {
            attach_response::Frame::Chunk(_) => self.lock().pacer.call_chunk_received(),
            attach_response::Frame::Ack(ack) => return self.lock().pacer.acknowledge(ack, Instant::now()),
            _ => {}
        }
        false
    }

    /// Records that bytes are arriving. Sends a `Pong` if they have done so for a while without a response
    /// from the agent, because the node's `Ping` may be waiting behind them.
    pub(crate) fn report_receiving(&self, now: Instant) {
        let mut state = self.lock();
        state.received_at = Some(now);
        if now >= *state.unanswered_since.get_or_insert(now) + limits::RECEIVING_INTERVAL {
            drop(state);
            let pong = attach_request::Frame::Pong(wire::Pong { number: 0 });
            // A full outbox has other frames to send.
            let _ = self.push(AttachRequest { slot: 0, frame: Some(pong) });
            self.flush();
        }
    }

    /// Returns the time of the latest [`Self::report_receiving`], unless it was already returned.
    pub(crate) fn take_received_at(&self) -> Option<Instant> {
        self.lock().received_at.take()
    }

    /// Sets the maximum chunk size.
    pub(crate) fn set_chunk_bytes(&self, bytes: usize) {
        let mut state = self.lock();
        state.chunk_bytes = bytes;
        state.queue.set_chunk_bytes(bytes);
    }

    /// Sets how many bytes of results may be sent without credit.
    pub(crate) fn set_window(&self, bytes: u32) {
        self.lock().queue.set_window(bytes);
    }

    /// Adds `bytes` of send credit for the result identified by `slot` and `tag`.
    pub(crate) fn add_credit(&self, slot: u32, tag: u64, bytes: u64) {
        self.lock().queue.add_credit(slot, tag, bytes);
    }

    /// Replaces the unsent part of a large result, if there is one, with `Cancelled`.
    pub(crate) fn cancel(&self, slot: u32, tag: u64) {
        self.lock().queue.cancel(slot, tag);
    }

    /// Discards the chunked results of `slot`.
    pub(crate) fn discard(&self, slot: u32) {
        self.lock().queue.discard(slot);
    }

    /// Wakes the transport if there is anything to send. Called once per batch of frames.
    pub(crate) fn flush(&self) {
        let mut state = self.lock();
        let has_output = !state.ready.is_empty() || !state.queue.is_idle() || state.has_ended;
        let transport = state.transport.take_if(|_| has_output);
        drop(state);
        if let Some(transport) = transport {
            transport.wake();
        }
    }

    /// Ends the stream after the queued frames.
    pub(crate) fn end(&self) {
        self.lock().has_ended = true;
        self.flush();
    }

    /// Moves frames from the queue to the send buffer, up to about `WRITTEN_TOGETHER_BYTES`.
    fn fill(&self, state: &mut State) {
        let now = Instant::now();
        let limit = state.chunk_limit.bytes(now);
        let mut batch_bytes = limits::WRITTEN_TOGETHER_BYTES;
        // The probe behind the last chunk must not stay behind, because an idle queue is not polled.
        while (state.ready.len() < batch_bytes || state.queue.is_idle())
            && let Some((frame, taken)) = state.pop(limit, now)
        {
            if let Some(attach_request::Frame::Chunk(chunk)) = &frame.frame {
                state.chunk_limit.record(chunk.data.len(), now);
                batch_bytes = batch_bytes.min(limit);
            }
            write(frame, &mut state.ready);
            if let Some(call) = taken {
                // The receiver is only dropped when the agent has stopped.
                let _ = self.written.send(call);
            }
        }
    }
}

impl State {
    fn pop(&mut self, chunk_limit: usize, now: Instant) -> Option<(AttachRequest, Option<CallId>)> {
        if self.has_ended {
            self.queue.pop_limited(chunk_limit)
        } else {
            self.pacer.pop(&mut self.queue, chunk_limit, now)
        }
    }

    /// Returns whether a frame can bypass the queue: no queued frame must precede it, and the send
    /// buffer is not full.
    fn can_bypass_queue(&self) -> bool {
        let bytes =
            if self.transport.is_some() { limits::READY_BYTES } else { limits::WRITTEN_TOGETHER_BYTES };
        self.queue.is_idle() && self.ready.len() < bytes
    }

    fn check_capacity(&self) -> Result<(), Full> {
        if self.queue.queued_small() < limits::OUTBOX_FRAMES { Ok(()) } else { Err(Full) }
    }
}

/// Encodes a frame. The payload is encoded last, so that a large one need not be copied.
fn write(frame: AttachRequest, into: &mut MessageWriter) {
    into.push(|into| match frame {
        AttachRequest { slot, frame: Some(attach_request::Frame::Result(mut result)) } => {
            let payload = std::mem::take(&mut result.payload);
            put_number(field::attach_request::SLOT, slot.into(), into);
            put_message(field::attach_request::RESULT, payload.len(), into, |into| {
                encode(&*result, into);
                put_length(field::result::PAYLOAD, payload.len(), into);
            });
            payload
        }
        AttachRequest { slot, frame: Some(attach_request::Frame::Chunk(chunk)) } => {
            let wire::Chunk { tag, data, last } = chunk;
            put_number(field::attach_request::SLOT, slot.into(), into);
            put_message(field::attach_request::CHUNK, data.len(), into, |into| {
                put_number(field::chunk::TAG, tag, into);
                put_number(field::chunk::LAST, last.into(), into);
                put_length(field::chunk::DATA, data.len(), into);
            });
            data
        }
        other => {
            encode(&other, into);
            Bytes::new()
        }
    });
}

fn encode(message: &impl Message, into: &mut Vec<u8>) {
    // Encoding into a `Vec` cannot fail.
    let _ = message.encode(into);
}

/// The request body of the `Attach` RPC. It ends when the outbox has been ended and drained.
#[derive(Debug)]
pub(crate) struct OutboxBody(pub(crate) Arc<Outbox>);

impl Body for OutboxBody {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let mut state = self.0.lock();
        if state.ready.is_empty() && !state.queue.is_idle() {
            self.0.fill(&mut state);
        }
        match state.ready.take() {
            Some(piece) => Poll::Ready(Some(Ok(Frame::data(piece)))),
            None if state.has_ended => Poll::Ready(None),
            None => {
                state.transport = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }
}

#[cfg(test)]
mod tests;
