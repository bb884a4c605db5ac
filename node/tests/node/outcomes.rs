//! Tests the client's retry decision for every failure reason and outcome, starting from the status
//! that the node returns.

use std::time::Duration;

use rollcall_proto::{
    api,
    client::{CallError, RetryDecision, judge},
};
use rollcall_router::{Failure, Outcome, Reason};
use rollcall_server::api::error::status;

/// The condition under which the client retries a call automatically.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Again {
    /// Retry if the call was not executed, or if its outcome is unknown and it is idempotent.
    Safely,
    /// Retry if the call was not executed and the node provided a retry delay.
    WithRetryDelay,
    /// Retry only if the outcome is unknown and the call is idempotent. A call that was not
    /// executed is not retried, because it would be refused again.
    OnlyUncertain,
    Never,
}

/// Returns the expected retry condition, written out independently of the implementation.
fn expected(reason: Reason) -> Again {
    match reason {
        Reason::StaleRoute
        | Reason::HolderUnreachable
        | Reason::HolderFenced
        | Reason::HolderDraining
        | Reason::DeviceEjected
        | Reason::DeviceLost
        | Reason::NoLeader
        | Reason::IssuerUnavailable
        | Reason::ShuttingDown => Again::Safely,
        Reason::DeviceBusy
        | Reason::QueueFull
        | Reason::SiteLost
        | Reason::Overloaded
        | Reason::RateLimited => Again::WithRetryDelay,
        Reason::ReplyLost => Again::OnlyUncertain,
        Reason::NoDevice
        | Reason::NotConnected
        | Reason::DeviceDisabled
        | Reason::ActionUnknown
        | Reason::DeviceError
        | Reason::Deadline
        | Reason::Cancelled
        | Reason::PayloadTooLarge
        | Reason::RequestIdConflict
        | Reason::Unauthenticated
        | Reason::PermissionDenied
        | Reason::InvalidArgument
        | Reason::Rejected
        | Reason::Internal => Again::Never,
    }
}

fn is_retried(failure: &Failure, idempotent: bool) -> bool {
    let by_status = CallError::from(status::of_failure(failure));
    let by_stream = CallError::from(status::to_proto(failure.clone()));
    assert_eq!(by_status, by_stream, "status and stream failure should decode to the same error");
    let verdict = judge(&by_status, idempotent);
    if let RetryDecision::Again(pause) = verdict {
        assert_eq!(pause, failure.retry_after, "retry delay should be the node's retry_after");
    }
    verdict != RetryDecision::Final
}

#[test]
fn retry_decision_matches_table_for_every_reason() {
    for reason in Reason::ALL {
        let [not_executed, unknown, executed] =
            Outcome::ALL.map(|outcome| Failure::new(reason, outcome, "words"));
        let with_delay = not_executed.clone().retry_after(Duration::from_millis(40));
        let again = expected(reason);
        for idempotent in [true, false] {
            let safely = again == Again::Safely;
            assert_eq!(is_retried(&not_executed, idempotent), safely, "{reason}");
            let is_retried_with_delay = safely || again == Again::WithRetryDelay;
            assert_eq!(
                is_retried(&with_delay, idempotent),
                is_retried_with_delay,
                "wrong decision for {reason} with retry_after"
            );
            assert!(!is_retried(&executed, idempotent), "executed call should not be retried: {reason}");
        }
        let uncertain = matches!(again, Again::Safely | Again::OnlyUncertain);
        assert_eq!(
            is_retried(&unknown, true),
            uncertain,
            "wrong decision for idempotent call with unknown outcome: {reason}"
        );
        assert!(
            !is_retried(&unknown, false),
            "non-idempotent call with unknown outcome should not be retried: {reason}"
        );
    }
}

#[test]
fn client_decodes_every_reason_and_outcome() {
    for reason in Reason::ALL {
        for outcome in Outcome::ALL {
            let error = CallError::from(status::of_failure(&Failure::new(reason, outcome, "words")));
            assert_eq!((error.reason, &*error.reason_name), (reason.to_proto(), reason.as_str()));
            assert_eq!(error.outcome, outcome.to_proto());
            assert_ne!(error.outcome, api::Outcome::Unspecified);
        }
    }
}
