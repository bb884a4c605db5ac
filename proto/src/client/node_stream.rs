//! One `InvokeStream` to one node: the I/O around a `CallTable`.
//!
//! Callers add calls to the table, the request body (`Outgoing`) takes frames from it, and a
//! spawned task (`read`) delivers results and expires overdue calls.

use std::{
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use parking_lot::Mutex;
use rollcall_session::Payload;
use rollcall_transport::{AuthorizedChannel, SendTracker};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep},
};
use tokio_stream::Stream;
use tonic::{
    Code, Request, Status, Streaming, client::Grpc, codegen::http::uri::PathAndQuery, metadata::MetadataValue,
};

use super::{
    CallError,
    call_frames::{EncodedCall, each_result, read_response},
    call_table::{CallId, CallTable, Failed, for_good},
    limits::LATE_CALLS_INTERVAL,
    stream::Credit,
};
use crate::{
    api::{InvokeRequest, InvokeResponse, Outcome, Reason},
    encoded_messages::EncodedMessages,
    largest_message,
    packed_frames::PACKED_FRAMES,
};

const INVOKE_STREAM: PathAndQuery = PathAndQuery::from_static("/rollcall.v1.InvokeService/InvokeStream");

/// A stream of calls to one node. Dropping it lets the node finish the calls in flight.
#[derive(Debug)]
pub(super) struct NodeStream {
    table: SharedTable,
    message_bytes: usize,
}

/// The call table, shared by the callers and both directions of the stream.
#[derive(Debug, Clone, Default)]
struct SharedTable(Arc<Mutex<CallTable>>);

impl NodeStream {
    /// Opens a stream whose messages are limited to `message_bytes`.
    ///
    /// A stream without calls executes nothing, so `opening` is marked as sent only after the node
    /// has responded. Until then the attempt can be abandoned, even on an established connection.
    pub(super) async fn open(
        channel: AuthorizedChannel,
        message_bytes: usize,
        opening: SendTracker,
    ) -> Result<Self, Status> {
        // If this future is dropped, dropping `stream` ends the request.
        let mut stream = Self { table: SharedTable::default(), message_bytes };
        let mut request = Request::new(Outgoing(stream.table.clone()));
        largest_message::say(request.metadata_mut(), message_bytes);
        request.metadata_mut().insert(PACKED_FRAMES, MetadataValue::from_static("true"));
        let mut node = Grpc::new(channel)
            .max_decoding_message_size(message_bytes)
            .max_encoding_message_size(message_bytes);
        node.ready()
            .await
            .map_err(|error| Status::unknown(format!("the connection is not ready: {error}")))?;
        let answered = node.streaming(request, INVOKE_STREAM, EncodedMessages).await;
        opening.begin();
        let response = answered?;
        stream.message_bytes = largest_message::agreed(response.metadata(), message_bytes);
        tokio::spawn(read(Reader::of(&stream.table), response.into_inner()));
        Ok(stream)
    }

    /// Sends a call and waits for its result.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels the call on the device.
    pub(super) async fn call(
        &self,
        request: &InvokeRequest,
        credit: Credit,
        deadline: Instant,
        now: Instant,
    ) -> Result<InvokeResponse, Box<Failed>> {
        let left = deadline.saturating_duration_since(now);
        if left.is_zero() {
            return Err(for_good(CallError::deadline(Outcome::NotExecuted)));
        }
        let call = EncodedCall::of(request, left);
        if call.message_len() > self.message_bytes {
            // Sending an oversized message would end the stream and fail all of its calls.
            return Err(for_good(too_large(call.message_len(), self.message_bytes)));
        }
        let (waiter, answer) = oneshot::channel();
        let id = self.table.change(|table| table.enter(call, credit, waiter, deadline))?;
        let mut in_flight = InFlight { table: &self.table, id, has_ended: false };
        let ended = answer.await;
        in_flight.has_ended = true;
        let lost = |_| {
            CallError::local(Code::Unknown, Reason::Unspecified, Outcome::Unknown, "the stream was dropped")
        };
        let response = ended.map_err(|error| for_good(lost(error)))??;
        let malformed =
            |error| for_good(Status::internal(format!("failed to decode the reply: {error}")).into());
        read_response(&response).map_err(malformed)
    }
}

impl Drop for NodeStream {
    fn drop(&mut self) {
        self.table.change(CallTable::close);
    }
}

impl SharedTable {
    /// Runs `change` under the lock, then wakes the connection if it has work to do.
    fn change<T>(&self, change: impl FnOnce(&mut CallTable) -> T) -> T {
        let mut table = self.0.lock();
        let changed = change(&mut table);
        let connection = table.woken();
        drop(table);
        if let Some(connection) = connection {
            connection.wake();
        }
        changed
    }
}

/// A guard that cancels its call if it is dropped before the result arrives.
struct InFlight<'a> {
    table: &'a SharedTable,
    id: CallId,
    has_ended: bool,
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        if !self.has_ended {
            self.table.change(|table| table.give_up(self.id));
        }
    }
}

/// The request stream. It batches the frames that are queued when the connection polls it, and
/// never delays a frame to fill a batch.
struct Outgoing(SharedTable);

impl Stream for Outgoing {
    type Item = Payload;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Payload>> {
        let mut table = self.0.0.lock();
        match table.next_message() {
            Some(message) => Poll::Ready(Some(message)),
            None if table.is_over() => Poll::Ready(None),
            None => {
                table.wait(cx.waker());
                Poll::Pending
            }
        }
    }
}

fn too_large(bytes: usize, limit: usize) -> CallError {
    let message = format!("the call is {bytes} bytes, which exceeds the message size limit of {limit} bytes");
    CallError::local(Code::OutOfRange, Reason::PayloadTooLarge, Outcome::NotExecuted, message)
}

/// A guard that fails all calls when it is dropped. The reader task also enforces deadlines, so if
/// its runtime shuts down, the calls would otherwise hang forever.
struct Reader {
    table: SharedTable,
    why: CallError,
}

impl Reader {
    fn of(table: &SharedTable) -> Self {
        let message = "the Tokio runtime that was driving the stream has shut down";
        let why = CallError::local(Code::Unavailable, Reason::Unspecified, Outcome::Unknown, message);
        Self { table: table.clone(), why }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.table.change(|table| table.end(&self.why));
    }
}

/// Delivers results to their calls and expires overdue calls, until the stream ends.
async fn read(mut reader: Reader, mut answers: Streaming<Bytes>) {
    let table = reader.table.clone();
    let mut timer = pin!(sleep(LATE_CALLS_INTERVAL));
    let why = loop {
        tokio::select! {
            // Poll for results first, so that a result that has already arrived is never reported
            // as a timeout.
            biased;
            message = answers.message() => {
                let read = match message {
                    Ok(Some(message)) => {
                        table.change(|table| each_result(&message, |tag, answer| table.answer(tag, answer)))
                    }
                    Ok(None) => break Status::unavailable("the node ended the stream"),
                    Err(status) => break status,
                };
                if let Err(error) = read {
                    break Status::internal(format!("failed to decode a message from the node: {error}"));
                }
            }
            () = &mut timer => {
                let now = Instant::now();
                table.change(|table| table.end_late(now));
                timer.as_mut().reset(now + LATE_CALLS_INTERVAL);
            }
        }
    };
    reader.why = why.into();
}
