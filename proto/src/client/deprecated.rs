//! Deprecated aliases for renamed types.

use super::RetryDecision;

/// Renamed to [`RetryDecision`].
#[deprecated(note = "renamed to `RetryDecision`")]
pub type Verdict = RetryDecision;

#[cfg(test)]
mod tests {
    #[test]
    #[expect(deprecated, reason = "the test covers the deprecated names")]
    fn deprecated_verdict_aliases_retry_decision() {
        use crate::client::{RetryDecision, Verdict};
        assert_eq!(Verdict::Final, RetryDecision::Final);
    }
}
