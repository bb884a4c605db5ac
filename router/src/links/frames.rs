//! The encoding of link packets.
//!
//! A packet is one gRPC message, a `LinkRequest` or `LinkResponse`, that carries a batch of frames.
//! Calls, replies and chunks are on the hot path and are encoded by hand; all other frames use the
//! types generated from `link.proto`.

pub(crate) mod call;
pub(crate) mod reply;

use bytes::Bytes;
use prost::{DecodeError, Message};
use rollcall_proto::fields::{Fields, Unusual, Value, put_bytes, put_length, put_message, put_number};

use crate::limits;

/// A packet or frame could not be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Malformed;

impl From<Unusual> for Malformed {
    fn from(_: Unusual) -> Self {
        Self
    }
}

impl From<DecodeError> for Malformed {
    fn from(_: DecodeError) -> Self {
        Self
    }
}

impl From<Malformed> for &'static str {
    fn from(_: Malformed) -> Self {
        "malformed message"
    }
}

/// The field numbers of packets and frames.
pub(crate) mod field {
    use rollcall_proto::field_numbers::peer::{call_frame, link_response, reply_frame};
    pub(crate) use rollcall_proto::field_numbers::peer::{
        call_frame::{CALL, CALL_ID, CHUNK, REPLAY, REPLAY_CHUNK},
        link_chunk::{DATA, LAST},
        link_request::{FRAMES as FRAME, MADE_AT_MS},
        reply_frame::{GROUP_CALLS, REPLY},
    };

    // Both directions of a link share the code for these fields, so their numbers must match.
    const _: () = assert!(FRAME == link_response::FRAMES);
    const _: () = assert!(CALL_ID == reply_frame::CALL_ID && CHUNK == reply_frame::CHUNK);
    const _: () = assert!(call_frame::PROBE == reply_frame::PROBE && call_frame::ACK == reply_frame::ACK);
}

/// The part of a payload that is sent with its call or reply frame.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FirstPart<'a> {
    pub(crate) bytes: &'a [u8],
    /// The length of the complete payload.
    pub(crate) total: u64,
}

impl FirstPart<'_> {
    /// Returns whether the part is small enough to be copied into the frame. A larger one is sent
    /// after the frame, without copying.
    pub(crate) fn is_copied(self) -> bool {
        self.bytes.len() <= limits::LINK_COPIED_BYTES
    }

    /// Returns the number of payload bytes that follow the encoded frame.
    fn following(self) -> usize {
        if self.is_copied() { 0 } else { self.bytes.len() }
    }

    /// Encodes the payload field. It must come last, because uncopied bytes follow the frame.
    fn write(self, field: u32, into: &mut Vec<u8>) {
        if self.is_copied() {
            put_bytes(field, self.bytes, into);
        } else {
            put_length(field, self.bytes.len(), into);
        }
    }
}

/// A frame whose body has not been decoded yet.
#[derive(Debug)]
pub(crate) struct RawFrame<'a> {
    pub(crate) call_id: u64,
    /// The field number of `contents`, or 0 if the frame needs the generated decoder.
    pub(crate) kind: u32,
    pub(crate) contents: &'a [u8],
    /// The value of `ReplyFrame.group_calls` in `link.proto`.
    pub(crate) group_calls: Option<u64>,
}

impl<'a> RawFrame<'a> {
    pub(crate) fn read(frame: &'a [u8]) -> Result<Self, Malformed> {
        let mut read = Self { call_id: 0, kind: 0, contents: &[], group_calls: None };
        let mut is_usual = true;
        for field in Fields::of(frame) {
            match field? {
                (field::CALL_ID, Value::Number(call_id)) => read.call_id = call_id,
                (field::GROUP_CALLS, Value::Number(calls)) => read.group_calls = Some(calls),
                (kind, Value::Bytes(contents)) if read.kind == 0 => {
                    (read.kind, read.contents) = (kind, contents)
                }
                // Fall back to the generated decoder for credit frames, frames with two bodies, and
                // unknown fields.
                _ => is_usual = false,
            }
        }
        if !is_usual {
            read.kind = 0;
        }
        Ok(read)
    }
}

/// Iterates over the frames of a packet.
pub(crate) fn frames(packet: &[u8]) -> impl Iterator<Item = Result<&[u8], Malformed>> {
    Fields::of(packet).filter_map(|field| match field {
        Ok((field::FRAME, frame)) => Some(frame.bytes().map_err(Malformed::from)),
        Ok(_) => None,
        Err(unusual) => Some(Err(unusual.into())),
    })
}

/// Decodes a frame with the generated decoder.
pub(crate) fn decode<M: Message + Default>(frame: &[u8]) -> Result<M, Malformed> {
    Ok(M::decode(frame)?)
}

/// Returns the packet's creation time by the sender's clock, or 0 if it is not set. The field
/// follows the frames, so this scans the whole packet.
pub(crate) fn made_at_ms(packet: &[u8]) -> Result<u64, Malformed> {
    let mut made_at_ms = 0;
    for field in Fields::of(packet) {
        if let (field::MADE_AT_MS, value) = field? {
            made_at_ms = value.number()?;
        }
    }
    Ok(made_at_ms)
}

/// Encodes a chunk frame except for the bytes of `part`, which the caller sends after it. `kind` is
/// the field number of the frame's body.
pub(crate) fn write_chunk(call_id: u64, kind: u32, part: &[u8], last: bool, into: &mut Vec<u8>) {
    put_message(field::FRAME, part.len(), into, |into| {
        put_number(field::CALL_ID, call_id, into);
        put_message(kind, part.len(), into, |into| {
            put_number(field::LAST, last.into(), into);
            put_length(field::DATA, part.len(), into);
        });
    });
}

/// Decodes a chunk. Returns its data, as a slice of `packet`, and whether it is the last one.
pub(crate) fn read_chunk(packet: &Bytes, chunk: &[u8]) -> Result<(Bytes, bool), Malformed> {
    let (mut data, mut last) = (&[][..], false);
    for field in Fields::of(chunk) {
        match field? {
            (field::DATA, value) => data = value.bytes()?,
            (field::LAST, value) => last = value.number()? != 0,
            _ => {}
        }
    }
    Ok((packet.slice_ref(data), last))
}

#[cfg(test)]
mod tests {
    use rollcall_proto::peer::{
        CallFrame, LinkBeat, LinkChunk, LinkRequest, LinkResponse, ReplyFrame, call_frame, reply_frame,
    };

    use super::*;

    #[test]
    fn packet_is_decoded_frame_by_frame() {
        let beat = |number| {
            let kind = Some(call_frame::Kind::Beat(LinkBeat { number, ..LinkBeat::default() }));
            CallFrame { call_id: number, kind }
        };
        let packet = LinkRequest { frames: vec![beat(1), beat(2)], made_at_ms: 7 }.encode_to_vec();
        let read =
            frames(&packet).map(|frame| CallFrame::decode(frame.expect("frame should be well-formed")));
        assert_eq!(read.collect::<Vec<_>>(), [Ok(beat(1)), Ok(beat(2))]);
        assert_eq!((made_at_ms(&packet), made_at_ms(&[])), (Ok(7), Ok(0)));
        assert_eq!(made_at_ms(&packet[1..]), Err(Malformed));
    }

    #[test]
    fn chunk_encoding_matches_generated_message() {
        for last in [false, true] {
            let mut packet = Vec::new();
            write_chunk(300, field::CHUNK, b"part", last, &mut packet);
            packet.extend(b"part");
            let chunk = LinkChunk { data: Bytes::from_static(b"part"), last };
            let kind = Some(reply_frame::Kind::Chunk(chunk));
            let frame = ReplyFrame { call_id: 300, kind, ..Default::default() };
            assert_eq!(LinkResponse::decode(&packet[..]), Ok(LinkResponse { frames: vec![frame] }));
            let packet = Bytes::from(packet);
            let frame = frames(&packet)
                .next()
                .expect("packet should contain a frame")
                .expect("frame should be well-formed");
            let RawFrame { call_id, kind, contents, .. } =
                RawFrame::read(frame).expect("failed to parse the raw frame");
            assert_eq!((call_id, kind), (300, field::CHUNK));
            assert_eq!(read_chunk(&packet, contents), Ok((Bytes::from_static(b"part"), last)));
        }
    }

    #[test]
    fn ambiguous_frame_falls_back_to_generated_decoder() {
        let frame = |kind| CallFrame { call_id: 1, kind: Some(kind) }.encode_to_vec();
        let call = frame(call_frame::Kind::Call(Box::default()));
        let credit = frame(call_frame::Kind::CreditBytes(9));
        let kind = |bytes: &[u8]| RawFrame::read(bytes).expect("failed to parse the raw frame").kind;
        assert_eq!(kind(&call), field::CALL);
        assert_eq!(kind(&credit), 0);
        assert_eq!(kind(&[call.clone(), credit].concat()), 0);
        assert_eq!(kind(&[call.clone(), call.clone()].concat()), 0);
        // Only frames sent to the origin define this field.
        let mut later = call;
        put_bytes(field::GROUP_CALLS, b"of a later version", &mut later);
        assert_eq!(kind(&later), 0);
    }
}
