//! Decodes the request messages of `Invoke` and `InvokeStream`.

use bytes::Bytes;
use prost::Message;
use rollcall_proto::api::{InvokeRequest, InvokeStreamRequest, invoke_stream_request::Kind};
use tonic::Status;

use crate::{field_limit, limits::STREAM_CALLS};

/// If a message is larger than this and a payload fills less than half of it, the payload is copied
/// instead of sliced. The largest batches of calls that Rollcall's own client sends stay below this
/// size.
const SHARED_BYTES: usize = 64 * 1024;

/// Decodes the message of an `Invoke`.
///
/// # Errors
/// Fails if the message is malformed or has too many fields.
pub(super) fn call(message: &Bytes) -> Result<InvokeRequest, Status> {
    let mut call = decode("rollcall.v1.InvokeRequest", message)?;
    detach_payload(&mut call, message);
    Ok(call)
}

/// Decodes a message of an `InvokeStream` into its frames.
///
/// # Errors
/// Fails if the message is malformed, or has too many fields or frames.
pub(super) fn frames(message: &Bytes) -> Result<Vec<InvokeStreamRequest>, Status> {
    let mut frames = match decode("rollcall.v1.InvokeStreamRequest", message)? {
        InvokeStreamRequest { kind: Some(Kind::Packet(packet)), .. } => packet.frames,
        frame => vec![frame],
    };
    let count = frames.len();
    if count > STREAM_CALLS {
        return Err(Status::internal(format!("the packet has {count} frames, the limit is {STREAM_CALLS}")));
    }
    for frame in &mut frames {
        if let Some(Kind::Call(call)) = &mut frame.kind {
            detach_payload(call, message);
        }
    }
    Ok(frames)
}

fn decode<M: Message + Default>(type_name: &str, message: &Bytes) -> Result<M, Status> {
    field_limit::check(type_name, message).map_err(|error| Status::internal(error.to_string()))?;
    M::decode(message.clone()).map_err(|error| Status::internal(error.to_string()))
}

/// Copies a payload that would keep a much larger `message` in memory for the duration of its call.
fn detach_payload(call: &mut InvokeRequest, message: &Bytes) {
    if message.len() > SHARED_BYTES && call.payload.len() < message.len() / 2 {
        call.payload = Bytes::copy_from_slice(&call.payload);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use rollcall_proto::api::{CancelCall, FramePacket};

    use super::*;

    fn packet(kind: Kind, count: usize) -> Bytes {
        let frames = vec![InvokeStreamRequest { tag: 1, kind: Some(kind) }; count];
        InvokeStreamRequest { tag: 0, kind: Some(Kind::Packet(FramePacket { frames })) }
            .encode_to_vec()
            .into()
    }

    fn cancels(count: usize) -> Bytes {
        packet(Kind::Cancel(CancelCall {}), count)
    }

    #[test]
    fn oversized_packet_is_refused() {
        assert_eq!(frames(&cancels(STREAM_CALLS)).unwrap().len(), STREAM_CALLS);
        assert!(frames(&cancels(STREAM_CALLS + 1)).is_err());
    }

    #[test]
    fn small_payloads_do_not_keep_large_message_in_memory() {
        for (bytes, count, is_shared) in [(SHARED_BYTES, 1, true), (1_000, 10, true), (1_000, 100, false)] {
            let request = InvokeRequest { payload: vec![7; bytes].into(), ..InvokeRequest::default() };
            let message = packet(Kind::Call(request.into()), count);
            let _frames = frames(&message).unwrap();
            assert_eq!(!message.is_unique(), is_shared, "{count} payloads of {bytes} bytes");
        }
    }

    #[test]
    fn packet_takes_linear_work() {
        crate::scaling::assert_linear("stream packet", STREAM_CALLS / 10, cancels, |message| {
            frames(message).unwrap();
        });
    }

    #[test]
    fn metadata_and_labels_take_linear_work() {
        let request = |count: usize| {
            let metadata: HashMap<_, _> = (0..count).map(|n| (n.to_string(), String::new())).collect();
            Bytes::from(
                InvokeRequest { labels: metadata.clone(), metadata, ..Default::default() }.encode_to_vec(),
            )
        };
        crate::scaling::assert_linear("call", 300, request, |message| drop(call(message).unwrap()));
    }

    #[test]
    fn message_with_too_many_fields_is_refused_before_decoding() {
        let message = cancels(field_limit::MAX_NESTED);
        let refuse = || assert!(frames(&message).is_err());
        // The first check builds the descriptors.
        refuse();
        assert!(allocation_counter::measure(refuse).bytes_max < 64 * 1024);
    }
}
