//! Golden script and property tests for the idempotency table.

use std::collections::HashMap;

use proptest::prelude::*;

use super::*;
use crate::script;

type Table = IdempotencyTable<String, String, String, String, Duration>;

fn bounds() -> Bounds {
    Bounds { bytes: 100, names: 3, age: Duration::from_millis(1_000), waiters: 3 }
}

fn digest(payload: u8) -> Digest {
    [payload; 16]
}

struct Script {
    table: Table,
    waiters: HashMap<String, (String, ExecutionId, WaiterId)>,
    executions: HashMap<String, ExecutionId>,
}

impl Script {
    fn run(&mut self, input: &str) -> String {
        let at = |time: &str| Duration::from_millis(script::number(time));
        match input.split_whitespace().collect::<Vec<_>>()[..] {
            [time, "call", waiter, key, payload] => self.call(waiter, key, payload, at(time)),
            [_, "started", key] => {
                self.table.started(&key.to_owned(), self.executions[key], format!("stop {key}"));
                String::new()
            }
            [time, "executed", key, bytes] => {
                let ending = Ending::Executed(format!("answer of {key}"), script::number(bytes));
                self.end(key, ending, at(time))
            }
            [time, "void", key] => self.end(key, Ending::Void, at(time)),
            [_, "leave", waiter] => {
                let (key, execution, id) = &self.waiters[waiter];
                match self.table.leave(key, *execution, *id) {
                    Left::Over => "too late".into(),
                    Left::Others(waiter) => format!("{waiter} leaves the others"),
                    Left::Last(stop) => stop.unwrap_or_default(),
                }
            }
            [_, "vanish", waiter] => {
                let (key, execution, id) = &self.waiters[waiter];
                format!("{} is gone", self.table.vanish(key, *execution, *id).unwrap_or_default())
            }
            [time, "find", key, payload] => {
                match self.table.find(&key.to_owned(), digest(payload.as_bytes()[0]), at(time)) {
                    None => format!("{key} is new"),
                    Some(Known::Running(stop)) => {
                        format!("{key} runs, stopped by {}", stop.map_or("?", String::as_str))
                    }
                    Some(Known::Answered(answer)) => format!("{key} has the {answer}"),
                    Some(Known::Refused(refusal)) => format!("{key} is refused: {refusal:?}"),
                }
            }
            _ => panic!("unknown input {input:?}"),
        }
    }

    fn call(&mut self, waiter: &str, key: &str, payload: &str, now: Duration) -> String {
        let digest = digest(payload.as_bytes()[0]);
        let (execution, id, effect) = match self.table.begin(key.to_owned(), digest, waiter.to_owned(), now) {
            Begun::Execute(execution, id) => (execution, id, format!("execute {key}")),
            Begun::Joined(execution, id) => (execution, id, format!("{waiter} joins")),
            Begun::Replay(waiter, answer) => return format!("{waiter} gets the {answer}"),
            Begun::Refused(waiter, refusal) => return format!("{waiter} is refused: {refusal:?}"),
        };
        self.executions.insert(key.to_owned(), execution);
        self.waiters.insert(waiter.to_owned(), (key.to_owned(), execution, id));
        effect
    }

    fn end(&mut self, key: &str, ending: Ending<String>, now: Duration) -> String {
        let waiters = self.table.finish(&key.to_owned(), self.executions[key], ending, now);
        let names: Vec<_> = waiters.into_iter().map(|(_, waiter)| waiter).collect();
        format!("answers [{}]", names.join(" "))
    }
}

#[test]
fn table_behaviour_matches_golden_script() {
    let table = Table::new(bounds());
    let mut script = Script { table, waiters: HashMap::new(), executions: HashMap::new() };
    script::check("idempotency.txt", |input| script.run(input));
}

#[test]
fn digest_covers_action_and_payload() {
    let name = |action, parts: &[&'static [u8]]| call_digest(action, parts.iter().copied());
    assert_eq!(
        name("a", &[b"xy", b"z"]),
        name("a", &[b"x", b"yz"]),
        "digest should not depend on chunk boundaries"
    );
    assert_ne!(name("a", &[b"xyz"]), name("b", &[b"xyz"]));
    assert_ne!(name("ab", &[b"c"]), name("a", &[b"bc"]));
}

#[derive(Debug, Clone, Copy)]
enum Input {
    Call { key: u8, payload: u8 },
    Executed(u8, u64),
    Void(u8),
    Leave(usize),
    Vanish(usize),
    Pass(u64),
}

fn input() -> impl Strategy<Value = Input> {
    prop_oneof![
        8 => (0..4u8, 0..3u8).prop_map(|(key, payload)| Input::Call { key, payload }),
        4 => (0..4u8, 0..60u64).prop_map(|(key, bytes)| Input::Executed(key, bytes)),
        1 => (0..4u8).prop_map(Input::Void),
        2 => any::<usize>().prop_map(Input::Leave),
        1 => any::<usize>().prop_map(Input::Vanish),
        1 => (0..700u64).prop_map(Input::Pass),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_000))]

    #[test]
    fn results_match_call_digest_and_limits_hold(
        inputs in prop::collection::vec(input(), 1..120),
    ) {
        let mut now = Duration::ZERO;
        // Waiters and results are tagged with their call's digest.
        let mut table = IdempotencyTable::<u8, (u32, u8), u8, (), Duration>::new(bounds());
        let mut running: HashMap<u8, (ExecutionId, u8)> = HashMap::new();
        let mut waiters: Vec<(u8, ExecutionId, WaiterId)> = Vec::new();
        let (mut calls_begun, mut ended) = (0_u32, std::collections::HashSet::new());
        for input in inputs {
            match input {
                Input::Call { key, payload } => {
                    calls_begun += 1;
                    match table.begin(key, digest(payload), (calls_begun, payload), now) {
                        Begun::Execute(execution, id) => {
                            prop_assert!(running.insert(key, (execution, payload)).is_none(), "two concurrent executions for one key");
                            waiters.push((key, execution, id));
                        }
                        Begun::Joined(execution, id) => {
                            prop_assert_eq!(running.get(&key), Some(&(execution, payload)));
                            waiters.push((key, execution, id));
                        }
                        Begun::Replay((waiter, digest), answer) => {
                            prop_assert_eq!(digest, answer, "replayed the result of a different call");
                            prop_assert!(ended.insert(waiter));
                        }
                        Begun::Refused((waiter, _), _) => prop_assert!(ended.insert(waiter)),
                    }
                }
                Input::Executed(key, bytes) => if let Some((execution, payload)) = running.remove(&key) {
                    for (_, (waiter, digest)) in table.finish(&key, execution, Ending::Executed(payload, bytes), now) {
                        prop_assert_eq!(digest, payload);
                        prop_assert!(ended.insert(waiter), "waiter completed twice");
                    }
                },
                Input::Void(key) => if let Some((execution, _)) = running.remove(&key) {
                    for (_, (waiter, _)) in table.finish(&key, execution, Ending::Void, now) {
                        prop_assert!(ended.insert(waiter), "waiter completed twice");
                    }
                },
                Input::Leave(at) if !waiters.is_empty() => {
                    let (key, execution, id) = waiters[at % waiters.len()];
                    if let Left::Others((waiter, _)) = table.leave(&key, execution, id) {
                        prop_assert!(ended.insert(waiter), "waiter completed twice");
                    }
                }
                Input::Vanish(at) if !waiters.is_empty() => {
                    let (key, execution, id) = waiters[at % waiters.len()];
                    if let Some((waiter, _)) = table.vanish(&key, execution, id) {
                        prop_assert!(ended.insert(waiter), "waiter completed twice");
                    }
                }
                Input::Pass(millis) => now += Duration::from_millis(millis),
                Input::Leave(_) | Input::Vanish(_) => {}
            }
            let kept: u64 = table.entries.values().map(|entry| match entry.stage {
                Stage::Answered(_, bytes) => bytes,
                Stage::Running { .. } | Stage::Lost => 0,
            }).sum();
            prop_assert_eq!(kept, table.bytes);
            prop_assert!(table.bytes <= bounds().bytes && table.ended.len() <= bounds().names);
            prop_assert!(table.entries.len() <= running.len() + bounds().names);
            prop_assert_eq!(table.running(), running.len());
        }
        for (key, (execution, payload)) in running {
            for (_, (waiter, _)) in table.finish(&key, execution, Ending::Executed(payload, 0), now) {
                prop_assert!(ended.insert(waiter), "waiter completed twice");
            }
        }
        prop_assert_eq!(ended.len(), calls_begun as usize, "every waiter should complete");
    }
}
