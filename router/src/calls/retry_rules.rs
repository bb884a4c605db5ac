//! Pure rules for retrying idempotent calls: which failures are retried, and which failure the
//! caller sees in the end.

use crate::model::outcome::{Failure, Outcome, Reason};

/// Whether a call may be executed more than once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Repeatable {
    /// The call is idempotent and may be repeated under the same request ID.
    Yes,
    /// The call must be executed at most once.
    No,
}

/// What to do after a failed attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RetryDecision {
    /// Do not retry.
    Final,
    /// This retry was not executed, but an earlier attempt may have been. Retry again without
    /// charging the retry budget.
    AsBefore,
    /// The call may have been executed. Charge the retry budget and retry once a session is
    /// available.
    Again,
}

/// Decides whether to retry after `failure`. `uncertain` is the failure of an earlier attempt that
/// may have been executed.
pub(crate) fn decide_retry(
    failure: &Failure,
    repeatable: Repeatable,
    uncertain: Option<&Failure>,
) -> RetryDecision {
    match (repeatable, failure.outcome) {
        (Repeatable::No, _) | (Repeatable::Yes, Outcome::Executed) => RetryDecision::Final,
        (Repeatable::Yes, Outcome::Unknown) => match failure.reason {
            // `Deadline` is retried because this call may have shared the execution of a duplicate
            // call with an earlier deadline. The retry loop checks this call's own deadline.
            Reason::DeviceLost | Reason::HolderUnreachable | Reason::Deadline => RetryDecision::Again,
            _ => RetryDecision::Final,
        },
        (Repeatable::Yes, Outcome::NotExecuted) => {
            let may_change = failure.retryable() || found_no_device(failure);
            if uncertain.is_some() && may_change { RetryDecision::AsBefore } else { RetryDecision::Final }
        }
    }
}

/// Returns the failure to report after the last attempt. If an earlier attempt may have been
/// executed (`uncertain`), the result never has the outcome `NotExecuted`.
pub(crate) fn sum_up(last: Failure, uncertain: Option<Failure>) -> Failure {
    match uncertain {
        Some(_) if last.reason == Reason::Deadline => Failure { outcome: Outcome::Unknown, ..last },
        Some(uncertain) if last.outcome == Outcome::NotExecuted => uncertain,
        Some(_) | None => last,
    }
}

/// Returns `true` if `failure` suggests that the device has moved to another node.
pub(super) fn may_have_moved(failure: &Failure) -> bool {
    matches!(
        failure.reason,
        Reason::StaleRoute
            | Reason::NotConnected
            | Reason::DeviceLost
            | Reason::HolderUnreachable
            | Reason::HolderFenced
            | Reason::HolderDraining
    )
}

/// Returns `true` if the call failed because no matching device is connected.
pub(super) fn found_no_device(failure: &Failure) -> bool {
    failure.outcome == Outcome::NotExecuted
        && matches!(failure.reason, Reason::NoDevice | Reason::NotConnected)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn failure() -> impl Strategy<Value = Failure> {
        let (reasons, outcomes) = (Reason::ALL.to_vec(), Outcome::ALL.to_vec());
        (prop::sample::select(reasons), prop::sample::select(outcomes))
            .prop_map(|(reason, outcome)| Failure::new(reason, outcome, ""))
    }

    /// Returns two flags for `reason`: whether the gateway reroutes a call that was not executed,
    /// and whether it retries an idempotent call that may have been executed.
    fn tried_again(reason: Reason) -> (bool, bool) {
        match reason {
            Reason::StaleRoute
            | Reason::HolderFenced
            | Reason::HolderDraining
            | Reason::NotConnected
            | Reason::DeviceBusy
            | Reason::QueueFull
            | Reason::DeviceEjected
            | Reason::SiteLost
            | Reason::Overloaded => (true, false),
            Reason::HolderUnreachable | Reason::DeviceLost => (true, true),
            Reason::Deadline => (false, true),
            Reason::NoDevice
            | Reason::DeviceDisabled
            | Reason::ActionUnknown
            | Reason::DeviceError
            | Reason::Rejected
            | Reason::Cancelled
            | Reason::PayloadTooLarge
            | Reason::RequestIdConflict
            | Reason::ReplyLost
            | Reason::NoLeader
            | Reason::IssuerUnavailable
            | Reason::RateLimited
            | Reason::Unauthenticated
            | Reason::PermissionDenied
            | Reason::InvalidArgument
            | Reason::ShuttingDown
            | Reason::Internal => (false, false),
        }
    }

    #[test]
    fn retry_decisions_match_table_for_every_reason() {
        for reason in Reason::ALL {
            let (elsewhere, idempotent) = tried_again(reason);
            let [not_executed, unknown, executed] =
                Outcome::ALL.map(|outcome| Failure::new(reason, outcome, ""));
            assert_eq!(not_executed.retryable(), elsewhere, "{reason}");
            assert!(!unknown.retryable() && !executed.retryable(), "{reason}");
            let decision = decide_retry(&unknown, Repeatable::Yes, None);
            assert_eq!(decision == RetryDecision::Again, idempotent, "{reason}");
            for failure in [&not_executed, &unknown, &executed] {
                assert_eq!(decide_retry(failure, Repeatable::No, None), RetryDecision::Final, "{reason}");
            }
            assert_eq!(decide_retry(&executed, Repeatable::Yes, None), RetryDecision::Final, "{reason}");
        }
    }

    proptest! {
        #[test]
        fn non_idempotent_call_runs_at_most_once_and_uncertainty_is_preserved(
            failures in prop::collection::vec(failure(), 1..12), idempotent: bool,
        ) {
            let repeatable = if idempotent { Repeatable::Yes } else { Repeatable::No };
            let (mut may_have_run, mut uncertain) = (0, None);
            for failure in failures {
                may_have_run += u32::from(failure.outcome != Outcome::NotExecuted);
                match decide_retry(&failure, repeatable, uncertain.as_ref()) {
                    RetryDecision::Again => uncertain = Some(failure),
                    RetryDecision::AsBefore => {}
                    RetryDecision::Final => {
                        let reported = sum_up(failure, uncertain.take());
                        prop_assert_eq!(reported.outcome == Outcome::NotExecuted, may_have_run == 0);
                        break;
                    }
                }
            }
            prop_assert!(idempotent || may_have_run <= 1);
        }
    }
}
