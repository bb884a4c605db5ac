//! Limits the work that a connection can cause without valid credentials.
//!
//! It caps the concurrent requests that need no credentials (health checks and enrolment), and
//! throttles authentication after repeated failures, which slows down guessing and bounds the cost
//! of verifying signatures.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed},
    },
    time::Instant,
};

use crate::limits::{BAD_CREDENTIALS, BAD_CREDENTIALS_INTERVAL, UNAUTHENTICATED_REQUESTS};

/// The counters of one connection.
#[derive(Debug)]
pub(crate) struct UnauthenticatedLimiter {
    /// The number of unauthenticated requests in progress.
    requests: AtomicU32,
    /// The number of failed authentication attempts.
    failures: AtomicU32,
    /// True once any attempt has succeeded, which disables throttling. A proxy's connection carries
    /// many callers, and one caller with bad credentials must not lock out the rest.
    is_proven: AtomicBool,
    since: Instant,
    /// When the next throttled attempt is allowed, in milliseconds after `since`.
    next_ms: AtomicU64,
}

impl UnauthenticatedLimiter {
    pub(crate) fn new() -> Self {
        let [requests, failures] = [0, 0].map(AtomicU32::new);
        Self {
            requests,
            failures,
            since: Instant::now(),
            next_ms: AtomicU64::default(),
            is_proven: AtomicBool::default(),
        }
    }

    /// Counts a request until the returned guard is dropped. Returns `None` if there are too many.
    pub(crate) fn admit(self: &Arc<Self>) -> Option<UnauthenticatedRequest> {
        if self.requests.fetch_add(1, Relaxed) < UNAUTHENTICATED_REQUESTS {
            return Some(UnauthenticatedRequest(Some(Arc::clone(self))));
        }
        self.requests.fetch_sub(1, Relaxed);
        None
    }

    /// Records the result of an authentication attempt.
    pub(crate) fn checked(&self, accepted: bool) {
        if !accepted {
            self.failures.fetch_add(1, Relaxed);
        } else if !self.is_proven.load(Relaxed) {
            self.is_proven.store(true, Relaxed);
        }
    }

    /// Returns true if new credentials may be verified now. While throttled, this consumes the
    /// current interval's attempt.
    pub(crate) fn may_check(&self) -> bool {
        if self.is_proven.load(Relaxed) || self.failures.load(Relaxed) < BAD_CREDENTIALS {
            return true;
        }
        let now = u64::try_from(self.since.elapsed().as_millis()).unwrap_or(u64::MAX);
        let next = self.next_ms.load(Relaxed);
        let pause = BAD_CREDENTIALS_INTERVAL.as_millis() as u64;
        now >= next && self.next_ms.compare_exchange(next, now + pause, Relaxed, Relaxed).is_ok()
    }
}

/// Counts an unauthenticated request against its connection until it is dropped.
#[derive(Debug)]
pub struct UnauthenticatedRequest(pub(crate) Option<Arc<UnauthenticatedLimiter>>);

impl Drop for UnauthenticatedRequest {
    fn drop(&mut self) {
        if let Some(limiter) = &self.0 {
            limiter.requests.fetch_sub(1, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unauthenticated_requests_are_limited_per_connection() {
        let limiter = Arc::new(UnauthenticatedLimiter::new());
        let mut open: Vec<_> = (0..UNAUTHENTICATED_REQUESTS).map_while(|_| limiter.admit()).collect();
        assert_eq!(open.len(), UNAUTHENTICATED_REQUESTS as usize);
        assert!(limiter.admit().is_none());
        open.pop();
        assert!(limiter.admit().is_some());
    }

    #[test]
    fn bad_credentials_throttle_checks_until_one_succeeds() {
        let limiter = UnauthenticatedLimiter::new();
        let tried = (0..10 * BAD_CREDENTIALS).filter(|_| limiter.may_check()).map(|_| limiter.checked(false));
        assert_eq!(tried.count(), BAD_CREDENTIALS as usize + 1);
        limiter.checked(true);
        (0..10 * BAD_CREDENTIALS).for_each(|_| limiter.checked(false));
        assert!(limiter.may_check() && limiter.may_check());
    }
}
