//! Frames received from an agent.
//!
//! There is one result frame per call, so results have a hand-written decoder that extracts only
//! what the router needs. All other frames use the generated protobuf code.
//!
//! Compared with the generated types, decoding results here and encoding calls in `outgoing_frame`
//! together save 5% of a call's instructions with 256 calls in flight on an `InvokeStream`.

use std::collections::HashMap;

use bytes::Bytes;
use prost::{DecodeError, Message};
use rollcall_proto::{
    device::{self, AttachRequest, attach_request::Frame},
    field_numbers::device::{attach_request as request_field, result as result_field},
    fields::{Fields, Unusual, Value, text},
};
use rollcall_registry::model::ids::Epoch;

use crate::{
    limits,
    model::{call_token::CallToken, headers::Headers},
    sessions::device::calls::Tag,
};

/// A decoded frame from an agent.
#[derive(Debug, Clone, PartialEq)]
pub enum IncomingFrame {
    /// The result of a call.
    Result(DeviceResult),
    /// An event for a slot, from a transport whose events have metadata.
    Event(u32, Box<IncomingEvent>),
    /// Any other frame.
    Other(Box<AttachRequest>),
}

/// An event with its metadata, which the device protocol cannot carry. The transport limits the size of
/// the metadata.
#[derive(Debug, Clone, PartialEq)]
pub struct IncomingEvent {
    pub event: device::Event,
    pub metadata: HashMap<String, String>,
}

impl IncomingEvent {
    /// Returns the size that counts towards the device's rate limit.
    pub fn bytes(&self) -> usize {
        let metadata: usize = self.metadata.iter().map(|(key, value)| key.len() + value.len()).sum();
        self.event.payload.len() + metadata
    }
}

impl From<device::Event> for IncomingEvent {
    fn from(event: device::Event) -> Self {
        Self { event, metadata: HashMap::new() }
    }
}

/// The result of a call. If the payload is chunked, this holds only its first part.
#[derive(Debug, Clone, PartialEq)]
pub struct DeviceResult {
    pub(crate) slot: u32,
    /// The call's tag, or 0 if the call was sent on an earlier connection.
    pub(crate) tag: Tag,
    /// Identifies the call if `tag` is 0. `None` if the token is malformed.
    pub(crate) previous: Option<Box<PreviousCall>>,
    /// The payload, or its first part.
    pub(crate) payload: Bytes,
    /// Total length of the payload.
    pub(crate) payload_bytes: u64,
    pub(crate) headers: Headers,
    pub(crate) error: Option<Box<device::HandlerError>>,
}

// Frames are processed in batches, so keep them small.
const _: () = assert!(size_of::<IncomingFrame>() <= 96);

/// Identifies a call that was sent on an earlier connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PreviousCall {
    pub(crate) token: CallToken,
    /// Epoch of the session that received the call.
    pub(crate) epoch: Epoch,
}

impl IncomingFrame {
    /// Decodes an [`AttachRequest`]. A long result payload is not copied.
    ///
    /// # Errors
    /// Fails if `frame` is not a valid `AttachRequest`.
    pub fn decode(frame: Bytes) -> Result<Self, DecodeError> {
        match DeviceResult::read(&frame) {
            Ok(result) => Ok(Self::Result(result)),
            Err(Unusual) => AttachRequest::decode(frame).map(Self::from),
        }
    }

    /// Returns the slot that the frame refers to.
    pub(crate) fn slot(&self) -> u32 {
        match self {
            Self::Result(result) => result.slot,
            Self::Event(slot, _) => *slot,
            Self::Other(request) => request.slot,
        }
    }

    pub(crate) fn is_hello(&self) -> bool {
        matches!(self, Self::Other(request) if matches!(request.frame, Some(Frame::Hello(_))))
    }
}

impl From<AttachRequest> for IncomingFrame {
    fn from(request: AttachRequest) -> Self {
        match request.frame {
            Some(Frame::Result(result)) => Self::Result(DeviceResult::new(request.slot, *result)),
            frame => Self::Other(Box::new(AttachRequest { frame, ..request })),
        }
    }
}

impl DeviceResult {
    pub(crate) fn new(slot: u32, result: device::Result) -> Self {
        Self {
            slot,
            tag: Tag(result.tag),
            previous: previous_call(result.tag, &result.token, result.epoch),
            payload: kept(&result.payload, &result.payload),
            payload_bytes: result.payload_bytes,
            headers: Headers::new(result.content_type, result.metadata),
            error: result.error.map(Box::new),
        }
    }

    /// The fast path: decodes a frame that contains only a successful result with known fields.
    fn read(request: &Bytes) -> Result<Self, Unusual> {
        let (mut slot, mut result) = (0, None);
        for field in Fields::of(request) {
            match field? {
                (request_field::SLOT, Value::Number(number)) => {
                    slot = u32::try_from(number).map_err(|_| Unusual)?
                }
                (request_field::RESULT, Value::Bytes(bytes)) if result.is_none() => result = Some(bytes),
                _ => return Err(Unusual),
            }
        }
        let (mut tag, mut token, mut epoch, mut payload, mut payload_bytes) = (0, &[][..], 0, &[][..], 0);
        let (mut content_type, mut metadata) = ("", HashMap::new());
        for field in Fields::of(result.ok_or(Unusual)?) {
            match field? {
                (result_field::TAG, Value::Number(number)) => tag = number,
                (result_field::TOKEN, Value::Bytes(bytes)) => token = bytes,
                (result_field::EPOCH, Value::Number(number)) => epoch = number,
                (result_field::PAYLOAD, Value::Bytes(bytes)) => payload = bytes,
                (result_field::PAYLOAD_BYTES, Value::Number(number)) => payload_bytes = number,
                (result_field::CONTENT_TYPE, Value::Bytes(bytes)) => content_type = text(bytes)?,
                (result_field::METADATA, entry) => {
                    let (key, value) = entry.entry()?;
                    metadata.insert(key.to_owned(), value.to_owned());
                }
                _ => return Err(Unusual),
            }
        }
        Ok(Self {
            slot,
            tag: Tag(tag),
            previous: previous_call(tag, token, epoch),
            payload: kept(request, payload),
            payload_bytes,
            headers: Headers::new(content_type.to_owned(), metadata),
            error: None,
        })
    }

    /// Returns the number of payload bytes that will follow in chunks. Returns 0 for an error,
    /// because its `payload_bytes` may be the size of a reply that was too large to send.
    pub(crate) fn missing(&self) -> u64 {
        if self.error.is_some() {
            return 0;
        }
        self.payload_bytes.saturating_sub(self.payload.len() as u64)
    }
}

/// Returns an owned `part` of the buffer `received`. Short parts are copied, because a slice would
/// keep the whole receive buffer alive for as long as the caller holds it.
fn kept(received: &Bytes, part: &[u8]) -> Bytes {
    if part.len() <= limits::COPIED_PAYLOAD_BYTES {
        Bytes::copy_from_slice(part)
    } else {
        received.slice_ref(part)
    }
}

fn previous_call(tag: u64, token: &[u8], epoch: u64) -> Option<Box<PreviousCall>> {
    let token = if tag == 0 { CallToken::from_bytes(token)? } else { return None };
    Some(Box::new(PreviousCall { token, epoch: Epoch(epoch) }))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rollcall_proto::fields::put_bytes;

    use super::*;

    /// Encodes one field of a result, either a known field or one from a future version.
    fn field((kind, number, text): (u8, u64, String)) -> Vec<u8> {
        let mut result = device::Result::default();
        match kind {
            0 => result.tag = number % 3,
            1 => result.token = vec![number as u8; 24 - number as usize % 2].into(),
            2 => result.epoch = number,
            3 => result.payload = text.into(),
            4 => result.payload_bytes = number,
            5 => result.content_type = text,
            6 => result.metadata = [(text.clone(), text)].into(),
            7 => result.error = Some(device::HandlerError { message: text, ..Default::default() }),
            _ => return vec![0x78, 1],
        }
        result.encode_to_vec()
    }

    fn result() -> impl Strategy<Value = Vec<u8>> {
        let field = (0..9_u8, any::<u64>(), ".{0,40}").prop_map(field);
        prop::collection::vec(field, 0..12).prop_map(|fields| fields.concat())
    }

    fn reads_as_the_generated_type(bytes: Vec<u8>) -> Result<(), TestCaseError> {
        let frame = Bytes::from(bytes);
        let expected = AttachRequest::decode(frame.clone()).map(IncomingFrame::from);
        prop_assert_eq!(IncomingFrame::decode(frame), expected);
        Ok(())
    }

    proptest! {
        #[test]
        fn result_decoding_matches_generated_type_for_any_field_order(
            slot: u32, results in prop::collection::vec(result(), 1..3), other: bool, cut in 0..400_usize,
        ) {
            let mut bytes = Vec::new();
            results.iter().for_each(|result| put_bytes(6, result, &mut bytes));
            bytes.extend(AttachRequest { slot, frame: None }.encode_to_vec());
            if other {
                bytes.extend(AttachRequest { slot, frame: Some(Frame::Pong(device::Pong { number: 1 })) }.encode_to_vec());
            }
            reads_as_the_generated_type(bytes.clone())?;
            bytes.truncate(cut);
            reads_as_the_generated_type(bytes)?;
        }

        #[test]
        fn arbitrary_bytes_decode_like_generated_type(bytes: Vec<u8>) {
            reads_as_the_generated_type(bytes)?;
        }
    }

    #[test]
    fn typical_result_uses_fast_path_and_only_long_payload_shares_buffer() {
        for length in [limits::COPIED_PAYLOAD_BYTES, limits::COPIED_PAYLOAD_BYTES + 1] {
            let payload = Bytes::from(vec![7; length]);
            let result = device::Result { tag: 1 << 40, payload, ..device::Result::default() };
            let request = AttachRequest { slot: 7, frame: Some(Frame::Result(result.into())) };
            let frame = Bytes::from(request.encode_to_vec());
            let read = DeviceResult::read(&frame).expect("typical result should decode on the fast path");
            assert_eq!(
                (read.slot, read.tag, read.previous, read.payload.len()),
                (7, Tag(1 << 40), None, length)
            );
            assert_eq!(frame.is_unique(), length <= limits::COPIED_PAYLOAD_BYTES);
        }
    }
}
