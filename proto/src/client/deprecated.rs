//! Deprecated aliases for renamed types.

use super::RetryDecision;

/// Renamed to [`RetryDecision`].
#[deprecated(note = "renamed to `RetryDecision`")]
pub type Verdict = RetryDecision;

#[cfg(test)]
mod tests {
    #[test]
    #[expect(deprecated, reason = "the test covers the deprecated names")]
    fn a_retry_decision_still_goes_by_its_old_name() {
        use crate::client::{RetryDecision, Verdict};
        assert_eq!(Verdict::Final, RetryDecision::Final);
    }
}
