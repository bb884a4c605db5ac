//! Aggregates the results of a test. Each call is recorded once, when it completes.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use serde::{Deserialize, Serialize};

use super::{
    latencies::Latencies,
    limits::{REASONS, TARGETS},
    moments::TimeSeries,
};

/// The failure reason of calls that were due but never sent because of the in-flight limit.
const NOT_SENT: &str = "NOT_SENT";
/// The name under which targets and reasons are aggregated once their number exceeds the limit.
const OTHER: &str = "_other";

/// A completed call.
#[derive(Debug, Clone)]
pub struct EndedCall {
    /// The group and action that were called.
    pub target: Arc<str>,
    /// The time at which the call was scheduled to be sent, relative to the start of the test.
    pub due: Duration,
    /// The time from `due` until the call was sent.
    pub late: Duration,
    /// The time from `due` until the call completed.
    pub took: Duration,
    /// The size of the request payload.
    pub bytes: usize,
    pub result: Result<Reply, CallFailure>,
}

/// The parts of a reply that the statistics need.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Reply {
    /// The size of the reply payload.
    pub bytes: usize,
    /// The call's total time as measured by the node that received it from the caller.
    pub in_cluster: Option<Duration>,
    /// The part of `in_cluster` spent on the device, including the round trip to it.
    pub at_device: Option<Duration>,
    /// Whether the reply came from a `fallback` rule instead of a device in the called group.
    pub is_fallback: bool,
}

/// The reason and outcome of a failed call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallFailure {
    /// The reason's name, or the gRPC code's name if no node gave a reason.
    pub reason: String,
    /// Whether the device ran the call, such as `NOT_EXECUTED`.
    pub outcome: String,
}

/// The number of failures with one reason and outcome.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailureCount {
    pub reason: String,
    pub outcome: String,
    pub calls: u64,
}

/// Statistics for a subset of the calls: one target or one interval.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct CallStats {
    pub answered: u64,
    pub failed: u64,
    #[serde(default)]
    pub fallbacks: u64,
    /// Latencies of successful calls, measured from their due times.
    pub latencies: Latencies,
}

/// Statistics for all calls of a test.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Measurements {
    pub answered: u64,
    /// The number of replies from `fallback` rules. They count neither as successes nor as
    /// failures, and their latency is not recorded.
    #[serde(default)]
    pub fallbacks: u64,
    pub failures: Vec<FailureCount>,
    pub sent_bytes: u64,
    pub received_bytes: u64,
    /// Latencies of successful calls, measured from their due times.
    pub latencies: Latencies,
    /// Latencies as measured by the nodes that received the calls from the caller.
    pub in_cluster: Latencies,
    /// Time spent on the device, including the round trip to it.
    pub at_device: Latencies,
    /// The delay from each call's due time until the call was sent.
    pub late: Latencies,
    pub targets: BTreeMap<String, CallStats>,
    /// Statistics per time interval. A call belongs to the interval that contains its due time.
    pub moments: TimeSeries,
}

impl Default for Measurements {
    fn default() -> Self {
        Self {
            answered: 0,
            fallbacks: 0,
            failures: Vec::new(),
            sent_bytes: 0,
            received_bytes: 0,
            latencies: Latencies::of_whole(),
            in_cluster: Latencies::of_whole(),
            at_device: Latencies::of_whole(),
            late: Latencies::of_whole(),
            targets: BTreeMap::new(),
            moments: TimeSeries::default(),
        }
    }
}

impl CallStats {
    fn add(&mut self, call: &EndedCall) {
        match call.result {
            Ok(answer) if answer.is_fallback => self.fallbacks += 1,
            Ok(_) => {
                self.answered += 1;
                self.latencies.add(call.took);
            }
            Err(_) => self.failed += 1,
        }
    }

    /// Merges `other` into these statistics.
    pub fn join(&mut self, other: &Self) {
        self.answered += other.answered;
        self.failed += other.failed;
        self.fallbacks += other.fallbacks;
        self.latencies.join(&other.latencies);
    }
}

impl Measurements {
    /// Records a call. `start` is the start of the test in Unix seconds.
    pub fn add(&mut self, call: &EndedCall, start: u64) {
        self.sent_bytes += call.bytes as u64;
        self.late.add(call.late);
        match &call.result {
            Ok(answer) if answer.is_fallback => self.fallbacks += 1,
            Ok(answer) => {
                self.answered += 1;
                self.received_bytes += answer.bytes as u64;
                self.latencies.add(call.took);
                answer.in_cluster.iter().for_each(|time| self.in_cluster.add(*time));
                answer.at_device.iter().for_each(|time| self.at_device.add(*time));
            }
            Err(failure) => self.add_failures(&failure.reason, &failure.outcome, 1),
        }
        self.target(&call.target).add(call);
        self.moments.part(start + call.due.as_secs()).add(call);
    }

    /// Records `calls` calls that were due in the Unix second `second` but never sent.
    pub fn add_not_sent(&mut self, second: u64, calls: u64) {
        if calls > 0 {
            self.add_failures(NOT_SENT, "NOT_EXECUTED", calls);
            self.moments.part(second).failed += calls;
        }
    }

    /// Merges `other` into these statistics.
    pub fn join(&mut self, other: &Self) {
        self.answered += other.answered;
        self.fallbacks += other.fallbacks;
        self.sent_bytes += other.sent_bytes;
        self.received_bytes += other.received_bytes;
        for failure in &other.failures {
            self.add_failures(&failure.reason, &failure.outcome, failure.calls);
        }
        for (mine, others) in [
            (&mut self.latencies, &other.latencies),
            (&mut self.in_cluster, &other.in_cluster),
            (&mut self.at_device, &other.at_device),
            (&mut self.late, &other.late),
        ] {
            mine.join(others);
        }
        other.targets.iter().for_each(|(name, part)| self.target(name).join(part));
        self.moments.join(&other.moments);
    }

    /// Returns the number of failed calls.
    pub fn failed(&self) -> u64 {
        self.failures.iter().map(|failure| failure.calls).sum()
    }

    /// Returns the number of completed calls, whatever their result.
    pub fn ended(&self) -> u64 {
        self.answered + self.fallbacks + self.failed()
    }

    fn add_failures(&mut self, reason: &str, outcome: &str, calls: u64) {
        let (mut reason, mut outcome) = (reason, outcome);
        loop {
            let known = self.failures.iter_mut().find(|one| one.reason == reason && one.outcome == outcome);
            if let Some(known) = known {
                known.calls += calls;
                return;
            }
            if self.failures.len() < REASONS || reason == OTHER {
                let (reason, outcome) = (reason.to_owned(), outcome.to_owned());
                return self.failures.push(FailureCount { reason, outcome, calls });
            }
            (reason, outcome) = (OTHER, "UNKNOWN");
        }
    }

    fn target(&mut self, name: &str) -> &mut CallStats {
        let has_capacity = self.targets.len() < TARGETS || self.targets.contains_key(name);
        let name = if has_capacity { name } else { OTHER };
        self.targets.entry(name.to_owned()).or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(target: &str, due_ms: u64, result: Result<u64, &str>) -> EndedCall {
        EndedCall {
            target: target.into(),
            due: Duration::from_millis(due_ms),
            late: Duration::ZERO,
            took: Duration::from_millis(result.unwrap_or(9_000)),
            bytes: 10,
            result: match result {
                Ok(_) => {
                    Ok(Reply { bytes: 3, in_cluster: Some(Duration::from_millis(1)), ..Reply::default() })
                }
                Err(reason) => Err(CallFailure { reason: reason.into(), outcome: "NOT_EXECUTED".into() }),
            },
        }
    }

    fn of(calls: &[EndedCall]) -> Measurements {
        let mut measured = Measurements::default();
        calls.iter().for_each(|call| measured.add(call, 1_000));
        measured
    }

    #[test]
    fn each_call_is_counted_once_per_breakdown() {
        let calls = [
            call("a/x", 0, Ok(2)),
            call("a/x", 1_500, Err("DEVICE_BUSY")),
            call("b/x", 1_900, Ok(4)),
            call("b/x", 1_901, Err("DEVICE_BUSY")),
        ];
        let mut measured = of(&calls);
        measured.add_not_sent(1_002, 1);
        assert_eq!((measured.answered, measured.failed(), measured.ended()), (2, 3, 5));
        assert_eq!((measured.sent_bytes, measured.received_bytes), (40, 6));
        let failures: Vec<_> = measured.failures.iter().map(|one| (&*one.reason, one.calls)).collect();
        assert_eq!(failures, [("DEVICE_BUSY", 2), (NOT_SENT, 1)]);
        let (a, b) = (&measured.targets["a/x"], &measured.targets["b/x"]);
        assert_eq!((a.answered, a.failed, b.answered, b.failed), (1, 1, 1, 1));
        let longest = measured.latencies.percentile(1.0).unwrap();
        assert_eq!(longest.as_millis(), 4, "failed calls should not contribute latencies");
        let moments: Vec<_> =
            measured.moments.iter().map(|(at, part)| (at, part.answered, part.failed)).collect();
        assert_eq!(moments, [(1_000, 1, 0), (1_001, 1, 2), (1_002, 0, 1)]);
    }

    #[test]
    fn fallback_replies_are_counted_separately() {
        let fallback =
            EndedCall { result: Ok(Reply { is_fallback: true, ..Reply::default() }), ..call("a", 0, Ok(9)) };
        let mut measured = of(&[call("a", 0, Ok(2))]);
        measured.join(&of(&[fallback]));
        assert_eq!(
            (measured.answered, measured.fallbacks, measured.failed(), measured.ended()),
            (1, 1, 0, 2)
        );
        assert_eq!((measured.targets["a"].answered, measured.targets["a"].fallbacks), (1, 1));
        assert!(measured.latencies.percentile(1.0).unwrap() < Duration::from_millis(3));
    }

    #[test]
    fn joined_measurements_equal_single_measurement() {
        let result = |number: u64| if number.is_multiple_of(3) { Err("DEVICE_BUSY") } else { Ok(number) };
        let calls: Vec<_> = (0..40).map(|number| call("a", 300 * number, result(number))).collect();
        let mut joined = of(&calls[..13]);
        joined.join(&of(&calls[13..]));
        assert_eq!(joined, of(&calls));
    }

    #[test]
    fn excess_targets_and_failure_reasons_share_one_entry() {
        let mut measured = Measurements::default();
        for number in 0..2_000 {
            measured.add(&call(&number.to_string(), 0, Err(&format!("R{number}"))), 0);
        }
        assert_eq!((measured.targets.len(), measured.failures.len()), (TARGETS + 1, REASONS + 1));
        assert_eq!(measured.failed(), 2_000);
        assert_eq!(measured.targets.values().map(|part| part.failed).sum::<u64>(), 2_000);
    }
}
