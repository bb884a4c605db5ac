//! Golden script and property tests for the health state machine. The script's inputs are:
//!
//! - `TIME answered` and `TIME timeout`, for the end of an ordinary call
//! - `TIME tick [SINCE]`, where `SINCE` is the cancellation time of a call that still occupies
//!   capacity
//! - `TIME alive`, `TIME failed`, `TIME refused` and `TIME unknown`, for the result of a probe
//!
//! Times are in milliseconds.

use std::fmt::Write;

use proptest::prelude::*;
use rollcall_testkit::{golden, package_path};

use super::*;

struct Script {
    start: Instant,
    health: Health,
}

impl Script {
    fn at(&self, time: &str) -> Instant {
        self.start + Duration::from_millis(time.parse().expect("invalid time in script"))
    }

    fn run(&mut self, line: &str) -> String {
        let words: Vec<&str> = line.split_whitespace().collect();
        let now = self.at(words[0]);
        let before = self.health.state();
        let order = match words[1..] {
            ["answered"] => {
                self.health.answered();
                None
            }
            ["timeout"] => self.health.timed_out(now),
            ["tick"] => self.health.tick(None, now),
            ["tick", since] => self.health.tick(Some(self.at(since)), now),
            ["alive"] => self.health.probed(ProbeResult::Alive, now),
            ["failed"] => self.health.probed(ProbeResult::Failed, now),
            ["refused"] => self.health.probed(ProbeResult::Refused, now),
            ["unknown"] => self.health.probed(ProbeResult::Unknown, now),
            _ => panic!("unknown input {line:?}"),
        };
        let mut output = String::new();
        if self.health.state() != before {
            writeln!(output, "{} {:?}", words[0], self.health.state())
                .expect("writing to a String cannot fail");
        }
        if let Some(order) = order {
            writeln!(output, "{} {order:?}", words[0]).expect("writing to a String cannot fail");
        }
        output
    }
}

#[test]
fn device_health_matches_golden_script() {
    golden::check_blocks(&package_path!("src/placement/health/script.txt"), |inputs| {
        let mut script = Script { start: Instant::now(), health: Health::new() };
        inputs.iter().map(|line| script.run(line)).collect()
    });
}

#[derive(Debug, Clone, Copy)]
enum Input {
    Answered,
    Timeout,
    Tick(Option<u64>),
    Probed(ProbeResult),
}

fn inputs() -> impl Strategy<Value = (u64, Input)> {
    let end = prop::sample::select(vec![ProbeResult::Alive, ProbeResult::Failed, ProbeResult::Refused]);
    let input = prop_oneof![
        2 => Just(Input::Answered),
        6 => Just(Input::Timeout),
        6 => prop::option::of(0..20_000u64).prop_map(Input::Tick),
        2 => end.prop_map(Input::Probed),
    ];
    (0..4_000u64, input)
}

proptest! {
    #[test]
    fn only_failed_probe_ejects_and_only_successful_probe_readmits(
        inputs in prop::collection::vec(inputs(), 1..200),
    ) {
        let start = Instant::now();
        let (mut health, mut now, mut asked) = (Health::new(), start, None);
        for (pause, input) in inputs {
            now += Duration::from_millis(pause);
            let before = health.state();
            let order = match input {
                Input::Answered => { health.answered(); None }
                Input::Timeout => health.timed_out(now),
                Input::Tick(ago) => {
                    let since = ago.and_then(|ago| now.checked_sub(Duration::from_millis(ago)));
                    health.tick(since, now)
                }
                // A probe that was never sent cannot have a result.
                Input::Probed(_) if asked.is_none() => None,
                Input::Probed(end) => health.probed(end, now),
            };
            match order {
                Some(HealthAction::Probe(_)) => asked = Some(now),
                Some(HealthAction::Eject) => {
                    let failed = matches!(input, Input::Probed(ProbeResult::Failed));
                    let silent = asked.is_some_and(|at| now - at >= limits::PROBE_TIMEOUT);
                    prop_assert!(before == HealthState::Suspect && (failed || silent), "{input:?}");
                }
                Some(HealthAction::Readmit) => {
                    prop_assert!(before == HealthState::Ejected && matches!(input, Input::Probed(ProbeResult::Alive)));
                }
                None => {}
            }
            if matches!(input, Input::Probed(_)) { asked = None; }
            prop_assert!(before != HealthState::Ejected || health.state() == HealthState::Ejected
                || order == Some(HealthAction::Readmit), "device left the ejected state without being readmitted");
        }
    }

    #[test]
    fn slow_calls_never_eject_device_that_passes_probes(timeouts in 1..2_000u32, every in 1..1_500u64) {
        let (mut health, mut now) = (Health::new(), Instant::now());
        for number in 0..timeouts {
            now += Duration::from_millis(every);
            let order = if number % 5 == 4 { health.tick(Some(now), now) } else { health.timed_out(now) };
            match order {
                Some(HealthAction::Probe(_)) => prop_assert_eq!(health.probed(ProbeResult::Alive, now), None),
                Some(order) => prop_assert!(false, "{order:?}"),
                None => {}
            }
        }
        prop_assert_ne!(health.state(), HealthState::Ejected);
    }
}
