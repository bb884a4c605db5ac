//! Frames received from an agent.

use std::collections::HashMap;

use bytes::Bytes;
use prost::{DecodeError, Message};
use rollcall_proto::device::{self, AttachRequest, attach_request::Frame};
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
    /// The error message if the handler failed.
    pub(crate) error: Option<String>,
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
        AttachRequest::decode(frame).map(Self::from)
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
            payload: kept(result.payload),
            payload_bytes: result.payload_bytes,
            headers: Headers::new(result.content_type, result.metadata),
            error: result.error.map(|error| error.message),
        }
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

/// Copies a short payload, because a slice would keep the whole receive buffer alive for as long as
/// the caller holds it.
fn kept(payload: Bytes) -> Bytes {
    if payload.len() <= limits::COPIED_PAYLOAD_BYTES { Bytes::copy_from_slice(&payload) } else { payload }
}

fn previous_call(tag: u64, token: &[u8], epoch: u64) -> Option<Box<PreviousCall>> {
    let token = if tag == 0 { CallToken::from_bytes(token)? } else { return None };
    Some(Box::new(PreviousCall { token, epoch: Epoch(epoch) }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_long_payload_shares_buffer() {
        for length in [limits::COPIED_PAYLOAD_BYTES, limits::COPIED_PAYLOAD_BYTES + 1] {
            let payload = Bytes::from(vec![7; length]);
            let result = device::Result { tag: 1 << 40, payload, ..device::Result::default() };
            let request = AttachRequest { slot: 7, frame: Some(Frame::Result(result.into())) };
            let frame = Bytes::from(request.encode_to_vec());
            let Ok(IncomingFrame::Result(read)) = IncomingFrame::decode(frame.clone()) else {
                panic!("expected a result frame")
            };
            assert_eq!(
                (read.slot, read.tag, read.previous, read.payload.len()),
                (7, Tag(1 << 40), None, length)
            );
            assert_eq!(frame.is_unique(), length <= limits::COPIED_PAYLOAD_BYTES);
        }
    }
}
