//! Decodes the frames in the request messages of an `InvokeStream`. Each frame is handled before
//! the next one is decoded.

use bytes::Bytes;
use prost::Message;
use rollcall_proto::{
    api::InvokeStreamRequest,
    field_numbers::api::{frame_packet, invoke_stream_request as field},
    fields::{Fields, Unusual, Value},
};
use tonic::Status;

use crate::{field_limit, limits::STREAM_CALLS};

/// A frame from the caller: a call's tag and the requested operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct CallerFrame<'a> {
    pub(super) tag: u64,
    /// `None` if the frame sets no known kind.
    pub(super) kind: Option<FrameKind<'a>>,
}

/// The operation that a frame requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FrameKind<'a> {
    /// Start a call from this encoded `InvokeRequest`.
    Call(&'a [u8]),
    /// Cancel the call.
    Cancel,
    /// An encoded `FramePacket` and the number of frames in it.
    Packet(&'a [u8], usize),
}

/// Calls `handle` with each frame of `message` and the buffer that contains the frame. Returns the
/// number of frames.
///
/// # Errors
/// Fails if the message is malformed, a packet has too many frames, or `handle` fails. Earlier
/// frames have already been handled by then.
pub(super) fn each(
    message: &Bytes,
    mut handle: impl FnMut(CallerFrame<'_>, &Bytes) -> Result<(), Status>,
) -> Result<usize, Status> {
    field_limit::check("rollcall.v1.InvokeStreamRequest", message)
        .map_err(|error| Status::internal(error.to_string()))?;
    read(message, message, |frame, buffer| {
        let Some(FrameKind::Packet(packet, count)) = frame.kind else {
            handle(frame, buffer)?;
            return Ok(1);
        };
        if count > STREAM_CALLS {
            return Err(Status::internal(format!(
                "the packet has {count} frames, the limit is {STREAM_CALLS}"
            )));
        }
        // Counting the frames has already validated their framing, so `flatten` drops nothing.
        for frame in frames(packet).flatten() {
            read(frame, buffer, &mut handle)?;
        }
        Ok(count)
    })
}

/// Decodes `frame`, a slice of `buffer`, and passes it to `then`. A frame with an unusual encoding
/// is first normalised by a round trip through the generated type.
fn read<T>(
    frame: &[u8],
    buffer: &Bytes,
    then: impl FnOnce(CallerFrame<'_>, &Bytes) -> Result<T, Status>,
) -> Result<T, Status> {
    if let Ok(frame) = read_usual(frame) {
        return then(frame, buffer);
    }
    let message = InvokeStreamRequest::decode(buffer.slice_ref(frame));
    let message = message.map_err(|error| Status::internal(error.to_string()))?;
    let buffer = Bytes::from(message.encode_to_vec());
    let frame = read_usual(&buffer).map_err(|Unusual| Status::internal("failed to decode a frame"))?;
    then(frame, &buffer)
}

fn read_usual(frame: &[u8]) -> Result<CallerFrame<'_>, Unusual> {
    let (mut tag, mut kind) = (0, None);
    for field in Fields::of(frame) {
        let asked = match field? {
            (field::TAG, Value::Number(number)) => {
                tag = number;
                continue;
            }
            (field::CALL, Value::Bytes(call)) => FrameKind::Call(call),
            (field::CANCEL, Value::Bytes(b"")) => FrameKind::Cancel,
            (field::PACKET, Value::Bytes(packet)) => {
                let count = frames(packet).try_fold(0, |count, frame| frame.map(|_| count + 1))?;
                FrameKind::Packet(packet, count)
            }
            (field, _) if field::UNKNOWN_FIELDS.contains(&field) => continue,
            _ => return Err(Unusual),
        };
        // Leave the merging of repeated `oneof` fields to the generated type.
        if kind.replace(asked).is_some() {
            return Err(Unusual);
        }
    }
    Ok(CallerFrame { tag, kind })
}

/// Iterates over the encoded frames of a packet.
fn frames(packet: &[u8]) -> impl Iterator<Item = Result<&[u8], Unusual>> {
    Fields::of(packet).map(|field| match field? {
        (frame_packet::FRAMES, Value::Bytes(frame)) => Ok(frame),
        _ => Err(Unusual),
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use rollcall_proto::{
        api::{CancelCall, FramePacket, InvokeRequest, invoke_stream_request::Kind},
        fields::put_number,
    };

    use super::*;

    fn frame() -> impl Strategy<Value = InvokeStreamRequest> {
        let call =
            ".{0,9}".prop_map(|group| Kind::Call(InvokeRequest { group, ..Default::default() }.into()));
        let nested = Just(Kind::Packet(FramePacket { frames: vec![InvokeStreamRequest::default()] }));
        let kind = prop_oneof![6 => call, 2 => Just(Kind::Cancel(CancelCall {})), 1 => nested];
        (any::<u64>(), prop::option::of(kind)).prop_map(|(tag, kind)| InvokeStreamRequest { tag, kind })
    }

    fn message() -> impl Strategy<Value = InvokeStreamRequest> {
        let packet =
            prop::collection::vec(frame(), 0..5).prop_map(|frames| Kind::Packet(FramePacket { frames }));
        prop_oneof![frame(), packet.prop_map(|packet| InvokeStreamRequest { tag: 0, kind: Some(packet) })]
    }

    /// Decodes all frames and converts them to their generated types.
    fn read_all(bytes: Vec<u8>) -> Option<Vec<InvokeStreamRequest>> {
        let mut read = Vec::new();
        let count = each(&bytes.into(), |CallerFrame { tag, kind }, _| {
            let malformed = |error: prost::DecodeError| Status::internal(error.to_string());
            let kind = match kind {
                Some(FrameKind::Call(call)) => {
                    Some(Kind::Call(InvokeRequest::decode(call).map_err(malformed)?.into()))
                }
                Some(FrameKind::Cancel) => Some(Kind::Cancel(CancelCall {})),
                Some(FrameKind::Packet(packet, _)) => {
                    Some(Kind::Packet(FramePacket::decode(packet).map_err(malformed)?))
                }
                None => None,
            };
            read.push(InvokeStreamRequest { tag, kind });
            Ok(())
        });
        assert!(count.as_ref().is_err() || count.as_ref().ok() == Some(&read.len()));
        count.ok().map(|_| read)
    }

    fn expected(bytes: &[u8]) -> Option<Vec<InvokeStreamRequest>> {
        InvokeStreamRequest::decode(bytes).ok().map(|message| match message.kind {
            Some(Kind::Packet(packet)) => packet.frames,
            _ => vec![message],
        })
    }

    proptest! {
        #[test]
        fn decoding_matches_generated_decoder(
            messages in prop::collection::vec(message(), 1..3), further in 5..99_u32,
        ) {
            let mut bytes = Vec::new();
            for message in messages {
                // Concatenated messages decode as one message with repeated fields.
                message.encode(&mut bytes).expect("encoding into a Vec cannot fail");
                put_number(further, 300, &mut bytes);
            }
            prop_assert_eq!(read_all(bytes.clone()), expected(&bytes));
        }

        #[test]
        fn corrupt_input_is_handled_like_generated_decoder(message in message(), at: prop::sample::Index, byte: u8) {
            let mut bytes = message.encode_to_vec();
            if !bytes.is_empty() {
                let at = at.index(bytes.len());
                bytes[at] = byte;
            }
            prop_assert_eq!(read_all(bytes.clone()), expected(&bytes));
        }
    }

    #[test]
    fn oversized_packet_is_refused_before_handling_any_frame() {
        let frames = vec![InvokeStreamRequest::default(); STREAM_CALLS + 1];
        let message = InvokeStreamRequest { tag: 0, kind: Some(Kind::Packet(FramePacket { frames })) };
        let refused = each(&message.encode_to_vec().into(), |_, _| panic!("no frame should be handled"));
        assert!(refused.is_err());
    }

    #[test]
    fn packet_takes_linear_work() {
        let packet = |count| {
            let frames = vec![InvokeStreamRequest { tag: 1, kind: Some(Kind::Cancel(CancelCall {})) }; count];
            let message = InvokeStreamRequest { tag: 0, kind: Some(Kind::Packet(FramePacket { frames })) };
            Bytes::from(message.encode_to_vec())
        };
        crate::scaling::assert_linear("stream packet", STREAM_CALLS / 10, packet, |message| {
            each(message, |_, _| Ok(())).unwrap();
        });
    }

    #[test]
    fn message_with_too_many_fields_is_refused_before_decoding() {
        // The second packet forces the fallback to the generated decoder.
        let mut message = Vec::new();
        rollcall_proto::fields::put_bytes(
            field::PACKET,
            &[0x0a, 0].repeat(field_limit::MAX_FIELDS),
            &mut message,
        );
        let message = Bytes::from([&message[..], &[0x22, 0]].concat());
        let refuse = || assert!(each(&message, |_, _| Ok(())).is_err());
        // The first check builds the descriptors.
        refuse();
        assert!(allocation_counter::measure(refuse).bytes_max < 64 * 1024);
    }
}
