//! Rate limiting for log lines.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use tokio::time::Instant;

use crate::{
    limits::RATE_BURST,
    rate_limit::{Rate, nanoseconds},
};

/// Limits the rate of a log, and counts the suppressed lines.
#[derive(Debug)]
pub(crate) struct LogRate {
    per_second: u32,
    burst: Duration,
    began: Instant,
    rate: Rate,
    suppressed: AtomicU64,
}

impl LogRate {
    /// Allows `per_second` lines per second. 0 suppresses all lines.
    pub(crate) fn new(per_second: u32) -> Self {
        Self::with_burst(per_second, RATE_BURST)
    }

    /// Like [`Self::new`], but allows `burst` worth of lines to be logged together.
    pub(crate) fn with_burst(per_second: u32, burst: Duration) -> Self {
        Self {
            per_second,
            burst,
            began: Instant::now(),
            rate: Rate::default(),
            suppressed: AtomicU64::new(0),
        }
    }

    /// Returns `None` if the next line must be suppressed, or else the number of lines suppressed
    /// since the previous one.
    pub(crate) fn next(&self) -> Option<u64> {
        self.next_at(nanoseconds(self.began.elapsed()))
    }

    fn next_at(&self, now_ns: u64) -> Option<u64> {
        if self.per_second == 0 || self.rate.take(self.per_second, self.burst, now_ns).is_err() {
            self.suppressed.fetch_add(1, Relaxed);
            return None;
        }
        Some(self.suppressed.swap(0, Relaxed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND_NS: u64 = 1_000_000_000;

    #[test]
    fn lines_are_rate_limited_and_report_suppressed_count() {
        let lines = LogRate::new(2);
        assert_eq!((lines.next_at(0), lines.next_at(0)), (Some(0), Some(0)));
        assert_eq!((lines.next_at(0), lines.next_at(0)), (None, None));
        assert_eq!(lines.next_at(SECOND_NS / 2), Some(2));
        assert_eq!(lines.next_at(SECOND_NS * 6 / 10), None);
        assert_eq!(LogRate::new(0).next_at(9 * SECOND_NS), None, "rate 0 should suppress all lines");
    }

    #[test]
    fn longer_burst_admits_more_lines() {
        let lines = LogRate::with_burst(2, Duration::from_secs(15));
        assert_eq!((0..100).filter_map(|_| lines.next_at(0)).count(), 30);
        assert_eq!(lines.next_at(SECOND_NS), Some(70));
    }
}
