//! Golden script and property tests for the stream buffer.

use proptest::prelude::*;

use super::*;
use crate::{
    script,
    stream::{Operation, Request},
};

const ID: &str = "0123456789abcdef0123456789abcdef";

fn describe((name, reply): (String, ReadReply)) -> String {
    let text = |bytes: &Bytes| format!("[{}]", String::from_utf8_lossy(bytes));
    match reply {
        ReadReply::Data(bytes) => format!("{name} data {}", text(&bytes)),
        ReadReply::Last(bytes) => format!("{name} last {}", text(&bytes)),
        ReadReply::Failed(error) => format!("{name} failed {}", error.message),
        ReadReply::Wait => format!("{name} wait"),
        ReadReply::OutOfOrder => format!("{name} out-of-order"),
    }
}

#[test]
fn replies_match_golden_script() {
    let (mut buffer, mut now) = (StreamBuffer::new(10), Duration::ZERO);
    script::check("stream.txt", |input| {
        let mut effects = Vec::new();
        match input.split_whitespace().collect::<Vec<_>>()[..] {
            ["new"] => (buffer, now) = (StreamBuffer::new(10), Duration::ZERO),
            ["push", text] => buffer.push(text.to_owned().into()),
            ["take", bytes] => {
                effects.push(format!("[{}]", String::from_utf8_lossy(&buffer.take(script::number(bytes)))));
            }
            ["end"] => buffer.end(Ok(())),
            ["fail", message] => {
                buffer.end(Err(HandlerError { message: message.to_owned(), ..Default::default() }))
            }
            ["read", name, part, received, bytes, seconds] => {
                match format!("read {ID} {part} {received} {bytes}").parse() {
                    Ok(Request { operation: Operation::Read(read), .. }) => {
                        let remaining = Duration::from_secs(script::number(seconds));
                        effects
                            .extend(buffer.read(name.to_owned(), read, Some(remaining), now).map(describe));
                    }
                    _ => effects.push(format!("{name} malformed")),
                }
            }
            ["cancel", name] => drop(buffer.remove_reads(|read| read == name)),
            ["pass", seconds] => now += Duration::from_secs(script::number(seconds)),
            ["room"] => effects.push(if buffer.has_capacity() { "room" } else { "full" }.to_owned()),
            _ => panic!("unknown input {input:?}"),
        }
        effects.extend(std::iter::from_fn(|| buffer.next_reply(now)).map(describe));
        effects.join("\n")
    });
}

proptest! {
    /// Reads are reordered and repeated, and replies are lost.
    #[test]
    fn output_arrives_once_and_in_order(
        pieces in prop::collection::vec(prop_oneof![0..20_usize, 4_000..9_000_usize], 0..30),
        reads in prop::collection::vec((0..8_u64, 1..6_000_usize, any::<bool>()), 0..200),
    ) {
        const WINDOW: usize = 50_000;
        let output: Bytes = (0..pieces.iter().sum()).map(|at: usize| (at % 251) as u8).collect();
        let (mut buffer, mut unsent, mut pieces) = (StreamBuffer::new(WINDOW), output.clone(), pieces.into_iter());
        let (mut arrived, mut received, mut delivered) = (BTreeMap::new(), 0, Vec::new());
        'reading: for (ahead, max_bytes, is_lost) in reads.into_iter().chain([(0, 6_000, false); 400]) {
            if buffer.has_capacity() {
                match pieces.next() {
                    Some(length) => buffer.push(unsent.split_to(length)),
                    None => buffer.end(Ok(())),
                }
            }
            prop_assert!(buffer.uncut_bytes + buffer.part_bytes < WINDOW + 9_000);
            buffer.read(received + ahead, Read { part: received + ahead, received, max_bytes }, None, Duration::ZERO);
            while let Some((part, reply)) = buffer.next_reply(Duration::ZERO) {
                if !is_lost && part >= received {
                    arrived.insert(part, reply);
                }
            }
            while let Some(reply) = arrived.remove(&received) {
                received += 1;
                match reply {
                    ReadReply::Data(bytes) => delivered.extend(bytes),
                    ReadReply::Last(bytes) => {
                        delivered.extend(bytes);
                        received = u64::MAX;
                        break 'reading;
                    }
                    other => prop_assert!(false, "{other:?}"),
                }
            }
        }
        prop_assert_eq!(received, u64::MAX, "the stream did not end");
        prop_assert_eq!(delivered, output);
    }
}
