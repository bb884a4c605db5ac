//! Encoded call results.
//!
//! A result is encoded once, when its handler finishes. The outbox, the replay buffer and retries
//! of an idempotent call then share the same bytes.
//!
//! Compared with the generated types, this encoder and the decoder in `incoming_call` together save
//! 6% of a call's instructions with 256 calls in flight on an `InvokeStream`.

use bytes::{Buf, Bytes, BytesMut};
use prost::Message;
use rollcall_proto::{
    device as wire,
    field_numbers::device::{attach_request as request, result as field},
    fields::{put_bytes, put_entry, put_length, put_message, put_number},
    grpc_messages::MessageWriter,
    text::shortened,
};

use super::token::Token;
use crate::{call::Reply, limits};

/// The encoded fields of a [`wire::Result`], except those that identify the call. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct ResultBody {
    /// The encoded fields, with the payload field last.
    fields: Bytes,
    /// The contents of a large payload, which follow `fields` on the wire without being copied.
    payload: Bytes,
}

/// A result body and the identifiers of the call that it belongs to.
#[derive(Debug, Clone)]
pub(crate) struct CallResult {
    /// 0 if the result is sent on a different connection than the call arrived on.
    pub(crate) tag: u64,
    pub(crate) token: Token,
    pub(crate) epoch: u64,
    pub(crate) body: ResultBody,
}

impl ResultBody {
    /// Returns the encoded length in bytes.
    pub(crate) fn len(&self) -> usize {
        self.fields.len() + self.payload.len()
    }

    /// Returns a copy whose `fields` have a separate allocation, so that a long-lived result does
    /// not pin the encoder's block. A large payload is still shared.
    pub(crate) fn detached(&self) -> Self {
        Self { fields: Bytes::copy_from_slice(&self.fields), payload: self.payload.clone() }
    }
}

impl CallResult {
    /// Encodes the result as a frame on `slot`.
    pub(crate) fn write(&self, slot: u32, into: &mut MessageWriter) {
        let ResultBody { fields, payload } = &self.body;
        into.push(|into| {
            put_number(request::SLOT, slot.into(), into);
            put_message(request::RESULT, payload.len(), into, |into| {
                put_number(field::TAG, self.tag, into);
                put_bytes(field::TOKEN, &self.token, into);
                put_number(field::EPOCH, self.epoch, into);
                into.extend_from_slice(fields);
            });
            payload.clone()
        });
    }

    /// Converts to the generated message type, for a result that may be split into chunks.
    pub(crate) fn into_message(self) -> Box<wire::Result> {
        let ResultBody { fields, payload } = self.body;
        // Cannot fail, because `ResultEncoder` produced these bytes.
        let body = wire::Result::decode(fields.chain(payload)).unwrap_or_default();
        Box::new(wire::Result { tag: self.tag, token: (&self.token).into(), epoch: self.epoch, ..body })
    }
}

/// Encodes results into shared blocks of memory, to avoid one allocation per result.
#[derive(Debug, Default)]
pub(crate) struct ResultEncoder {
    block: BytesMut,
    /// Scratch space for the result being encoded.
    fields: Vec<u8>,
}

impl ResultEncoder {
    /// Encodes a handler's reply.
    pub(crate) fn reply(&mut self, reply: Reply) -> ResultBody {
        let Reply { payload, content_type, metadata } = reply;
        let fields = &mut self.fields;
        put_number(field::PAYLOAD_BYTES, payload.len() as u64, fields);
        put_bytes(field::CONTENT_TYPE, content_type.as_bytes(), fields);
        metadata.iter().for_each(|(key, value)| put_entry(field::METADATA, (key, value), fields));
        put_length(field::PAYLOAD, payload.len(), fields);
        if payload.len() > limits::COPIED_PAYLOAD_BYTES {
            return ResultBody { fields: self.end(), payload };
        }
        fields.extend_from_slice(&payload);
        ResultBody { fields: self.end(), payload: Bytes::new() }
    }

    /// Encodes a handler's failure. `payload_bytes` is the size of the reply if it was too large,
    /// and otherwise 0.
    pub(crate) fn failure(&mut self, error: wire::HandlerError, payload_bytes: u64) -> ResultBody {
        let [message, code] =
            [error.message, error.code].map(|text| shortened(text, limits::ERROR_MESSAGE_BYTES));
        let error = Some(wire::HandlerError { message, code, ..error });
        self.fields = wire::Result { payload_bytes, error, ..wire::Result::default() }.encode_to_vec();
        ResultBody { fields: self.end(), payload: Bytes::new() }
    }

    /// Moves the contents of `fields` into the current block and returns them.
    fn end(&mut self) -> Bytes {
        let length = self.fields.len();
        if self.block.capacity() < length {
            self.block = BytesMut::with_capacity(length.max(limits::RESULT_BLOCK_BYTES));
        }
        self.block.extend_from_slice(&self.fields);
        self.fields.clear();
        self.block.split().freeze()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rollcall_proto::{
        device::{AttachRequest, attach_request::Frame},
        grpc_messages::MessageReader,
    };

    use super::*;

    /// Encodes `result` and decodes it as a node would.
    fn sent(result: &CallResult, slot: u32) -> AttachRequest {
        let (mut writer, mut reader) = (MessageWriter::default(), MessageReader::new(usize::MAX));
        result.write(slot, &mut writer);
        let pieces: Vec<Bytes> = std::iter::from_fn(|| writer.take()).collect();
        reader.push(pieces.concat().into());
        AttachRequest::decode(
            reader
                .next_message()
                .expect("gRPC framing should be valid")
                .expect("reader should hold a complete message"),
        )
        .expect("failed to decode the frame")
    }

    proptest! {
        #[test]
        fn encoded_result_matches_generated_message(
            slot: u32, tag: u64, epoch: u64,
            token in prop::collection::vec(any::<u8>(), 0..40),
            payload in prop::collection::vec(any::<u8>(), 0..60),
            repeated in prop::sample::select(vec![1, 30, 300]),
            content_type in ".{0,30}",
            metadata in prop::collection::hash_map(".{0,10}", ".{0,200}", 0..3),
        ) {
            let reply = Reply { payload: payload.repeat(repeated).into(), content_type, metadata };
            let body = ResultEncoder::default().reply(reply.clone());
            let result = CallResult { tag, token: (&token[..]).into(), epoch, body };
            let expected = wire::Result { tag, token: token.into(), epoch, ..reply.into() };
            prop_assert_eq!(&*result.clone().into_message(), &expected);
            prop_assert_eq!(sent(&result, slot), AttachRequest { slot, frame: Some(Frame::Result(expected.into())) });
        }
    }

    #[test]
    fn long_failure_message_keeps_its_tail() {
        let body = ResultEncoder::default()
            .failure(crate::HandlerError::new("x".repeat(limits::ERROR_MESSAGE_BYTES) + "why").0, 70);
        let message = CallResult { tag: 1, token: Token::default(), epoch: 2, body }.into_message();
        let error = message.error.expect("result should contain an error").message;
        assert_eq!((message.payload_bytes, error.len()), (70, limits::ERROR_MESSAGE_BYTES));
        assert!(error.ends_with("why"));
    }

    #[test]
    fn small_results_share_buffer_and_large_payload_is_not_copied() {
        let mut encoder = ResultEncoder::default();
        let [first, second] = ["one", "two"].map(|text| encoder.reply(text.into()));
        assert_eq!(first.fields.as_ptr().wrapping_add(first.fields.len()), second.fields.as_ptr());
        let long = Bytes::from(vec![7; limits::COPIED_PAYLOAD_BYTES + 1]);
        let body = encoder.reply(long.clone().into());
        assert_eq!((body.payload.as_ptr(), body.detached().payload.as_ptr()), (long.as_ptr(), long.as_ptr()));
    }
}
