//! Results as the bytes of their messages: written once, when a handler ends, and the same for the node, the replay buffer and a
//! call that is repeated.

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

/// What a handler answered: the fields of a [`wire::Result`] that do not name a call. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct ResultBody {
    /// The payload comes last.
    fields: Bytes,
    /// The bytes of a long payload, which are not copied; they follow the fields.
    payload: Bytes,
}

/// The result of one call.
#[derive(Debug, Clone)]
pub(crate) struct CallResult {
    /// 0 on another connection than that of the call.
    pub(crate) tag: u64,
    pub(crate) token: Token,
    pub(crate) epoch: u64,
    pub(crate) body: ResultBody,
}

impl ResultBody {
    /// How many bytes it has.
    pub(crate) fn len(&self) -> usize {
        self.fields.len() + self.payload.len()
    }

    /// The same with its fields in memory of their own (a long payload is shared): one that is kept for long must not keep its neighbours.
    pub(crate) fn detached(&self) -> Self {
        Self { fields: Bytes::copy_from_slice(&self.fields), payload: self.payload.clone() }
    }
}

impl CallResult {
    /// Writes it as a frame on a slot.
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

    /// The generated message, for a result that is cut into chunks.
    pub(crate) fn into_message(self) -> Box<wire::Result> {
        let ResultBody { fields, payload } = self.body;
        // What was written here can be read.
        let body = wire::Result::decode(fields.chain(payload)).unwrap_or_default();
        Box::new(wire::Result { tag: self.tag, token: (&self.token).into(), epoch: self.epoch, ..body })
    }
}

/// Writes results one behind the other into blocks of memory, of which each result keeps its part.
#[derive(Debug, Default)]
pub(crate) struct ResultEncoder {
    block: BytesMut,
    /// The result that is being written.
    fields: Vec<u8>,
}

impl ResultEncoder {
    /// A handler's reply.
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

    /// A handler's failure, with the size of the reply if that was too large.
    pub(crate) fn failure(&mut self, message: String, payload_bytes: u64) -> ResultBody {
        let message = shortened(message, limits::ERROR_MESSAGE_BYTES);
        let error = Some(wire::HandlerError { message });
        self.fields = wire::Result { payload_bytes, error, ..wire::Result::default() }.encode_to_vec();
        ResultBody { fields: self.end(), payload: Bytes::new() }
    }

    /// Moves the fields that were written into the block.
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

    /// The frame that the node reads.
    fn sent(result: &CallResult, slot: u32) -> AttachRequest {
        let (mut writer, mut reader) = (MessageWriter::default(), MessageReader::new(usize::MAX));
        result.write(slot, &mut writer);
        let pieces: Vec<Bytes> = std::iter::from_fn(|| writer.take()).collect();
        reader.push(pieces.concat().into());
        AttachRequest::decode(reader.next_message().expect("valid").expect("a message")).expect("a frame")
    }

    proptest! {
        #[test]
        fn a_node_reads_what_the_generated_message_would_say(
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
    fn a_failure_shows_the_end_of_its_message() {
        let body = ResultEncoder::default().failure("x".repeat(limits::ERROR_MESSAGE_BYTES) + "why", 70);
        let message = CallResult { tag: 1, token: Token::default(), epoch: 2, body }.into_message();
        let error = message.error.expect("an error").message;
        assert_eq!((message.payload_bytes, error.len()), (70, limits::ERROR_MESSAGE_BYTES));
        assert!(error.ends_with("why"));
    }

    #[test]
    fn small_results_share_a_block_and_a_long_payload_is_not_copied() {
        let mut encoder = ResultEncoder::default();
        let [first, second] = ["one", "two"].map(|text| encoder.reply(text.into()));
        assert_eq!(first.fields.as_ptr().wrapping_add(first.fields.len()), second.fields.as_ptr());
        let long = Bytes::from(vec![7; limits::COPIED_PAYLOAD_BYTES + 1]);
        let body = encoder.reply(long.clone().into());
        assert_eq!((body.payload.as_ptr(), body.detached().payload.as_ptr()), (long.as_ptr(), long.as_ptr()));
    }
}
