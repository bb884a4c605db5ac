//! Golden script and property tests for the frame scheduler.

use proptest::prelude::*;

use super::*;
use crate::script;

type Frames = FrameScheduler<String, String, char>;

fn pop_all(frames: &mut Frames) -> String {
    let mut sent = Vec::new();
    while let Some(next) = frames.pop() {
        sent.push(match next {
            Next::Control(name) | Next::Small(name) => name,
            Next::Chunk { key, data, last } => format!("{key}+{}{}", data.len(), if last { "." } else { "" }),
        });
    }
    if sent.is_empty() { "nothing".into() } else { sent.join(" ") }
}

#[test]
fn turn_lasts_for_a_full_chunk_if_chunks_are_limited() {
    let mut frames = Frames::new(4);
    frames.push_payload('a', Bytes::from_static(b"123456").into());
    frames.push_payload('b', Bytes::from_static(b"1234").into());
    let keys = std::iter::from_fn(|| match frames.pop_limited(2)? {
        Next::Chunk { key, .. } => Some(key),
        other => panic!("expected a chunk, got {other:?}"),
    });
    assert_eq!(keys.collect::<String>(), "aabba");
}

#[test]
fn frame_order_matches_golden_script() {
    let mut frames = Frames::new(10);
    frames.set_flow(Flow::OnCredit);
    let key = |name: &str| name.chars().next().expect("name should not be empty");
    let payload = |bytes: &str| Payload::from(Bytes::from(vec![0; script::number(bytes)]));
    script::check("frame_scheduler.txt", |input| {
        match input.split_whitespace().collect::<Vec<_>>()[..] {
            ["control", name] => frames.push_control(name.into()),
            ["small", name] => frames.push_small(name.into()),
            ["small", name, times] => {
                (0..script::number(times)).for_each(|_: u32| frames.push_small(name.into()));
            }
            ["payload", name, bytes] => frames.push_payload(key(name), payload(bytes)),
            ["large", name, bytes] => frames.push_large(key(name), name.into(), payload(bytes)),
            ["window", bytes] => frames.set_window(script::number(bytes)),
            ["credit", name, bytes] => frames.add_credit(key(name), script::number(bytes)),
            ["drop", name] => return format!("{} bytes", frames.drop_payload(key(name))),
            ["pop"] => return pop_all(&mut frames),
            _ => panic!("unknown input {input:?}"),
        }
        String::new()
    });
}

#[test]
fn payload_that_began_without_flow_control_continues_without_it() {
    let mut frames = Frames::new(10);
    frames.push_payload('a', Bytes::from_static(&[0; 15]).into());
    frames.set_flow(Flow::OnCredit);
    frames.push_payload('b', Bytes::from_static(&[0; 15]).into());
    assert_eq!(pop_all(&mut frames), "a+10 a+5.");
}

#[test]
fn dropping_calls_keeps_control_frames_and_other_calls() {
    let mut frames = Frames::new(10);
    frames.set_flow(Flow::OnCredit);
    frames.push_control("x".into());
    for name in ['a', 'b'] {
        frames.push_small(name.into());
        frames.push_payload(name, Bytes::from_static(&[0; 5]).into());
    }
    assert_eq!((frames.queued(), frames.queued_control()), (5, 1));
    frames.retain_calls(|name| name == "a", |name| *name == 'a');
    frames.add_credit('a', 5);
    frames.add_credit('b', 5);
    assert_eq!(pop_all(&mut frames), "x a a+5.");
    frames.push_payload('a', Bytes::from_static(&[0; 5]).into());
    assert!(frames.is_idle() && frames.queued() == 1);
    frames.push_control("x".into());
    frames.clear_calls();
    assert_eq!((frames.queued(), frames.is_idle()), (1, false));
    frames.clear();
    assert_eq!((frames.queued(), frames.is_idle()), (0, true));
}

proptest! {
    #[test]
    fn every_payload_arrives_whole_and_in_order(
        sizes in prop::collection::vec(1usize..90, 1..12),
        chunk in 1usize..20,
        credit in prop::option::of(1u64..30),
    ) {
        let mut frames = FrameScheduler::<(), (), usize>::new(chunk);
        if credit.is_some() {
            frames.set_flow(Flow::OnCredit);
        }
        let payload = |key: usize, size: usize| -> Bytes { (0..size).map(|n| (n + key) as u8).collect() };
        for (key, size) in sizes.iter().enumerate() {
            frames.push_payload(key, payload(key, *size).into());
            credit.iter().for_each(|bytes| frames.add_credit(key, *bytes));
        }
        let mut got = vec![Vec::new(); sizes.len()];
        while let Some(Next::Chunk { key, data, last }) = frames.pop() {
            prop_assert!(!data.is_empty() && data.len() <= chunk);
            got[key].extend_from_slice(&data);
            prop_assert_eq!(last, got[key].len() == sizes[key]);
            credit.iter().for_each(|bytes| frames.add_credit(key, *bytes));
        }
        for (key, size) in sizes.iter().enumerate() {
            prop_assert_eq!(&got[key], &payload(key, *size));
        }
        prop_assert_eq!(frames.queued(), 0);
    }
}
