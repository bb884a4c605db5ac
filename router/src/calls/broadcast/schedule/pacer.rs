//! Rate limiter for the calls of a broadcast.
//!
//! Small bursts are allowed to compensate for coarse timer resolution.

use std::time::Duration;

use tokio::time::Instant;

#[derive(Debug)]
pub(crate) struct Pacer {
    interval: Duration,
    slack: Duration,
    rate: rollcall_transport::Pacer,
}

impl Pacer {
    /// Creates a pacer for `rate_per_second` calls (0 is treated as 1). A call may be sent up to
    /// `slack` ahead of its due time.
    pub(crate) fn new(rate_per_second: u32, slack: Duration) -> Self {
        Self { interval: Duration::from_secs(1) / rate_per_second.max(1), slack, rate: Default::default() }
    }

    /// Returns the earliest time for the next call, or `None` if it may be sent immediately.
    pub(crate) fn ready_at(&self, now: Instant) -> Option<Instant> {
        let delay = self.rate.backlog(now).saturating_sub(self.slack);
        (!delay.is_zero()).then(|| now + delay)
    }

    /// Records that a call was sent at `now`.
    pub(crate) fn sent(&mut self, now: Instant) {
        self.rate.charge(self.interval, now);
    }
}
