//! A retry budget, which keeps retries from amplifying an overload.

use std::sync::atomic::{AtomicU32, Ordering};

const TOKEN: u32 = 1_000;

/// A token bucket that calls fill and retries drain.
///
/// Tokens can be spent in two ways:
///
/// - [`Self::take`] spends one token per retry, which limits retries to a fixed share of the load.
/// - [`Self::charge`] follows gRFC A6
///   (<https://github.com/grpc/proposal/blob/master/A6-client-retries.md>): each failure costs a
///   token, and retries stop while the bucket is at most half full.
#[derive(Debug)]
pub struct RetryBudget {
    milli: AtomicU32,
    max_milli: u32,
    earns_milli: u32,
}

impl RetryBudget {
    /// Creates a full bucket of `tokens` tokens. [`Self::earn`] adds `earns_milli` thousandths of a
    /// token.
    #[must_use]
    pub fn new(tokens: u32, earns_milli: u32) -> Self {
        let max_milli = tokens.saturating_mul(TOKEN);
        Self { milli: AtomicU32::new(max_milli), max_milli, earns_milli }
    }

    /// Adds the fraction of a token that one call earns. Skips the atomic write while the bucket is
    /// full, which is the usual case.
    pub fn earn(&self) {
        if self.milli.load(Ordering::Relaxed) < self.max_milli {
            let earned = |milli: u32| Some(milli.saturating_add(self.earns_milli).min(self.max_milli));
            // Cannot fail, because the closure always returns `Some`.
            let _ = self.milli.fetch_update(Ordering::Relaxed, Ordering::Relaxed, earned);
        }
    }

    /// Returns true if at least one token is available.
    pub fn has_token(&self) -> bool {
        self.milli.load(Ordering::Relaxed) >= TOKEN
    }

    /// Takes a token for one retry, or returns false if there is none.
    pub fn take(&self) -> bool {
        let less = |milli: u32| milli.checked_sub(TOKEN);
        self.milli.fetch_update(Ordering::Relaxed, Ordering::Relaxed, less).is_ok()
    }

    /// Takes a token for a failure. Returns true if the bucket is still more than half full, so
    /// that the call may be retried.
    pub fn charge(&self) -> bool {
        let spent = |milli: u32| Some(milli.saturating_sub(TOKEN));
        let before = self.milli.fetch_update(Ordering::Relaxed, Ordering::Relaxed, spent);
        before.is_ok_and(|before| before.saturating_sub(TOKEN) > self.max_milli / 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn budget_allows_retrying_one_fifth_of_calls() {
        let budget = RetryBudget::new(10, 200);
        assert_eq!((0..100).filter(|_| budget.take()).count(), 10);
        assert!(!budget.has_token());
        let retried = |_: &u32| {
            budget.earn();
            budget.take()
        };
        assert_eq!((0..1_000).filter(retried).count(), 200);
    }

    #[test]
    fn retries_stop_at_half_of_token_capacity() {
        let budget = RetryBudget::new(10, 100);
        let retried = (0..100).filter(|_| budget.charge()).count();
        assert_eq!(retried, 4, "retries should stop at five of ten tokens");
        (0..50).for_each(|_| budget.earn());
        assert!(!budget.charge(), "retry should be denied after refilling to only five tokens");
        (0..1_000).for_each(|_| budget.earn());
        assert_eq!((0..100).filter(|_| budget.charge()).count(), 4, "budget should be capped at ten tokens");
    }

    #[test]
    fn steady_ten_percent_failure_rate_is_always_retried() {
        let budget = RetryBudget::new(10, 100);
        for _ in 0..1_000 {
            assert!(budget.charge());
            (0..10).for_each(|_| budget.earn());
        }
    }
}
