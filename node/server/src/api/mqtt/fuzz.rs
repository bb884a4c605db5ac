//! The entry point for the fuzz target in `cluster-tests/fuzz`; not a stable API.

use std::time::Duration;

use bytes::Bytes;
use rollcall_proto::device::{
    AttachResponse, Attached, Call, Cancel, attach_request, attach_response::Frame,
};
use tokio::time::Instant;

use super::{
    decode::Decoder,
    end::End,
    registration::Registration,
    session::{Effects, Options, Session},
};

/// Small enough for mutated input to reach the limit.
const MAX_PAYLOAD_BYTES: usize = 4096;

/// Runs the input as the bytes of a client. Once it has subscribed, the client has two calls in
/// flight, with the IDs `000000000002` and `000000000003`. Returns true if the input is a valid
/// conversation.
///
/// # Panics
/// Panics if a call ends twice, or if the result depends on how the bytes are split into reads.
pub fn client(bytes: &[u8]) -> bool {
    let whole = run(bytes, bytes.len().max(1));
    assert_eq!(whole, run(bytes, 3), "the result depends on the size of reads");
    whole.is_some_and(|(_, end)| !matches!(end, Some(End::Disconnected(cause, _)) if cause.is_violation()))
}

/// Returns the bytes sent to the client and the end of the connection, or `None` if the client is
/// refused.
fn run(bytes: &[u8], read_bytes: usize) -> Option<(Vec<u8>, Option<End>)> {
    let mut reads = bytes.chunks(read_bytes);
    let mut decoder = Decoder::default();
    let connect = loop {
        decoder.extend(reads.next()?);
        if let Some(connect) = decoder.connect().ok()? {
            break connect;
        }
    };
    let registration = Registration::of(&connect).ok()?;
    let options =
        Options { keep_alive: connect.keep_alive, max_payload_bytes: MAX_PAYLOAD_BYTES, instance: 1 };
    let now = Instant::now();
    let mut session = Session::new(connect, registration, decoder, options, now);
    let mut effects = Effects::default();
    let call = |tag| {
        let token = Bytes::from_static(b"token");
        Frame::Call(Box::new(Call { tag, token, action: "echo".to_owned(), ..Call::default() }))
    };
    // The calls come first, so that they are waiting for the packets that follow CONNECT.
    for frame in [call(2), call(3), Frame::Attached(Attached::default())] {
        session.frame(AttachResponse { slot: 1, frame: Some(frame) }, now, &mut effects);
    }
    reads.for_each(|bytes| session.receive(bytes, now, &mut effects));
    let result = (effects.output.clone(), effects.end.clone());
    let cancel = Frame::Cancel(Cancel { tag: 3, ..Cancel::default() });
    session.frame(AttachResponse { slot: 1, frame: Some(cancel) }, now, &mut effects);
    session.tick(now + Duration::from_secs(60), &mut effects);
    let ended_tags = effects.frames.iter().filter_map(|request| match request.frame.as_ref()? {
        attach_request::Frame::Result(result) => Some(result.tag),
        attach_request::Frame::Refused(refused) => Some(refused.tag),
        attach_request::Frame::Cancelled(cancelled) => Some(cancelled.tag),
        _ => None,
    });
    let mut ended_tags: Vec<_> = ended_tags.collect();
    ended_tags.sort_unstable();
    assert!(matches!(ended_tags[..], [] | [2] | [3] | [2, 3]), "calls ended twice: {ended_tags:?}");
    Some(result)
}
