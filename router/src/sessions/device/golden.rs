//! Golden script tests for the session state machine. Times are in milliseconds, and the inputs
//! are:
//!
//! - `TIME call NAME DUE [now] [elsewhere]`, where `now` forbids queueing and `elsewhere` ends the
//!   call on connection loss
//! - `TIME take NAME`, `TIME done NAME`, `TIME cancel NAME`
//! - `TIME tick`, `TIME slow`, `TIME eject`, `TIME back`
//! - `capacity N`, `retire`, `end`, `suspend`, `resume`
//! - `return all|some [running|finished|gone NAME]...`, a resume report
//! - `TIME told NAME`, the completion of a call from a previous session

use std::{collections::HashMap, fmt::Write, time::Duration};

use rollcall_testkit::{golden, package_path};
use tokio::time::Instant;

use rollcall_registry::model::ids::{Incarnation, NodeId};

use super::{
    AcceptedCall, CallToWrite, CancelResult, Device, EndedCall,
    calls::{CallInfo, Tag},
};
use crate::{
    model::{
        call_token::CallToken,
        delivery::{OnLoss, Queueing},
    },
    sessions::resume_report::{ReportedState, ResumeReport},
};

pub(crate) fn token(call: u64) -> CallToken {
    CallToken { origin: NodeId(1), incarnation: Incarnation(1), call }
}

struct Script {
    start: Instant,
    device: Device<String, ()>,
    tags: HashMap<String, Tag>,
    names: HashMap<Tag, String>,
    tokens: HashMap<String, u64>,
    resume_report: ResumeReport,
    effects: String,
}

impl Script {
    fn new(capacity: u32, queue: usize) -> Self {
        Self {
            start: Instant::now(),
            device: Device::new(capacity, queue),
            tags: HashMap::new(),
            names: HashMap::new(),
            tokens: HashMap::new(),
            resume_report: ResumeReport::default(),
            effects: String::new(),
        }
    }

    fn record_effect(&mut self, effect: std::fmt::Arguments<'_>) {
        writeln!(self.effects, "{effect}").expect("writing to a String cannot fail");
    }

    fn run(&mut self, line: &str) {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words[..] {
            ["capacity", capacity] => {
                self.device.set_capacity(capacity.parse().expect("invalid capacity in script"))
            }
            ["retire"] => self.ended(|device, ended| device.retire(ended)),
            ["end"] => self.ended(|device, ended| device.end(ended)),
            ["suspend"] => self.ended(|device, ended| device.suspend(ended)),
            ["resume"] => self.device.resume(),
            ["return", all, ref lists @ ..] => self.settle(all == "all", lists),
            [time, ..] => {
                let now = self.at(time);
                self.timed(now, &words[1..]);
                self.promote(now);
            }
            [] => {}
        }
    }

    fn at(&self, time: &str) -> Instant {
        self.start + Duration::from_millis(time.parse().expect("invalid time in script"))
    }

    fn timed(&mut self, now: Instant, words: &[&str]) {
        match *words {
            ["call", name, due, ref rest @ ..] => {
                let queueing = if rest.contains(&"now") { Queueing::Forbidden } else { Queueing::Allowed };
                let on_loss = if rest.contains(&"elsewhere") { OnLoss::End } else { OnLoss::Wait };
                let named = CallInfo { token: self.token(name), deadline: self.at(due), on_loss };
                self.call(name, named, queueing, now);
            }
            ["take", name] => match self.device.take(self.tags[name], now) {
                CallToWrite::Call((), left) => {
                    self.record_effect(format_args!("written {name}, {} ms left", left.as_millis()))
                }
                CallToWrite::Late(name) => self.record_effect(format_args!("late {name} at write")),
                CallToWrite::Gone => self.record_effect(format_args!("nothing to write")),
            },
            ["done", name] => match self.device.finish(self.tags[name], now) {
                Some((name, spent)) => self.record_effect(format_args!(
                    "answered {name}: queue {}, write {}, device {}",
                    spent.queue.as_millis(),
                    spent.write.as_millis(),
                    spent.device.as_millis()
                )),
                None => self.record_effect(format_args!("nobody waits")),
            },
            ["cancel", name] => match self.device.cancel(self.tags[name], now) {
                CancelResult::Gone => self.record_effect(format_args!("over already")),
                CancelResult::Unsent(name, stage) => {
                    self.record_effect(format_args!("{name} was never sent, it stood at {}", stage.as_str()));
                }
                CancelResult::Sent(name) => {
                    self.record_effect(format_args!("tell the device to cancel {name}"))
                }
            },
            ["told", name] => {
                let token = self.token(name);
                self.device.release(token, &self.resume_report);
            }
            ["slow"] => self.device.start_slowly(now),
            ["eject"] => self.ended(Device::eject),
            ["back"] => self.device.readmit(now),
            ["tick"] => self.ended(|device, ended| device.expire(now, ended)),
            _ => panic!("unknown input {words:?}"),
        }
    }

    fn token(&mut self, name: &str) -> CallToken {
        let next = self.tokens.len() as u64;
        token(*self.tokens.entry(name.to_owned()).or_insert(next))
    }

    fn settle(&mut self, lists_all: bool, lists: &[&str]) {
        let reported = lists.chunks(2).map(|pair| {
            let reported = match pair[0] {
                "running" => ReportedState::Running,
                "finished" => ReportedState::Finished,
                "gone" => ReportedState::Gone,
                other => panic!("unknown list {other}"),
            };
            (self.token(pair[1]), reported)
        });
        self.resume_report = ResumeReport::new(reported.collect::<Vec<_>>().into_iter(), lists_all);
        let mut settled = Vec::new();
        let mut unwanted = self.device.settle(&self.resume_report, &mut settled);
        unwanted.sort_unstable();
        settled.sort_by(|a, b| a.waiter.cmp(&b.waiter));
        for settled in settled {
            self.record_effect(format_args!("settled {}: {:?}", settled.waiter, settled.disposition));
        }
        for token in unwanted {
            let name = self
                .tokens
                .iter()
                .find(|(_, call)| **call == token.call)
                .expect("token should belong to a named call")
                .0
                .clone();
            self.record_effect(format_args!("tell the device to cancel {name} by its token"));
        }
    }

    fn call(&mut self, name: &str, named: CallInfo, queueing: Queueing, now: Instant) {
        match self.device.admit(name.to_owned(), || (), named, queueing, now) {
            Ok(admitted) => {
                let (AcceptedCall::Ready(tag) | AcceptedCall::Queued(tag)) = admitted;
                self.tags.insert(name.to_owned(), tag);
                self.names.insert(tag, name.to_owned());
                let mode = if matches!(admitted, AcceptedCall::Ready(_)) { "ready" } else { "queued" };
                self.record_effect(format_args!("{mode} {name}"));
            }
            Err((name, refusal)) => self.record_effect(format_args!("refused {name}: {refusal:?}")),
        }
    }

    fn promote(&mut self, now: Instant) {
        loop {
            let mut ended = Vec::new();
            let promoted = self.device.promote(now, &mut ended);
            self.report(ended);
            let Some(tag) = promoted else { return };
            let name = self.names[&tag].clone();
            self.record_effect(format_args!("ready {name}"));
        }
    }

    fn ended(&mut self, step: impl FnOnce(&mut Device<String, ()>, &mut Vec<EndedCall<String>>)) {
        let mut ended = Vec::new();
        step(&mut self.device, &mut ended);
        self.report(ended);
    }

    fn report(&mut self, ended: Vec<EndedCall<String>>) {
        for EndedCall { waiter, stage, outcome, cancel } in ended {
            let reported = if cancel.is_some() { ", tell the device" } else { "" };
            self.record_effect(format_args!("ended {waiter} at {}, {outcome}{reported}", stage.as_str()));
        }
    }
}

#[test]
fn attached_session_matches_golden_script() {
    follow("src/sessions/device/scripts/attached.txt");
}

#[test]
fn detached_session_matches_golden_script() {
    follow("src/sessions/device/scripts/detached.txt");
}

fn follow(path: &str) {
    let mut script = Script::new(1, 2);
    golden::check_blocks(&package_path!(path), |inputs| {
        for line in inputs {
            match line.split_whitespace().collect::<Vec<_>>()[..] {
                ["device", capacity, queue] => {
                    let number = |word: &str| word.parse().expect("invalid capacity in script");
                    script =
                        Script::new(number(capacity), queue.parse().expect("invalid queue length in script"));
                }
                _ => script.run(line),
            }
        }
        std::mem::take(&mut script.effects)
    });
}
