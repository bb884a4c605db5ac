//! The frames that wait for one gRPC connection, as the bytes that its transport takes.
//!
//! Nearly all are written at once, one behind the other. Only while long results wait does `rollcall_session` decide about the order.
//! The transport takes pieces when it has room, so that a connection that takes none costs nobody a wait.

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
    device::{self as wire, AttachRequest, attach_request},
    field_numbers::device as field,
    fields::{put_length, put_message, put_number},
    grpc_messages::MessageWriter,
};
use rollcall_session::ResultQueue;
use tokio::sync::{OwnedSemaphorePermit, mpsc};

use crate::{
    core::{CallId, CallResult},
    limits,
};

/// The frames of one connection: the worker adds them, and an [`OutboxBody`] hands them to the transport.
#[derive(Debug)]
pub(crate) struct Outbox {
    state: Mutex<State>,
    /// Unbounded, but never longer than the table of calls.
    written: mpsc::UnboundedSender<CallId>,
}

#[derive(Debug)]
struct State {
    /// What the transport takes next.
    ready: MessageWriter,
    /// What comes behind that: long results, and all frames that came while one could be sent.
    queue: ResultQueue<Taken>,
    chunk_bytes: usize,
    /// Wakes the transport, which has found nothing.
    transport: Option<Waker>,
    has_ended: bool,
}

/// What follows when the transport has taken a frame out of the queue.
#[derive(Debug)]
enum Taken {
    /// The call's result is out.
    Result(CallId),
    /// The room of an event is free.
    Event(OwnedSemaphorePermit),
}

/// More frames wait than a node that reads ever lets wait.
#[derive(Debug)]
pub(crate) struct Full;

impl Outbox {
    /// Nothing waits. Calls whose results leave the queue are reported to `written`.
    pub(crate) fn new(written: mpsc::UnboundedSender<CallId>) -> Self {
        let state = State {
            ready: MessageWriter::default(),
            queue: ResultQueue::default(),
            chunk_bytes: limits::CHUNK_BYTES,
            transport: None,
            has_ended: false,
        };
        Self { state: Mutex::new(state), written }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a small frame; of an event with its room, which is free once the event is among the bytes that go out next.
    ///
    /// # Errors
    /// The node does not read.
    pub(crate) fn push(&self, frame: AttachRequest, room: Option<OwnedSemaphorePermit>) -> Result<(), Full> {
        let mut state = self.lock();
        if state.is_open_for_all() {
            write(frame, &mut state.ready);
            return Ok(());
        }
        state.check_room()?;
        match room {
            Some(room) => state.queue.push_reported(frame, Taken::Event(room)),
            None => state.queue.push(frame),
        }
        Ok(())
    }

    /// Adds a result on a slot. Returns its call if the transport as good as has it; otherwise the call is reported once the last part
    /// was taken.
    ///
    /// # Errors
    /// The node does not read.
    pub(crate) fn push_result(
        &self,
        slot: u32,
        call: Option<CallId>,
        result: CallResult,
    ) -> Result<Option<CallId>, Full> {
        let mut state = self.lock();
        if result.body.len() <= state.chunk_bytes && state.is_open_for_all() {
            result.write(slot, &mut state.ready);
            return Ok(call);
        }
        state.check_room()?;
        state.queue.push_result(slot, call.map(Taken::Result), result.into_message());
        Ok(None)
    }

    /// From now on, chunks have at most this many bytes.
    pub(crate) fn set_chunk_bytes(&self, bytes: usize) {
        let mut state = self.lock();
        state.chunk_bytes = bytes;
        state.queue.set_chunk_bytes(bytes);
    }

    /// From now on, all but the first part of a long result waits for credit.
    pub(crate) fn wait_for_credit(&self) {
        self.lock().queue.wait_for_credit();
    }

    /// The node has room for more of the result of this tag on this slot.
    pub(crate) fn add_credit(&self, slot: u32, tag: u64, bytes: u64) {
        self.lock().queue.add_credit(slot, tag, bytes);
    }

    /// Drops the long results of a slot.
    pub(crate) fn discard(&self, slot: u32) {
        self.lock().queue.discard(slot);
    }

    /// Wakes the transport if there is something for it: once for all frames that were added together.
    pub(crate) fn flush(&self) {
        let mut state = self.lock();
        let has_news = !state.ready.is_empty() || !state.queue.is_idle() || state.has_ended;
        let transport = state.transport.take_if(|_| has_news);
        drop(state);
        if let Some(transport) = transport {
            transport.wake();
        }
    }

    /// Nothing more will come: the stream ends behind what waits.
    pub(crate) fn end(&self) {
        self.lock().has_ended = true;
        self.flush();
    }

    /// Makes the next frames of the queue ready: about as many as are written together.
    fn fill(&self, state: &mut State) {
        while state.ready.len() < limits::WRITTEN_TOGETHER_BYTES
            && let Some((frame, taken)) = state.queue.pop()
        {
            write(frame, &mut state.ready);
            match taken {
                // Nobody listens any more only when the agent itself is gone.
                Some(Taken::Result(call)) => drop(self.written.send(call)),
                Some(Taken::Event(room)) => drop(room),
                None => {}
            }
        }
    }
}

impl State {
    /// True if a frame may be written behind those that are ready: nothing else is to go out before it, and the transport takes what
    /// it gets.
    fn is_open_for_all(&self) -> bool {
        let bytes =
            if self.transport.is_some() { limits::READY_BYTES } else { limits::WRITTEN_TOGETHER_BYTES };
        self.queue.is_idle() && self.ready.len() < bytes
    }

    fn check_room(&self) -> Result<(), Full> {
        if self.queue.queued_small() < limits::OUTBOX_FRAMES { Ok(()) } else { Err(Full) }
    }
}

/// Writes a frame. Its payload, if it has one, comes last, and is not copied if it is long.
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
    // A buffer that grows has room for everything.
    let _ = message.encode(into);
}

/// The body of the request that is the agent's side of a connection. It ends once the outbox was ended and everything was taken.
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
        if state.ready.is_empty() {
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
