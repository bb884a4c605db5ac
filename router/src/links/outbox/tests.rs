use std::collections::VecDeque;

use proptest::prelude::*;
use rollcall_proto::peer::{LinkBeat, LinkResponse, ReplyFrame, reply_frame::Kind};
use rollcall_registry::model::ids::Epoch;

use super::*;
use crate::{
    links::{frames::reply, packets::message_of},
    model::delivery::{DeviceReply, DeviceTimings},
};

/// A `LinkEnd` that accepts every frame.
struct Everything;

impl LinkEnd for Everything {
    fn frame(&mut self, _frame: &WaitingFrame, _bytes: &mut [u8]) -> bool {
        true
    }

    fn chunk(&mut self, _call_id: u64, _last: bool) -> u32 {
        field::CHUNK
    }
}

fn push_reply(outbox: &mut Outbox, call_id: u64, payload: Bytes) {
    let reply = DeviceReply {
        payload: Payload::default(),
        headers: Default::default(),
        device_id: "d".into(),
        epoch: Epoch(1),
        timings: DeviceTimings::default(),
        through: None,
    };
    outbox.push(call_id, None, Flow::OnCredit, payload.into(), |first, into| {
        reply::write(call_id, None, &reply, first, into);
    });
}

/// Returns the call ID and payload length of each frame in `packet`.
fn frames(packet: Payload) -> Vec<(u64, usize)> {
    let packet = LinkResponse::decode(message_of(packet)).expect("failed to decode the packet");
    let frame = |frame: ReplyFrame| match frame.kind {
        Some(Kind::Reply(reply)) => (frame.call_id, reply.payload.len()),
        Some(Kind::Chunk(chunk)) => (frame.call_id, chunk.data.len()),
        Some(Kind::Beat(_)) => (0, 0),
        other => panic!("{other:?}"),
    };
    packet.frames.into_iter().map(frame).collect()
}

#[test]
fn long_payload_is_chunked_and_small_frames_overtake() {
    let (mut outbox, chunk) = (Outbox::new(), limits::CHUNK_BYTES);
    let payload = Bytes::from(vec![7; 2 * chunk + 1]);
    push_reply(&mut outbox, 1, payload.clone());
    push_reply(&mut outbox, 2, Bytes::from_static(b"small"));
    let beat = Some(Kind::Beat(LinkBeat::default()));
    outbox.push_control(&ReplyFrame { call_id: 0, kind: beat, ..Default::default() });
    let packet = outbox.take_packet(0, &mut Everything).expect("outbox should yield a packet");
    assert!(packet.parts().any(|part| part.as_ptr() == payload.as_ptr()), "first chunk should not be copied");
    assert_eq!(frames(packet), [(0, 0), (1, chunk), (2, 5), (1, chunk)]);
    push_reply(&mut outbox, 3, Bytes::new());
    let packet = outbox.take_packet(0, &mut Everything).expect("outbox should yield a packet");
    assert_eq!(frames(packet), [(3, 0), (1, 1)]);
    assert!(outbox.take_packet(0, &mut Everything).is_none());
    assert_eq!(outbox.queued_bytes, 0);
}

#[test]
fn payload_beyond_window_waits_for_credit_or_is_dropped() {
    let (without_credit, rest) = (limits::CHUNK_BYTES + limits::LINK_CHUNK_WINDOW_BYTES as usize, 20);
    for is_wanted in [true, false] {
        let mut outbox = Outbox::new();
        push_reply(&mut outbox, 1, vec![7; without_credit + rest].into());
        let sent = std::iter::from_fn(|| outbox.take_packet(0, &mut Everything)).flat_map(frames);
        assert_eq!(sent.map(|(_, bytes)| bytes).sum::<usize>(), without_credit);
        assert_eq!(outbox.queued_bytes, rest as u64);
        if is_wanted {
            outbox.add_credit(1, 9);
            assert_eq!(outbox.take_packet(0, &mut Everything).map(frames), Some(vec![(1, 9)]));
        } else {
            outbox.drop_payload(1);
            outbox.add_credit(1, 9);
            assert!(outbox.take_packet(0, &mut Everything).is_none());
            assert_eq!(outbox.queued_bytes, 0);
        }
    }
}

#[test]
fn only_short_packet_on_busy_link_waits_and_only_once() {
    let mut outbox = Outbox::new();
    assert!(!outbox.awaits_more(9), "empty outbox should not wait");
    push_reply(&mut outbox, 1, Bytes::new());
    assert!(!outbox.awaits_more(1), "packet should not wait without other calls");
    assert!(outbox.awaits_more(9));
    assert!(!outbox.awaits_more(9), "packet should wait only once");
    (2..=limits::SHORT_PACKET_FRAMES as u64)
        .for_each(|call_id| push_reply(&mut outbox, call_id, Bytes::new()));
    assert!(!outbox.awaits_more(1_000), "packet with enough frames should not wait");
}

proptest! {
    #[test]
    fn byte_queue_preserves_content_and_order(steps in prop::collection::vec((0..40_usize, 0..40_usize, any::<bool>()), 0..100)) {
        let (mut queue, mut expected, mut next) = (ByteQueue::default(), VecDeque::new(), 0_u8);
        for (pushed, taken, releases) in steps {
            let new: Vec<u8> = (0..pushed).map(|at| next.wrapping_add(at as u8)).collect();
            next = next.wrapping_add(pushed as u8);
            prop_assert_eq!(queue.push(|into| into.extend_from_slice(&new)), pushed);
            expected.extend(new);
            let taken = taken.min(expected.len());
            prop_assert_eq!(queue.take(taken), expected.drain(..taken).collect::<Vec<u8>>());
            if releases {
                queue.release();
                prop_assert!(queue.taken <= queue.len(), "consumed memory was not released");
            }
            prop_assert_eq!(queue.len(), expected.len());
        }
    }
}
