//! Frames sent to agents, and their encoding.
//!
//! Calls make up about half of all frames, so they are encoded directly from the router's types,
//! without building a generated message.

use std::time::Duration;

use bytes::{Buf, Bytes};
use prost::Message;
use rollcall_proto::{
    device::AttachResponse,
    field_numbers::device::{attach_response as field, call, chunk},
    fields::{put_bytes, put_duration, put_entry, put_length, put_message, put_number},
};
use rollcall_registry::model::ids::Epoch;

use crate::{model::delivery::Delivery, sessions::device::calls::Tag};

/// A frame that is due to be sent to an agent and must be written immediately.
#[derive(Debug)]
pub enum OutgoingFrame {
    Call(OutgoingCall),
    /// A continuation of a call's payload.
    Chunk(OutgoingChunk),
    Other(Box<AttachResponse>),
}

/// A call addressed to a slot of an agent's connection.
#[derive(Debug)]
pub struct OutgoingCall {
    pub(crate) slot: u32,
    pub(crate) tag: Tag,
    /// The epoch of the device's session.
    pub(crate) epoch: Epoch,
    /// The time left until the call's deadline.
    pub(crate) remaining: Duration,
    /// The call without its payload.
    pub(crate) delivery: Box<Delivery>,
    /// The payload, or its first part.
    pub(crate) payload: Bytes,
    /// The length of the complete payload.
    pub(crate) payload_bytes: u64,
}

/// A chunk of a call's payload.
#[derive(Debug)]
pub struct OutgoingChunk {
    pub(crate) slot: u32,
    /// The tag of the call.
    pub(crate) tag: Tag,
    pub(crate) data: Bytes,
    pub(crate) last: bool,
}

impl OutgoingFrame {
    /// Encodes the frame as an [`AttachResponse`]. The trailing payload is returned instead of
    /// copied, and must be sent after the encoded bytes.
    pub fn write(self, into: &mut Vec<u8>) -> Bytes {
        match self {
            Self::Call(call) => call.write(into),
            Self::Chunk(chunk) => chunk.write(into),
            Self::Other(frame) => {
                // Encoding into a `Vec` cannot fail.
                let _ = frame.encode(into);
                Bytes::new()
            }
        }
    }

    /// Encodes the frame, including its payload, into one buffer.
    pub fn into_bytes(self) -> Bytes {
        let mut bytes = Vec::new();
        let payload = self.write(&mut bytes);
        bytes.extend_from_slice(&payload);
        bytes.into()
    }

    /// Converts the frame to the generated message type.
    pub fn into_message(self) -> AttachResponse {
        match self {
            Self::Other(frame) => *frame,
            Self::Call(_) | Self::Chunk(_) => {
                let mut head = Vec::new();
                let payload = self.write(&mut head);
                // Cannot fail, because `write` produced these bytes.
                AttachResponse::decode(head.as_slice().chain(payload)).unwrap_or_default()
            }
        }
    }
}

impl OutgoingCall {
    fn write(self, into: &mut Vec<u8>) -> Bytes {
        let Self { slot, tag, epoch, remaining, delivery, payload, payload_bytes } = self;
        put_number(field::SLOT, slot.into(), into);
        put_message(field::CALL, payload.len(), into, |into| {
            put_number(call::TAG, tag.0, into);
            put_bytes(call::TOKEN, &delivery.token.to_array(), into);
            put_number(call::EPOCH, epoch.0, into);
            put_bytes(call::ACTION, delivery.action.as_bytes(), into);
            put_bytes(call::REQUEST_ID, delivery.request_id.as_bytes(), into);
            put_duration(call::REMAINING, remaining, into);
            put_number(call::PAYLOAD_BYTES, payload_bytes, into);
            put_bytes(call::CONTENT_TYPE, delivery.headers.content_type().as_bytes(), into);
            delivery.headers.metadata().for_each(|entry| put_entry(call::METADATA, entry, into));
            put_number(call::IDEMPOTENT, delivery.idempotent.into(), into);
            put_bytes(call::GROUP, delivery.group.as_bytes(), into);
            put_number(call::REPORT_START, delivery.report_start.into(), into);
            put_number(call::ACCEPT_GZIP, delivery.accept_gzip.into(), into);
            put_bytes(call::CALLER, delivery.caller.as_bytes(), into);
            put_length(call::PAYLOAD, payload.len(), into);
        });
        payload
    }
}

impl OutgoingChunk {
    fn write(self, into: &mut Vec<u8>) -> Bytes {
        put_number(field::SLOT, self.slot.into(), into);
        put_message(field::CHUNK, self.data.len(), into, |into| {
            put_number(chunk::TAG, self.tag.0, into);
            put_number(chunk::LAST, self.last.into(), into);
            put_length(chunk::DATA, self.data.len(), into);
        });
        self.data
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use proptest::prelude::*;
    use rollcall_proto::device::{self, attach_response::Frame};
    use rollcall_registry::model::ids::{Incarnation, NodeId};

    use super::*;
    use crate::model::{call_token::CallToken, headers::Headers};

    prop_compose! {
        fn call()(
            slot: u32,
            numbers in prop::array::uniform6(any::<u64>()),
            texts in prop::array::uniform5(".{0,40}"),
            metadata in prop::collection::hash_map(".{0,20}", ".{0,200}", 0..4),
            payload in prop::collection::vec(any::<u8>(), 0..300),
            remaining in (0..1_u64 << 40, 0..1_000_000_000_u32),
            flags: (bool, bool, bool),
        ) -> (OutgoingCall, device::Call) {
            let [tag, epoch, origin, incarnation, call, payload_bytes] = numbers;
            let [group, action, request_id, content_type, caller] = texts;
            let token = CallToken { origin: NodeId(origin), incarnation: Incarnation(incarnation), call };
            let metadata: HashMap<String, String> = metadata;
            let payload = Bytes::from(payload);
            let (idempotent, report_start, accept_gzip) = flags;
            let remaining = Duration::new(remaining.0, remaining.1);
            let message = device::Call {
                tag,
                token: token.to_bytes(),
                epoch,
                action: action.clone(),
                request_id: request_id.clone(),
                remaining: prost_types::Duration::try_from(remaining).ok(),
                payload: payload.clone(),
                payload_bytes,
                content_type: content_type.clone(),
                metadata: metadata.clone(),
                idempotent,
                group: group.clone(),
                caller: caller.clone(),
                report_start,
                accept_gzip,
            };
            let delivery = Box::new(Delivery {
                token,
                group: group.into(),
                action: action.into(),
                request_id: request_id.into(),
                caller: caller.into(),
                payload: Default::default(),
                headers: Headers::new(content_type, metadata),
                idempotent,
                report_start,
                accept_gzip,
            });
            let (tag, epoch) = (Tag(tag), Epoch(epoch));
            (OutgoingCall { slot, tag, epoch, remaining, delivery, payload, payload_bytes }, message)
        }
    }

    proptest! {
        #[test]
        fn call_encoding_matches_generated_message((call, message) in call()) {
            let expected = AttachResponse { slot: call.slot, frame: Some(Frame::Call(message.into())) };
            prop_assert_eq!(AttachResponse::decode(OutgoingFrame::Call(call).into_bytes()), Ok(expected));
        }

        #[test]
        fn chunk_encoding_matches_generated_message(slot: u32, tag: u64, data: Vec<u8>, last: bool) {
            let data = Bytes::from(data);
            let message = device::Chunk { tag, data: data.clone(), last };
            let chunk = OutgoingFrame::Chunk(OutgoingChunk { slot, tag: Tag(tag), data, last });
            let expected = AttachResponse { slot, frame: Some(Frame::Chunk(message)) };
            prop_assert_eq!(AttachResponse::decode(chunk.into_bytes()), Ok(expected));
        }
    }

    #[test]
    fn into_message_does_not_copy_payload() {
        let data = Bytes::from(vec![7; 300]);
        let chunk = OutgoingChunk { slot: 1, tag: Tag(2), data: data.clone(), last: false };
        let Some(Frame::Chunk(read)) = OutgoingFrame::Chunk(chunk).into_message().frame else {
            panic!("expected a chunk frame")
        };
        assert_eq!((read.data.as_ptr(), read.data.len()), (data.as_ptr(), data.len()));
    }
}
