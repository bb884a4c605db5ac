//! Rate and concurrency limits keyed by name, such as a caller or group.
//!
//! Rates use the generic cell rate algorithm (GCRA; ITU-T I.371, annex A), whose only state is a
//! theoretical arrival time. Each request advances that time by `1 / rate`, and is refused if this
//! would put it more than the burst duration ahead of the clock. The state fits in one atomic, so
//! charging a request is lock-free.
//!
//! The `governor` crate implements the same algorithm, but it does not count requests in flight,
//! and its tables are unbounded, so untrusted names could exhaust memory. A limit that has a single
//! owner, or is behind a lock anyway, uses [`rollcall_transport::Pacer`] instead.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use tokio::time::Instant;

use crate::{
    limits::{RATE_BURST, RATE_TABLE_ENTRIES},
    name_table::NameTable,
};

/// The state of one rate limit. All times are nanoseconds since a common instant.
#[derive(Debug, Default)]
pub(crate) struct Rate {
    /// The theoretical arrival time, at which the full burst is available again.
    due_ns: AtomicU64,
}

impl Rate {
    /// Charges one request, limited to `per_second` (0 means unlimited). Up to `burst` worth of
    /// requests may arrive together.
    ///
    /// # Errors
    /// Returns the delay before a retry if the rate is exceeded.
    pub(crate) fn take(&self, per_second: u32, burst: Duration, now_ns: u64) -> Result<(), Duration> {
        let Some(interval) = Duration::from_secs(1).checked_div(per_second) else { return Ok(()) };
        let next = |due_ns| advance(due_ns, interval, burst, now_ns);
        let taken = self.due_ns.fetch_update(Relaxed, Relaxed, |due_ns| next(due_ns).ok());
        taken.or_else(next).map(drop)
    }

    /// Like [`Self::take`], but does not charge the request.
    pub(crate) fn check(&self, per_second: u32, burst: Duration, now_ns: u64) -> Result<(), Duration> {
        let Some(interval) = Duration::from_secs(1).checked_div(per_second) else { return Ok(()) };
        advance(self.due_ns.load(Relaxed), interval, burst, now_ns).map(drop)
    }

    /// Reverts a successful [`Self::take`], for a request that another limit has refused.
    pub(crate) fn refund(&self, per_second: u32) {
        let Some(interval) = Duration::from_secs(1).checked_div(per_second) else { return };
        let previous = |due_ns: u64| Some(due_ns.saturating_sub(nanoseconds(interval)));
        let _ = self.due_ns.fetch_update(Relaxed, Relaxed, previous);
    }

    /// Unconditionally charges `count` requests that another node admitted. The theoretical arrival
    /// time advances to at most `limit` ahead of `now_ns`.
    pub(crate) fn charge(&self, count: u32, per_second: u32, limit: Duration, now_ns: u64) {
        let Some(interval) = Duration::from_secs(1).checked_div(per_second) else { return };
        let (cost_ns, limit_ns) = (nanoseconds(interval.saturating_mul(count)), nanoseconds(limit));
        let next = |due_ns: u64| Some(due_ns.max(now_ns).saturating_add(cost_ns).min(now_ns + limit_ns));
        let _ = self.due_ns.fetch_update(Relaxed, Relaxed, next);
    }

    pub(crate) fn is_paid_off(&self, now_ns: u64) -> bool {
        self.due_ns.load(Relaxed) <= now_ns
    }
}

/// Returns the theoretical arrival time after one more request, or the delay until that request
/// would be within the limit.
fn advance(due_ns: u64, interval: Duration, burst: Duration, now_ns: u64) -> Result<u64, Duration> {
    let due_ns = due_ns.max(now_ns).saturating_add(nanoseconds(interval));
    match (due_ns - now_ns).saturating_sub(nanoseconds(burst)) {
        0 => Ok(due_ns),
        excess_ns => Err(Duration::from_nanos(excess_ns)),
    }
}

/// One name's rate state and number of requests in flight.
#[derive(Debug, Default)]
pub(crate) struct NameUsage {
    rate: Rate,
    in_flight: AtomicU32,
}

impl NameUsage {
    /// Adds a request in flight, limited to `limit` (0 means unlimited).
    ///
    /// # Errors
    /// Fails if the limit has been reached.
    pub(crate) fn begin(&self, limit: u32) -> Result<(), ()> {
        let next = |count: u32| (limit == 0 || count < limit).then(|| count.saturating_add(1));
        self.in_flight.fetch_update(Relaxed, Relaxed, next).map(drop).map_err(drop)
    }

    /// Returns whether [`Self::begin`] would succeed.
    pub(crate) fn has_slot(&self, limit: u32) -> bool {
        limit == 0 || self.in_flight.load(Relaxed) < limit
    }

    /// Reverts a successful [`RateLimiter::take`].
    pub(crate) fn refund(&self, per_second: u32) {
        self.rate.refund(per_second);
    }

    /// Releases `count` requests in flight.
    pub(crate) fn end(&self, count: u32) {
        self.in_flight.fetch_sub(count, Relaxed);
    }
}

/// A bounded table of usage by name.
#[derive(Debug)]
pub(crate) struct RateLimiter {
    began: Instant,
    names: NameTable<NameUsage>,
}

impl Default for RateLimiter {
    fn default() -> Self {
        Self { began: Instant::now(), names: NameTable::new(RATE_TABLE_ENTRIES) }
    }
}

impl RateLimiter {
    /// Returns the usage of `name`. An entry may be evicted if its full burst is available and it
    /// has no requests in flight.
    pub(crate) fn usage(&self, name: &str) -> Arc<NameUsage> {
        self.names.get(name, |usage| usage.rate.is_paid_off(self.now_ns()))
    }

    /// Charges one request to `usage`, limited to `per_second` (0 means unlimited).
    ///
    /// # Errors
    /// Returns the delay before a retry if the rate is exceeded.
    pub(crate) fn take(&self, usage: &NameUsage, per_second: u32) -> Result<(), Duration> {
        usage.rate.take(per_second, RATE_BURST, self.now_ns())
    }

    /// Like [`Self::take`], but does not charge the request.
    pub(crate) fn check(&self, usage: &NameUsage, per_second: u32) -> Result<(), Duration> {
        usage.rate.check(per_second, RATE_BURST, self.now_ns())
    }

    fn now_ns(&self) -> u64 {
        nanoseconds(self.began.elapsed())
    }
}

pub(crate) fn nanoseconds(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND_NS: u64 = 1_000_000_000;

    fn passed(rate: &Rate, at_ns: u64) -> usize {
        (0..100).filter(|_| rate.take(10, RATE_BURST, at_ns).is_ok()).count()
    }

    #[test]
    fn burst_is_admitted_then_rate_applies() {
        let rate = Rate::default();
        assert_eq!(passed(&rate, 0), 10);
        assert_eq!(passed(&rate, 3 * SECOND_NS / 10), 3);
        assert_eq!(passed(&rate, 60 * SECOND_NS), 10);
        assert_eq!(rate.take(10, RATE_BURST, 60 * SECOND_NS), Err(Duration::from_millis(100)));
        assert_eq!(rate.take(0, RATE_BURST, 60 * SECOND_NS), Ok(()), "rate 0 should mean unlimited");
    }

    #[test]
    fn retry_after_returned_delay_succeeds() {
        let rate = Rate::default();
        let mut now_ns = 0;
        for _ in 0..1_000 {
            if let Err(pause) = rate.take(7, RATE_BURST, now_ns) {
                now_ns += nanoseconds(pause);
                assert_eq!(rate.take(7, RATE_BURST, now_ns), Ok(()));
            }
        }
    }

    #[test]
    fn remote_usage_is_charged_up_to_bound() {
        let (rate, limit) = (Rate::default(), Duration::from_secs(5));
        rate.charge(15, 10, limit, 0);
        assert_eq!(passed(&rate, 0), 0);
        assert_eq!(passed(&rate, SECOND_NS), 5);
        rate.charge(u32::MAX, 1, limit, SECOND_NS);
        assert_eq!(passed(&rate, 6 * SECOND_NS), 10);
    }
}
