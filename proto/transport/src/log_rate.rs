//! Rate limiting for log lines, so that a port scan or a reconnecting fleet cannot fill the disk.

use std::{collections::BTreeMap, mem, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{
    Pacer,
    limits::{LIMIT_LOG_INTERVAL, LOGGED_REFUSALS_PER_SECOND},
};

/// The limit for refusals in the audit log, which is process-wide.
pub static AUDITED_REFUSALS: LogRate = LogRate::new(LOGGED_REFUSALS_PER_SECOND);

/// Limits the rate of one kind of log line, and counts the suppressed lines.
#[derive(Debug)]
pub struct LogRate {
    /// The time between two lines at the sustained rate.
    interval: Duration,
    /// The backlog that the lines may build up.
    burst: Duration,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    pacer: Pacer,
    suppressed: u64,
}

impl LogRate {
    /// Allows `per_second` lines per second. 0 suppresses all lines.
    pub const fn new(per_second: u32) -> Self {
        Self::with_burst(per_second, Duration::from_secs(1))
    }

    /// Like [`Self::new`], but allows `burst` worth of lines to be logged together.
    pub const fn with_burst(per_second: u32, burst: Duration) -> Self {
        match Duration::from_secs(1).checked_div(per_second) {
            Some(interval) => Self::of(interval, burst),
            None => Self::of(Duration::MAX, burst),
        }
    }

    /// Allows one line per `interval`.
    pub const fn every(interval: Duration) -> Self {
        Self::of(interval, interval)
    }

    const fn of(interval: Duration, burst: Duration) -> Self {
        Self { interval, burst, state: Mutex::new(State { pacer: Pacer::IDLE, suppressed: 0 }) }
    }

    /// Returns `None` if the next line must be suppressed, or else the number of lines suppressed
    /// since the previous one.
    pub fn next(&self) -> Option<u64> {
        self.next_at(Instant::now())
    }

    fn next_at(&self, now: Instant) -> Option<u64> {
        let mut state = self.state.lock();
        if state.pacer.backlog(now).saturating_add(self.interval) > self.burst {
            state.suppressed += 1;
            return None;
        }
        state.pacer.charge(self.interval, now);
        Some(mem::take(&mut state.suppressed))
    }
}

/// Like [`LogRate::next`], with one line per [`LIMIT_LOG_INTERVAL`] for each listener and cause, so
/// that a port scan does not hide a fleet's problem. Both are constants, which bounds the table.
pub(crate) fn next_of_listener(listener: &'static str, cause: &'static str) -> Option<u64> {
    static RATES: Mutex<BTreeMap<(&str, &str), LogRate>> = Mutex::new(BTreeMap::new());
    RATES.lock().entry((listener, cause)).or_insert_with(|| LogRate::every(LIMIT_LOG_INTERVAL)).next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_rate_limited_and_report_suppressed_count() {
        let lines = LogRate::new(2);
        let start = Instant::now();
        let next = |millis| lines.next_at(start + Duration::from_millis(millis));
        assert_eq!([0, 0, 0, 0, 500, 600].map(next), [Some(0), Some(0), None, None, Some(2), None]);
        assert_eq!(LogRate::new(0).next(), None, "rate 0 should suppress all lines");
    }

    #[test]
    fn longer_burst_admits_more_lines() {
        let lines = LogRate::with_burst(2, Duration::from_secs(15));
        let start = Instant::now();
        assert_eq!((0..100).filter_map(|_| lines.next_at(start)).count(), 30);
        assert_eq!(lines.next_at(start + Duration::from_secs(1)), Some(70));
    }

    #[tokio::test(start_paused = true)]
    async fn each_cause_has_its_own_rate_limit_and_reports_what_it_left_out() {
        let next = |cause| next_of_listener("rate test", cause);
        assert_eq!(["a", "a", "a", "b"].map(next), [Some(0), None, None, Some(0)]);
        tokio::time::advance(LIMIT_LOG_INTERVAL).await;
        assert_eq!(next("a"), Some(2));
    }
}
