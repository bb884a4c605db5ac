//! Golden script and property tests for the result queue.

use bytes::Bytes;
use proptest::prelude::*;

use super::*;
use crate::{messages::Pong, script};

fn result(tag: u64, bytes: usize) -> Box<messages::Result> {
    let payload: Bytes = (0..bytes).map(|n| (n + tag as usize) as u8).collect();
    Box::new(messages::Result { tag, payload_bytes: bytes as u64, payload, ..Default::default() })
}

fn send_all(queue: &mut ResultQueue<u64>) -> String {
    let mut sent = Vec::new();
    while let Some((frame, done)) = queue.pop() {
        let done = if done.is_some() { "!" } else { "" };
        sent.push(match frame.frame {
            Some(Frame::Pong(_)) => "p".to_owned(),
            Some(Frame::Cancelled(cancelled)) => format!("x{}{done}", cancelled.tag),
            Some(Frame::AckRequest(_)) => "a".to_owned(),
            Some(Frame::Result(result)) => format!("r{}{done}", result.tag),
            Some(Frame::Chunk(chunk)) => format!("{}{}{done}", if chunk.last { 'l' } else { 'c' }, chunk.tag),
            other => panic!("{other:?}"),
        });
    }
    sent.join(" ")
}

#[test]
fn frame_order_matches_golden_script() {
    let mut queue = ResultQueue::default();
    queue.set_chunk_bytes(10);
    let pong = || frame(0, Frame::Pong(Pong { number: 1 }));
    script::check("result_queue.txt", |input| {
        match input.split_whitespace().collect::<Vec<_>>()[..] {
            ["pong"] => queue.push(pong()),
            ["pong", times] => (0..script::number(times)).for_each(|_: u32| queue.push(pong())),
            ["result", slot, tag, bytes] => {
                let result = result(script::number(tag), script::number(bytes));
                let call = (result.tag != 0).then_some(result.tag);
                queue.push_result(script::number(slot), call, result);
            }
            ["ack-request"] => queue.request_ack(),
            ["window", bytes] => queue.set_window(script::number(bytes)),
            ["credit", slot, tag, bytes] => {
                queue.add_credit(script::number(slot), script::number(tag), script::number(bytes));
            }
            ["cancel", slot, tag] => queue.cancel(script::number(slot), script::number(tag)),
            ["discard", slot] => queue.discard(script::number(slot)),
            ["send"] => return send_all(&mut queue),
            _ => panic!("unknown input {input:?}"),
        }
        String::new()
    });
    assert!(queue.frames.queued() == 0 && queue.calls.is_empty());
}

proptest! {
    #[test]
    fn every_payload_arrives_whole_and_in_order(
        sizes in prop::collection::vec(0usize..90, 1..12),
        chunk in 1usize..20,
        credit in 1u64..30,
    ) {
        let mut queue = ResultQueue::default();
        queue.set_chunk_bytes(chunk);
        for (tag, size) in (1..).zip(&sizes) {
            queue.push_result(1, Some(tag), result(tag, *size));
        }
        let mut got = vec![Vec::new(); sizes.len()];
        let mut done = 0;
        while let Some((frame, call)) = queue.pop() {
            let (tag, data) = match frame.frame {
                Some(Frame::Result(result)) => (result.tag, result.payload),
                Some(Frame::Chunk(chunk)) => (chunk.tag, chunk.data),
                other => panic!("{other:?}"),
            };
            queue.add_credit(1, tag, credit);
            prop_assert!(data.len() <= chunk);
            got[tag as usize - 1].extend_from_slice(&data);
            if let Some(call) = call {
                prop_assert_eq!((call, got[tag as usize - 1].len()), (tag, sizes[tag as usize - 1]));
                done += 1;
            }
        }
        prop_assert_eq!(done, sizes.len());
        for (tag, size) in (1..).zip(&sizes) {
            prop_assert_eq!(&got[tag as usize - 1], &result(tag, *size).payload);
        }
    }
}
