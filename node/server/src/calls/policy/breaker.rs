//! Circuit breakers, which refuse calls for a while after too many device failures.
//!
//! A breaker is local to one node and has three phases:
//!
//! - Closed: calls pass, and their results are counted in a sliding `window`. The breaker opens
//!   when the window holds at least `min_calls` calls, of which `failure_percent` have failed.
//! - Open: calls are refused until `pause` has elapsed.
//! - Half-open: up to `BREAKER_PROBES` calls pass. The breaker closes if all of them succeed, and
//!   opens again as soon as one fails.
//!
//! Only failures that are attributable to a device count, so that a caller cannot open a breaker
//! with bad requests or short deadlines.

use std::time::Duration;

use parking_lot::Mutex;
use rollcall_proto::{api, duration::from_proto};
use rollcall_router::{Failure, Reason, Reply, Stage};

use super::accounts::Account;
use crate::{calls::InvalidField, limits::BREAKER_PROBES};

/// The configuration of a `breaker` rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct BreakerConfig {
    failure_percent: u32,
    min_calls: u32,
    window: Duration,
    pause: Duration,
    pub(super) each_action: bool,
    /// A manual override that forces the breaker open (`true`) or closed (`false`).
    pub(super) forced_open: Option<bool>,
}

impl BreakerConfig {
    pub(super) fn read(rule: &api::BreakerRule) -> Result<Self, InvalidField> {
        let forced_open = rule.open;
        if !(1..=100).contains(&rule.failure_percent) && (rule.failure_percent != 0 || forced_open.is_none())
        {
            return Err(InvalidField::new("failure_percent", "must be between 1 and 100"));
        }
        let time = |field: &'static str, given, default: Duration, min_time: Duration, max_time: Duration| {
            let Some(given): Option<prost_types::Duration> = given else { return Ok(default) };
            let time = from_proto(given).filter(|time| (min_time..=max_time).contains(time));
            time.ok_or_else(|| {
                let show = humantime::format_duration;
                InvalidField::new(field, format!("must be between {} and {}", show(min_time), show(max_time)))
            })
        };
        let second = Duration::from_secs(1);
        Ok(Self {
            failure_percent: rule.failure_percent,
            min_calls: if rule.min_calls == 0 { 20 } else { rule.min_calls },
            window: time("window", rule.window, 10 * second, second, 600 * second)?,
            pause: time("pause", rule.pause, 5 * second, second / 10, 3_600 * second)?,
            each_action: rule.each_action,
            forced_open,
        })
    }
}

/// How much time a call had, compared with the default timeout of its group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TimeAllowed {
    /// Enough for a healthy device.
    Full,
    /// The caller chose a shorter deadline, so a timeout is no evidence against the device.
    Short,
}

impl TimeAllowed {
    /// Classifies a call's time budget. `remaining` is measured at admission, so a slow upload
    /// shortens it too. The 10% tolerance covers callers that request the default timeout and lose
    /// some of it in transit.
    pub(super) fn of(remaining: Duration, default_timeout: Duration) -> Self {
        if remaining >= default_timeout - default_timeout / 10 { Self::Full } else { Self::Short }
    }
}

/// Classifies a result as a device failure (`true`), a success (`false`) or neither (`None`).
///
/// Devices that are at capacity or not connected, and errors by the caller, count as neither.
pub(super) fn has_failed(result: &Result<Reply, Failure>, time: TimeAllowed) -> Option<bool> {
    let Err(failure) = result else { return Some(false) };
    let is_device_failure = matches!(
        failure.reason,
        Reason::DeviceError | Reason::DeviceLost | Reason::DeviceEjected | Reason::SiteLost
    );
    let is_timeout = time == TimeAllowed::Full
        && failure.reason == Reason::Deadline
        && matches!(failure.stage, Some(Stage::Device | Stage::Write));
    (is_device_failure || is_timeout).then_some(true)
}

/// The number of buckets in the sliding window.
const BUCKETS: usize = 10;

/// The state of a breaker for one group, or for one action of a group.
#[derive(Debug, Default)]
pub(super) struct Breaker(Mutex<State>);

#[derive(Debug, Clone, Default)]
struct State {
    phase: Phase,
    buckets: [Bucket; BUCKETS],
    /// The time by which all counted calls have left the window and any pause has ended.
    relevant_until: Duration,
}

#[derive(Debug, Clone, Copy, Default)]
enum Phase {
    /// Calls pass and are counted.
    #[default]
    Closed,
    /// Calls are refused.
    Open { until: Duration },
    /// `left` more probes may pass, and `answered` probes have succeeded.
    HalfOpen { left: u32, answered: u32, since: Duration },
}

/// Whether a breaker admitted a call normally or as a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AdmittedAs {
    /// The breaker was closed.
    Usual,
    /// The call is a probe of a half-open breaker.
    Probe,
}

/// One bucket of the sliding window.
#[derive(Debug, Clone, Copy, Default)]
struct Bucket {
    /// The bucket's start time divided by the bucket length.
    number: u128,
    calls: u32,
    failed: u32,
}

impl Breaker {
    /// Returns an independent breaker in the same state.
    pub(super) fn snapshot(&self) -> Self {
        Self(Mutex::new(self.0.lock().clone()))
    }

    /// Returns whether the breaker has opened, has not closed again, and is not idle.
    pub(super) fn is_open(&self, now: Duration) -> bool {
        let state = self.0.lock();
        !matches!(state.phase, Phase::Closed) && now < state.relevant_until
    }

    /// Admits a call, which must later be reported to [`Self::ended`]. All `now` values must be
    /// relative to the same instant.
    ///
    /// # Errors
    /// Returns the delay before a retry if the breaker is open or has no probes left.
    pub(super) fn begin(&self, config: &BreakerConfig, now: Duration) -> Result<AdmittedAs, Duration> {
        match config.forced_open {
            Some(true) => return Err(config.pause),
            Some(false) => return Ok(AdmittedAs::Usual),
            None => {}
        }
        let mut state = self.0.lock();
        let is_over = match state.phase {
            Phase::Closed => return Ok(AdmittedAs::Usual),
            Phase::Open { until } if now < until => return Err(until - now),
            Phase::Open { .. } => true,
            // Slow or abandoned probes must not block the breaker forever, so start new ones.
            Phase::HalfOpen { left: 0, since, .. } => now >= since + config.pause,
            Phase::HalfOpen { left, answered, since } => {
                state.phase = Phase::HalfOpen { left: left - 1, answered, since };
                return Ok(AdmittedAs::Probe);
            }
        };
        if !is_over {
            return Err(config.pause);
        }
        state.phase = Phase::HalfOpen { left: BREAKER_PROBES - 1, answered: 0, since: now };
        Ok(AdmittedAs::Probe)
    }

    /// Records the result of an admitted call. Returns whether it opened the breaker.
    pub(super) fn ended(
        &self,
        config: &BreakerConfig,
        admitted_as: AdmittedAs,
        has_failed: Option<bool>,
        now: Duration,
    ) -> bool {
        if config.forced_open.is_some() {
            return false;
        }
        let mut state = self.0.lock();
        let opens = match (state.phase, has_failed) {
            (Phase::Open { .. }, _) | (Phase::Closed, None) => false,
            // The call started before the breaker opened, so it is not a probe.
            (Phase::HalfOpen { .. }, _) if admitted_as == AdmittedAs::Usual => false,
            (Phase::Closed, Some(has_failed)) => state.count(config, has_failed, now),
            (Phase::HalfOpen { left, answered, since }, None) => {
                state.phase = Phase::HalfOpen { left: left + 1, answered, since };
                false
            }
            (Phase::HalfOpen { .. }, Some(true)) => true,
            (Phase::HalfOpen { left, answered, since }, Some(false)) => {
                let answered = answered + 1;
                state.phase = if answered < BREAKER_PROBES {
                    Phase::HalfOpen { left, answered, since }
                } else {
                    Phase::Closed
                };
                false
            }
        };
        if opens {
            *state = State { phase: Phase::Open { until: now + config.pause }, ..State::default() };
        }
        if has_failed.is_some() {
            let pause = if opens { config.pause } else { Duration::ZERO };
            state.relevant_until = state.relevant_until.max(now + pause + config.window);
        }
        opens
    }
}

impl Account for Breaker {
    fn is_idle(&self, now: Duration) -> bool {
        self.0.lock().relevant_until <= now
    }
}

impl State {
    /// Adds a result to the window. Returns whether it is a failure that reaches the threshold.
    fn count(&mut self, config: &BreakerConfig, has_failed: bool, now: Duration) -> bool {
        let number = now.as_nanos() / (config.window / BUCKETS as u32).as_nanos().max(1);
        let bucket = &mut self.buckets[(number % BUCKETS as u128) as usize];
        if bucket.number != number {
            *bucket = Bucket { number, ..Bucket::default() };
        }
        bucket.calls += 1;
        bucket.failed += u32::from(has_failed);
        let recent = || {
            let is_recent =
                |bucket: &&Bucket| bucket.number <= number && bucket.number + BUCKETS as u128 > number;
            self.buckets.iter().filter(is_recent)
        };
        let calls: u64 = recent().map(|bucket| u64::from(bucket.calls)).sum();
        let failed: u64 = recent().map(|bucket| u64::from(bucket.failed)).sum();
        let is_enough = calls >= u64::from(config.min_calls);
        has_failed && is_enough && failed * 100 >= calls * u64::from(config.failure_percent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn breaker_is_idle_only_after_window_and_cooldown() {
        let rule = api::BreakerRule { failure_percent: 50, min_calls: 2, ..Default::default() };
        let (config, breaker) = (BreakerConfig::read(&rule).unwrap(), Breaker::default());
        assert!(breaker.is_idle(Duration::ZERO));
        assert!(!breaker.ended(&config, AdmittedAs::Usual, Some(true), Duration::ZERO));
        assert!(!breaker.is_idle(9 * SECOND) && breaker.is_idle(10 * SECOND));
        assert!(breaker.ended(&config, AdmittedAs::Usual, Some(true), SECOND));
        assert!(!breaker.is_idle(15 * SECOND) && breaker.is_idle(16 * SECOND));
    }
}
