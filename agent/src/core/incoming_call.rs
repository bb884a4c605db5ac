//! A fast-path decoder for `Call` frames that bypasses the generated message types.

use std::{collections::HashMap, time::Duration};

use bytes::Bytes;
use rollcall_proto::{
    device as wire,
    field_numbers::device::{attach_response as response, call as field},
    fields::{Fields, Unusual, Value, text},
};
use rollcall_session::stream::Opening;

use super::{calls::duration, token::Token};
use crate::limits;

/// A decoded [`wire::Call`]. The payload may be incomplete.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct IncomingCall {
    pub(crate) tag: u64,
    pub(crate) token: Token,
    pub(crate) epoch: u64,
    pub(crate) action: String,
    pub(crate) request_id: String,
    pub(crate) remaining: Option<Duration>,
    pub(crate) payload: Bytes,
    pub(crate) payload_bytes: u64,
    pub(crate) content_type: String,
    pub(crate) metadata: HashMap<String, String>,
    pub(crate) idempotent: bool,
    pub(crate) group: String,
    pub(crate) caller: String,
    pub(crate) report_start: bool,
    pub(crate) accept_gzip: bool,
    /// The stream that the handler may open. Set on admission.
    pub(crate) opening: Option<Box<Opening>>,
    /// The node's size limit for the reply. Set on admission.
    pub(crate) max_payload: u64,
}

impl IncomingCall {
    /// Decodes a [`wire::AttachResponse`] that contains a call, and returns the slot and the call.
    /// A large payload is a slice of `message`.
    ///
    /// # Errors
    /// Returns `Unusual` for any other frame, and for a call that needs the generated decoder.
    pub(crate) fn read(message: &Bytes) -> Result<(u32, Box<Self>), Unusual> {
        let (mut slot, mut call) = (0, None);
        for field in Fields::of(message) {
            match field? {
                (response::SLOT, Value::Number(number)) => slot = number as u32,
                (response::CALL, Value::Bytes(fields)) if call.is_none() => call = Some(fields),
                _ => return Err(Unusual),
            }
        }
        Ok((slot, Self::read_fields(call.ok_or(Unusual)?, message)?))
    }

    fn read_fields(fields: &[u8], message: &Bytes) -> Result<Box<Self>, Unusual> {
        let mut call = Box::<Self>::default();
        for field in Fields::of(fields) {
            match field? {
                (field::TAG, Value::Number(number)) => call.tag = number,
                (field::TOKEN, Value::Bytes(value)) => call.token = value.into(),
                (field::EPOCH, Value::Number(number)) => call.epoch = number,
                (field::ACTION, Value::Bytes(value)) => call.action = text(value)?.to_owned(),
                (field::REQUEST_ID, Value::Bytes(value)) => call.request_id = text(value)?.to_owned(),
                (field::REMAINING, value) if call.remaining.is_none() => {
                    let mut remaining = prost_types::Duration::default();
                    value.merge_duration(&mut remaining)?;
                    call.remaining = Some(duration(remaining));
                }
                // Copy small payloads: a slice would pin the whole receive buffer while the handler
                // runs.
                (field::PAYLOAD, Value::Bytes(value)) if value.len() <= limits::COPIED_PAYLOAD_BYTES => {
                    call.payload = Bytes::copy_from_slice(value);
                }
                (field::PAYLOAD, Value::Bytes(value)) => call.payload = message.slice_ref(value),
                (field::PAYLOAD_BYTES, Value::Number(number)) => call.payload_bytes = number,
                (field::CONTENT_TYPE, Value::Bytes(value)) => call.content_type = text(value)?.to_owned(),
                (field::METADATA, entry) => {
                    let (key, value) = entry.entry()?;
                    call.metadata.insert(key.to_owned(), value.to_owned());
                }
                (field::IDEMPOTENT, Value::Number(number)) => call.idempotent = number != 0,
                (field::GROUP, Value::Bytes(value)) => call.group = text(value)?.to_owned(),
                (field::CALLER, Value::Bytes(value)) => call.caller = text(value)?.to_owned(),
                (field::REPORT_START, Value::Number(number)) => call.report_start = number != 0,
                (field::ACCEPT_GZIP, Value::Number(number)) => call.accept_gzip = number != 0,
                _ => return Err(Unusual),
            }
        }
        Ok(call)
    }
}

impl From<wire::Call> for IncomingCall {
    fn from(call: wire::Call) -> Self {
        let wire::Call {
            tag,
            token,
            epoch,
            action,
            request_id,
            remaining,
            payload,
            payload_bytes,
            content_type,
            metadata,
            idempotent,
            group,
            caller,
            report_start,
            accept_gzip,
        } = call;
        Self {
            tag,
            token: (&token[..]).into(),
            epoch,
            action,
            request_id,
            remaining: remaining.map(duration),
            payload,
            payload_bytes,
            content_type,
            metadata,
            idempotent,
            group,
            caller,
            report_start,
            accept_gzip,
            opening: None,
            max_payload: 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use prost::Message;
    use rollcall_proto::device::{AttachResponse, attach_response::Frame};

    use super::*;

    prop_compose! {
        fn call()(
            numbers: (u64, u64, u64),
            flags: (bool, bool, bool),
            texts in prop::array::uniform5(".{0,30}"),
            bytes in prop::array::uniform2(prop::collection::vec(any::<u8>(), 0..60)),
            remaining in prop::option::of((any::<i32>(), any::<i32>())),
            metadata in prop::collection::hash_map(".{0,10}", ".{0,200}", 0..3),
        ) -> wire::Call {
            let [action, request_id, content_type, group, caller] = texts;
            let [token, payload] = bytes.map(Bytes::from);
            let remaining =
                remaining.map(|(seconds, nanos)| prost_types::Duration { seconds: seconds.into(), nanos });
            wire::Call {
                tag: numbers.0,
                token,
                epoch: numbers.1,
                action,
                request_id,
                remaining,
                payload,
                payload_bytes: numbers.2,
                content_type,
                metadata,
                idempotent: flags.0,
                group,
                caller,
                report_start: flags.1,
                accept_gzip: flags.2,
            }
        }
    }

    fn encoded(slot: u32, call: &wire::Call) -> Bytes {
        AttachResponse { slot, frame: Some(Frame::Call(call.clone().into())) }.encode_to_vec().into()
    }

    /// Decodes `message` with the generated decoder, for comparison.
    fn expected(message: &Bytes) -> Option<(u32, Box<IncomingCall>)> {
        match AttachResponse::decode(message.clone()).ok()? {
            AttachResponse { slot, frame: Some(Frame::Call(call)) } => Some((slot, Box::new((*call).into()))),
            _ => None,
        }
    }

    proptest! {
        #[test]
        fn decodes_call_encoded_by_generated_message(slot: u32, call in call()) {
            let read = IncomingCall::read(&encoded(slot, &call));
            prop_assert_eq!(read, Ok((slot, Box::new(call.into()))));
        }

        #[test]
        fn reordered_and_repeated_fields_are_merged(calls in prop::collection::vec(call(), 1..4)) {
            // Concatenated protobuf messages decode as one merged message.
            let fields: Vec<u8> = calls.iter().flat_map(Message::encode_to_vec).collect();
            let mut message = vec![(response::CALL << 3 | 2) as u8];
            prost::encoding::encode_varint(fields.len() as u64, &mut message);
            message.extend(fields);
            let message = message.into();
            let read = IncomingCall::read(&message);
            // Repeated durations are merged field by field, which is left to the generated decoder.
            let durations = calls.iter().filter(|call| call.remaining.is_some()).count();
            prop_assert_eq!(read.is_ok(), durations < 2);
            prop_assert!(read.is_err() || read.ok() == expected(&message));
        }

        #[test]
        fn corrupt_input_is_rejected_or_matches_generated_decoder(
            slot: u32, call in call(), at: prop::sample::Index, byte: u8,
        ) {
            let mut message = encoded(slot, &call).to_vec();
            *at.get_mut(&mut message) = byte;
            let message = message.into();
            if let Ok(read) = IncomingCall::read(&message) {
                prop_assert_eq!(Some(read), expected(&message));
            }
        }
    }

    #[test]
    fn other_frames_fall_back_to_generated_decoder() {
        let ping = wire::Ping { number: 1 };
        let message = AttachResponse { slot: 0, frame: Some(Frame::Ping(ping)) }.encode_to_vec().into();
        assert_eq!(IncomingCall::read(&message), Err(Unusual));
    }
}
