use std::collections::VecDeque;

use proptest::prelude::*;
use rollcall_proto::peer::{LinkAck, LinkBeat, LinkResponse, ReplyFrame, reply_frame::Kind};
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

fn new_outbox(now: Instant) -> Outbox {
    Outbox::new(&PacerProfile::NODE, now)
}

/// Returns an empty outbox whose pacer has measured a fast path.
fn fast_outbox(now: Instant) -> Outbox {
    let mut outbox = new_outbox(now);
    push_reply(&mut outbox, 1, vec![7; 1 << 20].into());
    for _ in 0..2 {
        for frame in drain(&mut outbox, now).concat() {
            let Kind::Probe(number) = frame else { continue };
            outbox.pacing.ack_received(LinkAck { number, clock_us: 0 }, now);
        }
    }
    assert_eq!(outbox.queued_bytes, 0);
    outbox
}

/// Returns the call ID and payload length of each frame in `packet`, except for probes.
fn frames(packet: Payload) -> Vec<(u64, usize)> {
    let packet = LinkResponse::decode(message_of(packet)).expect("failed to decode the packet");
    let frame = |frame: ReplyFrame| match frame.kind {
        Some(Kind::Reply(reply)) => (frame.call_id, reply.payload.len()),
        Some(Kind::Chunk(chunk)) => (frame.call_id, chunk.data.len()),
        Some(Kind::Beat(_)) => (0, 0),
        other => panic!("{other:?}"),
    };
    packet.frames.into_iter().filter(|it| !matches!(it.kind, Some(Kind::Probe(_)))).map(frame).collect()
}

#[test]
fn long_payload_is_chunked_and_small_frames_overtake() {
    let now = Instant::now();
    let (mut outbox, chunk) = (fast_outbox(now), limits::CHUNK_BYTES);
    let payload = Bytes::from(vec![7; 2 * chunk + 1]);
    push_reply(&mut outbox, 1, payload.clone());
    push_reply(&mut outbox, 2, Bytes::from_static(b"small"));
    let beat = Some(Kind::Beat(LinkBeat::default()));
    outbox.push_control(&ReplyFrame { call_id: 0, kind: beat, ..Default::default() });
    let packet = outbox.take_packet(0, &mut Everything, now).expect("outbox should yield a packet");
    assert!(packet.parts().any(|part| part.as_ptr() == payload.as_ptr()), "first chunk should not be copied");
    assert_eq!(frames(packet), [(0, 0), (1, chunk), (2, 5), (1, chunk)]);
    push_reply(&mut outbox, 3, Bytes::new());
    let packet = outbox.take_packet(0, &mut Everything, now).expect("outbox should yield a packet");
    assert_eq!(frames(packet), [(3, 0), (1, 1)]);
    assert!(outbox.take_packet(0, &mut Everything, now).is_none());
    assert_eq!(outbox.queued_bytes, 0);
}

#[test]
fn payload_beyond_window_waits_for_credit_or_is_dropped() {
    let (without_credit, rest) = (limits::CHUNK_BYTES + limits::LINK_CHUNK_WINDOW_BYTES as usize, 20);
    for is_wanted in [true, false] {
        let now = Instant::now();
        let mut outbox = fast_outbox(now);
        push_reply(&mut outbox, 1, vec![7; without_credit + rest].into());
        let sent = std::iter::from_fn(|| outbox.take_packet(0, &mut Everything, now)).flat_map(frames);
        assert_eq!(sent.map(|(_, bytes)| bytes).sum::<usize>(), without_credit);
        assert_eq!(outbox.queued_bytes, rest as u64);
        if is_wanted {
            outbox.add_credit(1, 9);
            assert_eq!(outbox.take_packet(0, &mut Everything, now).map(frames), Some(vec![(1, 9)]));
        } else {
            outbox.drop_payload(1);
            outbox.add_credit(1, 9);
            assert!(outbox.take_packet(0, &mut Everything, now).is_none());
            assert_eq!(outbox.queued_bytes, 0);
        }
    }
}

/// Takes all packets that `outbox` is ready to send, and returns their frames.
fn drain(outbox: &mut Outbox, now: Instant) -> Vec<Vec<Kind>> {
    let packets = std::iter::from_fn(|| outbox.take_packet(0, &mut Everything, now));
    let decode = |packet| LinkResponse::decode(message_of(packet)).expect("failed to decode the packet");
    packets.map(|packet| decode(packet).frames.into_iter().filter_map(|frame| frame.kind).collect()).collect()
}

fn payload_bytes(packet: &[Kind]) -> usize {
    let bytes = |frame: &Kind| match frame {
        Kind::Reply(reply) => reply.payload.len(),
        Kind::Chunk(chunk) => chunk.data.len(),
        _ => 0,
    };
    packet.iter().map(bytes).sum()
}

#[test]
fn paced_link_sends_little_until_it_is_known_to_be_fast() {
    let mut now = Instant::now();
    let (mut outbox, mut peer) = (new_outbox(now), new_outbox(now));
    push_reply(&mut outbox, 1, vec![7; 1 << 20].into());
    let first = drain(&mut outbox, now);
    let sizes: Vec<usize> = first.iter().map(|packet| payload_bytes(packet)).collect();
    assert_eq!((sizes.iter().max(), sizes.iter().sum()), (Some(&(4 * 1024)), 13 * 1024));
    push_reply(&mut outbox, 2, Bytes::from_static(b"small"));
    assert_eq!(payload_bytes(&drain(&mut outbox, now).concat()), 5, "only the small reply should be sent");

    now += std::time::Duration::from_millis(1);
    for frame in first.concat() {
        let Kind::Probe(number) = frame else { continue };
        peer.pacing.probe_received(number, now);
    }
    let [Kind::Ack(ack)] = drain(&mut peer, now).concat()[..] else { panic!("expected one acknowledgement") };
    outbox.pacing.ack_received(ack, now);
    let rest = drain(&mut outbox, now);
    assert_eq!(payload_bytes(&rest[0]), limits::PACKET_BYTES);
    assert_eq!(outbox.queued_bytes, 0);
}

#[test]
fn only_short_packet_on_busy_link_waits_and_only_once() {
    let mut outbox = new_outbox(Instant::now());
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
