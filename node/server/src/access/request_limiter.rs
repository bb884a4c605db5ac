//! Rate-limits the requests that are not calls: reads, watches and administration.

use std::{sync::Arc, time::Duration};

use metrics::counter;

use crate::{rate_limit::RateLimiter, telemetry::metric_names::RATE_LIMITED};

/// Applies `caller_rate` to requests other than calls. Cheap to clone.
///
/// The budget is separate from that of calls, so excessive reads do not block a caller's calls, and
/// a caller whose calls are throttled can still investigate why.
#[derive(Debug, Clone, Default)]
pub struct RequestRateLimiter {
    per_second: u32,
    /// `None` if there is no limit.
    callers: Option<Arc<RateLimiter>>,
}

impl RequestRateLimiter {
    /// Allows each caller `per_second` requests per second (0 means unlimited).
    pub fn new(per_second: u32) -> Self {
        Self { per_second, callers: (per_second > 0).then(Arc::default) }
    }

    /// Charges one request to the caller `name`.
    ///
    /// # Errors
    /// Returns the delay before a retry if the rate is exceeded.
    pub(super) fn take(&self, name: &str) -> Result<(), Duration> {
        let Some(callers) = &self.callers else { return Ok(()) };
        callers.take(&callers.usage(name), self.per_second).inspect_err(|_| {
            counter!(RATE_LIMITED, "limit" => "caller_rate").increment(1);
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn rate_limit_applies_per_caller() {
        let limiter = RequestRateLimiter::new(5);
        let answered = (0..100).filter(|_| limiter.take("greedy").is_ok()).count();
        assert_eq!(answered, 5);
        assert!(limiter.take("other").is_ok());
        let unlimited = RequestRateLimiter::new(0);
        assert!((0..100).all(|_| unlimited.take("greedy").is_ok()));
    }
}
