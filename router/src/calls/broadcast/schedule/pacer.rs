//! Rate limiter for the calls of a broadcast.
//!
//! Implements the generic cell rate algorithm (ITU-T I.371, annex A), which stores a single
//! timestamp instead of a token bucket that needs refilling. Small bursts are allowed to compensate
//! for coarse timer resolution.

use std::time::Duration;

use tokio::time::Instant;

#[derive(Debug)]
pub(crate) struct Pacer {
    interval: Duration,
    slack: Duration,
    /// When the next call would be due at a perfectly even rate (GCRA's theoretical arrival time).
    due: Option<Instant>,
}

impl Pacer {
    /// Creates a pacer for `rate_per_second` calls (0 is treated as 1). A call may be sent up to
    /// `slack` ahead of its due time.
    pub(crate) fn new(rate_per_second: u32, slack: Duration) -> Self {
        Self { interval: Duration::from_secs(1) / rate_per_second.max(1), slack, due: None }
    }

    /// Returns the earliest time for the next call, or `None` if it may be sent immediately.
    pub(crate) fn ready_at(&self, now: Instant) -> Option<Instant> {
        self.due.filter(|due| *due > now + self.slack).map(|due| due - self.slack)
    }

    /// Records that a call was sent at `now`.
    pub(crate) fn sent(&mut self, now: Instant) {
        self.due = Some(self.due.map_or(now, |due| due.max(now)) + self.interval);
    }
}
