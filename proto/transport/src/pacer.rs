//! Rate limiting with the generic cell rate algorithm (GCRA; ITU-T I.371, annex A).
//!
//! Each operation costs a duration, usually the inverse of the rate. The costs add up to a backlog,
//! which drains as time passes. A limiter refuses or delays operations while the backlog exceeds
//! its burst allowance. This is equivalent to a token bucket, but needs only one timestamp.

use std::time::Duration;

use tokio::time::Instant;

/// The state of one rate limit.
#[derive(Debug, Default, Clone)]
pub struct Pacer {
    /// When the backlog will have drained (GCRA's theoretical arrival time).
    drained_at: Option<Instant>,
}

impl Pacer {
    pub(crate) const IDLE: Self = Self { drained_at: None };

    /// Returns the part of the charged costs that has not drained by `now`.
    #[inline]
    pub fn backlog(&self, now: Instant) -> Duration {
        self.drained_at.map_or(Duration::ZERO, |at| at.saturating_duration_since(now))
    }

    /// Adds `cost` to the backlog.
    #[inline]
    pub fn charge(&mut self, cost: Duration, now: Instant) {
        self.drained_at = Some(self.drained_at.map_or(now, |at| at.max(now)) + cost);
    }
}
