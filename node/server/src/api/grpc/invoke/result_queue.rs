//! Queues the results of an `InvokeStream` until the transport takes them.
//!
//! Each result is immediately encoded as an
//! [`InvokeStreamResponse`](rollcall_proto::api::InvokeStreamResponse). If the caller supports
//! packed frames, several results share one message.

use std::collections::VecDeque;

use bytes::Bytes;
use prost::{Message, encoding::encoded_len_varint};
use rollcall_proto::{
    field_numbers::api::invoke_stream_response as field,
    fields::{put_length, put_number},
};
use rollcall_router::{Failure, Outcome, Reason};
use rollcall_session::Payload;

use super::reply_message::{self, COPIED_BYTES};
use crate::{
    api::error::status,
    calls::CallReply,
    limits::{STREAM_PACKET_BYTES, STREAM_PACKET_FRAMES},
};

/// An encoded message with one or more results.
#[derive(Debug, Default)]
struct ResultMessage {
    bytes: Vec<u8>,
    /// The payload of the last result, if it is too large to copy. It is charged to the caller's
    /// connection until it is dropped.
    payload: Bytes,
    answers: usize,
}

/// An upper bound on the size of the tags and length prefixes that surround a result.
const FRAMING_BYTES: usize = 32;

/// Encoded results that the transport has not taken yet.
#[derive(Debug)]
pub(super) struct ResultQueue {
    /// The maximum number of results per message.
    max_results: usize,
    /// The maximum size of a message.
    message_bytes: usize,
    /// Messages that accept no further results.
    complete: VecDeque<ResultMessage>,
    /// The message that new results are appended to.
    open: ResultMessage,
    /// The number of results in all messages.
    len: usize,
    /// The size of the previous message, used to preallocate the next one.
    expected: usize,
    /// Scratch space for encoding a result, whose length must be known before it is appended.
    part: Vec<u8>,
}

impl ResultQueue {
    /// Creates a queue for messages of at most `message_bytes`. `is_packed` is whether the caller
    /// accepts several results per message.
    pub(super) fn new(is_packed: bool, message_bytes: usize) -> Self {
        Self {
            message_bytes,
            max_results: if is_packed { STREAM_PACKET_FRAMES } else { 1 },
            complete: VecDeque::new(),
            open: ResultMessage::default(),
            len: 0,
            expected: 0,
            part: Vec::new(),
        }
    }

    /// Returns the number of queued results.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Queues the result of the call `tag`.
    pub(super) fn push(&mut self, tag: u64, result: Result<CallReply, Failure>) {
        self.part.clear();
        let (field, payload) = match result {
            Ok(answer) => {
                reply_message::write(&answer, &mut self.part);
                let bytes = self.part.len() + answer.reply.payload.len();
                if bytes + FRAMING_BYTES > self.message_bytes {
                    // Fail only this call. An oversized message would end the stream and all its
                    // calls.
                    return self.push(tag, Err(too_large(bytes, self.message_bytes)));
                }
                (field::RESPONSE, answer.reply.payload)
            }
            Err(failure) => {
                // Encoding into a `Vec` cannot fail.
                let _ = status::to_proto(failure).encode(&mut self.part);
                (field::FAILURE, Bytes::new())
            }
        };
        let bytes = self.open.bytes.len() + self.part.len() + payload.len();
        // A result that exceeds the packet size is sent in a message of its own.
        let fits = bytes + FRAMING_BYTES <= STREAM_PACKET_BYTES.min(self.message_bytes);
        if self.open.answers == self.max_results || self.open.answers > 0 && !fits {
            self.complete_open();
        }
        if self.open.answers == 0 {
            self.open.bytes.reserve(self.expected.next_power_of_two());
        }
        self.open.add(tag, field, &self.part, payload);
        self.len += 1;
        if !self.open.payload.is_empty() {
            self.complete_open();
        }
    }

    /// Removes and returns the oldest message.
    pub(super) fn take(&mut self) -> Option<Payload> {
        let ResultMessage { bytes, payload, answers } =
            self.complete.pop_front().or_else(|| self.take_open())?;
        self.len -= answers;
        let mut message = Payload::from(Bytes::from(bytes));
        message.push(payload);
        Some(message)
    }

    fn complete_open(&mut self) {
        let message = self.take_open();
        self.complete.extend(message);
    }

    fn take_open(&mut self) -> Option<ResultMessage> {
        if self.open.answers == 0 {
            return None;
        }
        self.expected = self.open.bytes.len();
        Some(std::mem::take(&mut self.open))
    }
}

fn too_large(bytes: usize, max_bytes: usize) -> Failure {
    let message =
        format!("the reply and its metadata have {bytes} bytes, the message limit is {max_bytes} bytes");
    Failure::new(Reason::PayloadTooLarge, Outcome::Executed, message)
}

impl ResultMessage {
    /// Appends a result. The first result is the top-level message, and later ones go in its `more`
    /// field.
    fn add(&mut self, tag: u64, field: u32, head: &[u8], payload: Bytes) {
        let into = &mut self.bytes;
        let length = head.len() + payload.len();
        if self.answers > 0 {
            let tag_bytes = if tag == 0 { 0 } else { 1 + encoded_len_varint(tag) };
            put_length(field::MORE, tag_bytes + 1 + encoded_len_varint(length as u64) + length, into);
        }
        put_number(field::TAG, tag, into);
        put_length(field, length, into);
        into.extend_from_slice(head);
        if payload.len() < COPIED_BYTES {
            into.extend_from_slice(&payload);
        } else {
            self.payload = payload;
        }
        self.answers += 1;
    }
}

#[cfg(test)]
mod tests {
    use rollcall_proto::api::{InvokeStreamResponse, invoke_stream_response::Result as EitherResponse};
    use rollcall_router::{Outcome, Reason};

    use super::*;
    use crate::api::grpc::invoke::{reply_message::testing::reply, service::invoke_response};

    const MESSAGE_BYTES: usize = 1024 * 1024;

    /// Queues `results` with the tags 0, 300, 600 and so on, and decodes the resulting messages.
    fn messages(is_packed: bool, results: Vec<Result<CallReply, Failure>>) -> Vec<InvokeStreamResponse> {
        let (mut queue, count) = (ResultQueue::new(is_packed, MESSAGE_BYTES), results.len());
        results.into_iter().zip(0..).for_each(|(result, number)| queue.push(number * 300, result));
        assert_eq!(queue.len(), count);
        let messages = std::iter::from_fn(|| queue.take());
        let read = messages.map(|message| {
            InvokeStreamResponse::decode(message.into_bytes()).expect("message should decode")
        });
        let read = read.collect();
        assert!(queue.is_empty() && queue.take().is_none());
        read
    }

    #[test]
    fn packed_results_decode_as_one_message() {
        let failure = Failure::new(Reason::NoDevice, Outcome::NotExecuted, "no such device");
        let results = vec![Ok(reply(0)), Ok(reply(100)), Err(failure), Ok(reply(COPIED_BYTES))];
        let expected = results.clone().into_iter().zip(0..).map(|(result, number)| {
            let result = match result {
                Ok(reply) => EitherResponse::Response(invoke_response(reply).into()),
                Err(failure) => EitherResponse::Failure(status::to_proto(failure).into()),
            };
            InvokeStreamResponse { tag: number * 300, result: Some(result), more: Vec::new() }
        });
        let expected: Vec<_> = expected.collect();
        assert_eq!(messages(false, results.clone()), expected);
        let whole = InvokeStreamResponse { more: expected[1..].to_vec(), ..expected[0].clone() };
        assert_eq!(messages(true, results), [whole]);
    }

    #[test]
    fn oversized_reply_fails_only_its_own_call() {
        let read = messages(true, vec![Ok(reply(1)), Ok(reply(MESSAGE_BYTES)), Ok(reply(2))]);
        let answers: Vec<_> = read
            .into_iter()
            .flat_map(|mut first| {
                let more = std::mem::take(&mut first.more);
                std::iter::once(first).chain(more)
            })
            .collect();
        let [_, Some(EitherResponse::Failure(failure)), Some(EitherResponse::Response(_))] =
            [0, 1, 2].map(|at: usize| answers[at].result.clone())
        else {
            panic!("{answers:?}")
        };
        assert_eq!(failure.reason(), rollcall_proto::api::Reason::PayloadTooLarge);
    }

    #[test]
    fn packed_messages_respect_caller_size_limit() {
        let mut queue = ResultQueue::new(true, 1_000);
        (0..10).for_each(|tag| queue.push(tag, Ok(reply(300))));
        let lengths: Vec<_> =
            std::iter::from_fn(|| queue.take()).map(|message| message.into_bytes().len()).collect();
        assert!(
            (2..10).contains(&lengths.len()) && lengths.iter().all(|length| *length <= 1_000),
            "{lengths:?}"
        );
    }

    #[test]
    fn packets_respect_limits_and_large_reply_is_sent_alone() {
        let answers = |sizes: &[usize]| {
            let results = sizes.iter().map(|size| Ok(reply(*size))).collect();
            let messages = messages(true, results);
            messages.iter().map(|message| 1 + message.more.len()).collect::<Vec<_>>()
        };
        assert_eq!(answers(&[10; STREAM_PACKET_FRAMES + 1]), [STREAM_PACKET_FRAMES, 1]);
        assert_eq!(answers(&[10, 10, STREAM_PACKET_BYTES, 10, 10]), [2, 1, 2]);
        let half = COPIED_BYTES - 1;
        let together = STREAM_PACKET_BYTES / (half + 256);
        assert!((together..=together + 1).contains(&answers(&[half; 20])[0]));
    }
}
