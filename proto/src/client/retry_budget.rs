//! Retry throttling as in gRFC A6, which keeps retries from amplifying an overload.

/// A token bucket that limits retries. Each failed attempt takes one token, and each successful
/// call returns a fraction of one. Retries stop while the bucket is at most half full.
///
/// See
/// <https://github.com/grpc/proposal/blob/master/A6-client-retries.md#throttling-retry-attempts-and-hedged-rpcs>.
#[derive(Debug)]
pub struct RetryBudget(rollcall_session::RetryBudget);

impl RetryBudget {
    /// Creates a full bucket of `tokens` tokens. Each success returns `earns_milli` thousandths of
    /// a token.
    #[must_use]
    pub fn new(tokens: u32, earns_milli: u32) -> Self {
        Self(rollcall_session::RetryBudget::new(tokens, earns_milli))
    }

    /// Records a call that succeeded, or whose failure does not indicate a problem with the
    /// cluster.
    pub fn succeeded(&self) {
        self.0.earn();
    }

    /// Records a retryable failure, and returns true if the budget permits the retry.
    pub fn failed(&self) -> bool {
        self.0.charge()
    }
}
