//! Golden script test for the broadcast schedule. The inputs are:
//!
//! - `broadcast DEVICES WINDOW RATE DEADLINE`, which starts a new schedule
//! - `TIME step`
//! - `TIME answered DEVICE BYTES`
//! - `TIME failed DEVICE REASON OUTCOME`
//! - `taken BYTES`
//! - `caught up`
//!
//! Times are in milliseconds. Each device gets three attempts, one second apart, and sending pauses
//! above 100 bytes of unconsumed results. A batch has three calls.

use std::{collections::HashMap, fmt::Write as _};

use rollcall_testkit::{golden, package_path};

use super::*;

pub(crate) fn bounds(window: u32) -> Bounds {
    let (window, pause) = (Window::fixed(window), Duration::from_millis(1_000));
    Bounds { window, batch: 3, held_bytes: 100, again: 2, attempts: 3, pause }
}

struct Script {
    start: Instant,
    schedule: Schedule,
    out: HashMap<Target, Attempt>,
    effects: String,
}

impl Script {
    fn new(targets: u32, window: u32, rate: u32, deadline: u64) -> Self {
        let start = Instant::now();
        let pacer = Pacer::new(rate, Duration::from_millis(10));
        let deadline = start + Duration::from_millis(deadline);
        let schedule = Schedule::new(targets, deadline, pacer, bounds(window));
        Self { start, schedule, out: HashMap::new(), effects: String::new() }
    }

    fn record_effect(&mut self, effect: std::fmt::Arguments<'_>) {
        writeln!(self.effects, "{effect}").expect("writing to a String cannot fail");
    }

    fn run(&mut self, line: &str) {
        let number = |word: &str| word.parse::<u64>().expect("invalid number in script");
        let words: Vec<&str> = line.split_whitespace().collect();
        match words[..] {
            ["taken", bytes] => self.schedule.taken(number(bytes)),
            ["caught", "up"] => self.schedule.caught_up(),
            [time, ref rest @ ..] => {
                let now = self.start + Duration::from_millis(number(time));
                match *rest {
                    ["step"] => self.steps(now),
                    ["answered", device, bytes] => {
                        self.out
                            .remove(&(number(device) as u32))
                            .expect("device should have a call in flight");
                        self.schedule.answered(number(bytes));
                    }
                    ["failed", device, reason, outcome] => self.failed(number(device), reason, outcome, now),
                    _ => panic!("unknown input {line:?}"),
                }
            }
            [] => {}
        }
    }

    fn steps(&mut self, now: Instant) {
        loop {
            match self.schedule.step(now) {
                Step::Send(attempt) => {
                    self.out.insert(attempt.target, attempt);
                    self.record_effect(format_args!("call {}, attempt {}", attempt.target, attempt.number));
                }
                Step::GiveUp(target) => self.record_effect(format_args!("give up {target}")),
                Step::CatchUp => self.record_effect(format_args!("catch up")),
                Step::Wait(None) => return self.record_effect(format_args!("wait")),
                Step::Wait(Some(until)) => {
                    let until = (until - self.start).as_millis();
                    return self.record_effect(format_args!("wait until {until}"));
                }
                Step::Over => return self.over(),
            }
        }
    }

    fn over(&mut self) {
        let counts = self.schedule.counts().clone();
        let [not_executed, unknown, executed] = Outcome::ALL.map(|outcome| counts.failures(outcome));
        self.record_effect(format_args!(
            "over: {} answered, {not_executed} not executed, {unknown} unknown, {executed} executed",
            counts.answers()
        ));
    }

    fn failed(&mut self, device: u64, reason: &str, outcome: &str, now: Instant) {
        let attempt = self.out.remove(&(device as u32)).expect("device should have a call in flight");
        let reason =
            Reason::ALL.into_iter().find(|one| one.as_str() == reason).expect("unknown reason in script");
        let outcome =
            Outcome::ALL.into_iter().find(|one| one.as_str() == outcome).expect("unknown outcome in script");
        let verdict = self.schedule.failed(attempt, &Failure::new(reason, outcome, ""), now);
        self.record_effect(format_args!("{verdict:?} {device}"));
    }
}

#[test]
fn broadcast_schedule_matches_golden_script() {
    let mut script = Script::new(0, 1, 1, 0);
    golden::check_blocks(&package_path!("src/calls/broadcast/schedule/script.txt"), |inputs| {
        for line in inputs {
            let words: Vec<&str> = line.split_whitespace().collect();
            if let ["broadcast", devices, window, rate, deadline] = words[..] {
                let number = |word: &str| word.parse::<u32>().expect("invalid number in script");
                script =
                    Script::new(number(devices), number(window), number(rate), u64::from(number(deadline)));
            } else {
                script.run(line);
            }
        }
        std::mem::take(&mut script.effects)
    });
}
