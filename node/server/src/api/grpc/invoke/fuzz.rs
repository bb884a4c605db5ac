//! The entry point for the fuzz target in `cluster-tests/fuzz`; not a stable API.

use bytes::Bytes;
use prost::Message;
use rollcall_proto::{
    api::{InvokeStreamRequest, invoke_stream_request::Kind},
    grpc_messages::MessageReader,
};

use super::{
    call_message,
    caller_frames::{self, CallerFrame, FrameKind},
    service::call_request,
};

/// Small enough for mutated input to reach the limit.
const MESSAGE_BYTES: usize = 4096;

/// Decodes the request body of an `InvokeStream`. Returns true if it has a valid call.
///
/// # Panics
/// Panics if the messages depend on how the body is split into reads, or if the hand-written and
/// generated decoders find different calls in a valid message.
pub fn stream(body: &[u8]) -> bool {
    let whole = messages(body, body.len().max(1));
    assert_eq!(whole, messages(body, 3), "the messages depend on the size of reads");
    whole.iter().map(count_valid_calls).sum::<usize>() > 0
}

/// Returns the messages before the first framing error.
fn messages(body: &[u8], read_bytes: usize) -> Vec<Bytes> {
    let mut reader = MessageReader::new(MESSAGE_BYTES);
    let mut messages = Vec::new();
    for piece in body.chunks(read_bytes) {
        reader.push(Bytes::copy_from_slice(piece));
        while let Some(message) = reader.next_message().transpose() {
            let Ok(message) = message else { return messages };
            messages.push(message);
        }
    }
    messages
}

fn count_valid_calls(message: &Bytes) -> usize {
    let mut calls = Vec::new();
    let count = caller_frames::each(message, |CallerFrame { tag, kind }, buffer| {
        if let Some(FrameKind::Call(call)) = kind {
            calls.push((tag, call_message::read(call, buffer)?));
        }
        Ok(())
    });
    let Ok(generated) = InvokeStreamRequest::decode(message.clone()) else { return 0 };
    let frames = match generated.kind {
        Some(Kind::Packet(packet)) => packet.frames,
        _ => vec![generated],
    };
    assert_eq!(count.ok(), Some(frames.len()), "the decoders find different numbers of frames");
    let expected = frames.into_iter().filter_map(|frame| match frame.kind? {
        Kind::Call(call) => Some((frame.tag, call_request(*call))),
        _ => None,
    });
    assert_eq!(calls, expected.collect::<Vec<_>>(), "the decoders find different calls");
    calls.iter().filter(|(_, call)| call.is_ok()).count()
}
