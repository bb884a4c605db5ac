//! Tests that decode the outbox's output as a node would.

use proptest::prelude::*;
use rollcall_proto::{
    device::{Pong, attach_request::Frame as Sent},
    grpc_messages::MessageReader,
};

use super::*;
use crate::core::{ResultEncoder, Token};

/// Returns all frames that are available now, and whether the stream has ended. The pacer's probes
/// are acknowledged instead.
fn take_all(outbox: &Arc<Outbox>) -> (Vec<AttachRequest>, bool) {
    let (mut body, mut reader) = (OutboxBody(Arc::clone(outbox)), MessageReader::new(usize::MAX));
    let mut frames = Vec::new();
    loop {
        match Pin::new(&mut body).poll_frame(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(Some(Ok(piece))) => {
                reader.push(piece.into_data().expect("body should yield only data frames"))
            }
            Poll::Ready(Some(Err(never))) => match never {},
            Poll::Ready(None) => return (frames, true),
            Poll::Pending => return (frames, false),
        }
        while let Some(message) = reader.next_message().expect("gRPC framing should be valid") {
            match AttachRequest::decode(message).expect("failed to decode the frame") {
                AttachRequest { frame: Some(Sent::AckRequest(_)), .. } => {
                    assert!(outbox.observe(&attach_response::Frame::Ack(wire::Ack::default())));
                }
                frame => frames.push(frame),
            }
        }
    }
}

fn outbox() -> (Arc<Outbox>, mpsc::UnboundedReceiver<CallId>) {
    let (written, reports) = mpsc::unbounded_channel();
    let outbox = Outbox::new(written);
    outbox.set_window(u32::MAX);
    (Arc::new(outbox), reports)
}

fn result(tag: u64, bytes: usize) -> CallResult {
    let body = ResultEncoder::default().reply(vec![7; bytes].into());
    CallResult { tag, token: Token::default(), epoch: 1, body }
}

fn pong(number: u64) -> AttachRequest {
    AttachRequest { slot: 0, frame: Some(Sent::Pong(Pong { number })) }
}

/// Abbreviates a frame to its kind and tag, such as `r2` or `c2`.
fn name(frame: &AttachRequest) -> String {
    match &frame.frame {
        Some(Sent::Result(result)) => format!("r{}", result.tag),
        Some(Sent::Chunk(chunk)) => format!("c{}", chunk.tag),
        Some(Sent::Pong(pong)) => format!("p{}", pong.number),
        other => panic!("{other:?}"),
    }
}

/// Names the available frames. Consecutive chunks are named once, because the pacer chooses their size.
fn names(outbox: &Arc<Outbox>) -> String {
    let mut names: Vec<_> = take_all(outbox).0.iter().map(name).collect();
    names.dedup_by(|name, previous| name == previous && name.starts_with('c'));
    names.join(" ")
}

#[test]
fn small_results_count_as_written_and_large_ones_after_last_chunk() {
    let (outbox, mut reports) = outbox();
    outbox.set_chunk_bytes(10_000);
    let push = |tag: u64, bytes| {
        outbox.push_result(1, Some(CallId(tag)), result(tag, bytes)).expect("outbox should have capacity")
    };
    assert_eq!(push(1, 100), Some(CallId(1)));
    outbox.push(pong(2)).expect("outbox should have capacity");
    assert_eq!(push(3, 25_000), None);
    // This result is queued, and sent after the large one or between its chunks.
    assert_eq!(push(4, 100), None);
    assert!(reports.try_recv().is_err());
    assert_eq!(names(&outbox), "r1 p2 r4 r3 c3");
    assert_eq!([reports.try_recv(), reports.try_recv()], [Ok(CallId(4)), Ok(CallId(3))]);
    assert_eq!(push(5, 100), Some(CallId(5)), "small result should count as written once the queue is empty");
}

#[test]
fn results_beyond_ready_limit_do_not_count_as_written() {
    let (outbox, mut reports) = outbox();
    let push = |tag: u64| {
        outbox.push_result(1, Some(CallId(tag)), result(tag, 1_000)).expect("outbox should have capacity")
    };
    let mut last = 0;
    // Check the send buffer's limit while the transport is busy, then while it is waiting for data.
    for bytes in [limits::WRITTEN_TOGETHER_BYTES, limits::READY_BYTES] {
        let ready = (last + 1..).take_while(|tag| push(*tag).is_some()).count() as u64;
        assert!(
            ((ready - 1) * 1_000..ready * 1_100).contains(&(bytes as u64)),
            "unexpected number of ready results: {ready}"
        );
        assert!(reports.try_recv().is_err());
        assert_eq!(take_all(&outbox).0.len() as u64, ready + 1);
        last += ready + 1;
        assert_eq!(reports.try_recv(), Ok(CallId(last)));
    }
}

#[test]
fn slowly_arriving_bytes_are_reported_unless_the_agent_responds() {
    for (responds, expected) in [(false, "p0"), (true, "r2")] {
        let (outbox, _reports) = outbox();
        outbox.push_result(1, None, result(1, 100_000)).expect("outbox should have capacity");
        let now = Instant::now();
        outbox.report_receiving(now);
        assert!(names(&outbox).starts_with("r1 c1"));
        if responds {
            outbox.push_result(1, None, result(2, 10)).expect("outbox should have capacity");
        }
        outbox.report_receiving(now + limits::RECEIVING_INTERVAL);
        assert_eq!(names(&outbox), expected);
    }
}

#[test]
fn small_frame_waits_for_one_small_chunk_on_a_link_of_unknown_speed() {
    let (outbox, _reports) = outbox();
    outbox.push_result(1, None, result(1, 500_000)).expect("outbox should have capacity");
    let mut state = outbox.lock();
    let batches = [(); 3].map(|()| {
        outbox.fill(&mut state);
        std::mem::take(&mut state.ready).len() / 1024
    });
    assert_eq!(batches, [9, 8, 8]);
}

#[test]
fn stream_ends_after_queued_frames() {
    let (outbox, _reports) = outbox();
    outbox.push(pong(1)).expect("outbox should have capacity");
    assert!(!take_all(&outbox).1);
    outbox.push(pong(2)).expect("outbox should have capacity");
    outbox.end();
    let (frames, is_over) = take_all(&outbox);
    assert_eq!((frames.len(), is_over), (1, true));
}

proptest! {
    #[test]
    fn payload_frames_decode_as_generated_messages(
        slot: u32, tag: u64, last: bool, payload in prop::collection::vec(any::<u8>(), 0..60), repeated in 1..200_usize,
    ) {
        let payload = Bytes::from(payload.repeat(repeated));
        let result = wire::Result { tag, payload: payload.clone(), epoch: 7, ..Default::default() };
        let chunk = wire::Chunk { tag, data: payload, last };
        for frame in [Sent::Result(result.into()), Sent::Chunk(chunk)] {
            let (outbox, _reports) = outbox();
            let frame = AttachRequest { slot, frame: Some(frame) };
            outbox.push(frame.clone()).expect("outbox should have capacity");
            prop_assert_eq!(take_all(&outbox).0, [frame]);
        }
    }
}
