//! The retry policy, which depends on a failure's outcome as well as its status code.

use std::time::Duration;

use tonic::Code;

use super::CallError;
use crate::api::{Outcome, Reason};

/// Whether a failed attempt may be retried.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetryDecision {
    /// The call must not be retried.
    Final,
    /// The call may be retried through another node, after the delay if the server specified one.
    Again(Option<Duration>),
}

/// Decides whether a failed call may be retried. An `idempotent` call may be executed more than
/// once under its request id.
///
/// - `NOT_EXECUTED` is retried if the code is `UNAVAILABLE`, or if it is `RESOURCE_EXHAUSTED` and
///   the server specified a delay. Any other failure would recur.
/// - `UNKNOWN` is retried only if the call is idempotent and the device or the connection was lost,
///   never after a timeout or cancellation.
/// - `EXECUTED` is never retried.
#[must_use]
pub fn judge(error: &CallError, idempotent: bool) -> RetryDecision {
    if error.refuses_retry {
        return RetryDecision::Final;
    }
    let again = match error.outcome {
        Outcome::NotExecuted => match error.code {
            Code::Unavailable => true,
            Code::ResourceExhausted => error.retry_after.is_some(),
            _ => false,
        },
        Outcome::Unknown | Outcome::Unspecified => {
            // An error without a reason comes from the connection or a proxy.
            let lost = error.code == Code::Aborted || error.reason_name.is_empty();
            idempotent && lost && !matches!(error.reason, Reason::Deadline | Reason::Cancelled)
        }
        Outcome::Executed => false,
    };
    if again { RetryDecision::Again(error.retry_after) } else { RetryDecision::Final }
}

/// Combines the error of the last attempt with `uncertain`, an earlier attempt that may have been
/// executed, so that the call is not reported as `NotExecuted`.
pub(super) fn sum_up(last: CallError, uncertain: Option<CallError>) -> CallError {
    match uncertain {
        Some(_) if last.reason == Reason::Deadline => CallError { outcome: Outcome::Unknown, ..last },
        Some(uncertain) if last.outcome == Outcome::NotExecuted => uncertain,
        Some(_) | None => last,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(code: Code, reason: Reason, outcome: Outcome) -> CallError {
        CallError::local(code, reason, outcome, "")
    }

    #[test]
    fn unexecuted_call_is_retried_only_if_error_is_retryable() {
        let unavailable = error(Code::Unavailable, Reason::HolderUnreachable, Outcome::NotExecuted);
        assert_eq!(judge(&unavailable, false), RetryDecision::Again(None));
        let busy = error(Code::ResourceExhausted, Reason::DeviceBusy, Outcome::NotExecuted);
        assert_eq!(judge(&busy, true), RetryDecision::Final);
        let when = Some(Duration::from_millis(70));
        assert_eq!(judge(&CallError { retry_after: when, ..busy }, false), RetryDecision::Again(when));
        let nobody = error(Code::FailedPrecondition, Reason::NoDevice, Outcome::NotExecuted);
        assert_eq!(judge(&nobody, true), RetryDecision::Final);
        assert_eq!(judge(&CallError { refuses_retry: true, ..unavailable }, true), RetryDecision::Final);
    }

    #[test]
    fn unknown_outcome_is_retried_only_if_idempotent() {
        for (code, reason) in [(Code::Aborted, Reason::DeviceLost), (Code::Unavailable, Reason::Unspecified)]
        {
            let lost = error(code, reason, Outcome::Unknown);
            assert_eq!(judge(&lost, false), RetryDecision::Final, "{lost}");
            assert_eq!(judge(&lost, true), RetryDecision::Again(None), "{lost}");
        }
        for (code, reason) in
            [(Code::DeadlineExceeded, Reason::Deadline), (Code::Cancelled, Reason::Cancelled)]
        {
            assert_eq!(judge(&error(code, reason, Outcome::Unknown), true), RetryDecision::Final);
        }
        for code in [Code::Aborted, Code::Unavailable, Code::Unknown] {
            assert_eq!(judge(&error(code, Reason::ReplyLost, Outcome::Executed), true), RetryDecision::Final);
        }
    }

    #[test]
    fn possibly_executed_call_is_never_reported_as_not_executed() {
        let lost = error(Code::Aborted, Reason::DeviceLost, Outcome::Unknown);
        let refused = error(Code::Unavailable, Reason::NoLeader, Outcome::NotExecuted);
        assert_eq!(sum_up(refused.clone(), Some(lost.clone())), lost);
        assert_eq!(sum_up(refused.clone(), None), refused);
        let late = error(Code::DeadlineExceeded, Reason::Deadline, Outcome::NotExecuted);
        assert_eq!(sum_up(late, Some(lost)).outcome, Outcome::Unknown);
    }
}
