//! Constructors for the failures that sessions report to callers.

use std::time::Duration;

use rollcall_proto::device::RefusedReason;

use super::{device::Refusal, resume_report::CallDisposition};
use crate::{
    limits,
    model::outcome::{Failure, Outcome, Reason, Stage},
};

/// Why a call is being cancelled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CancelReason {
    /// The deadline passed.
    Deadline,
    /// The caller cancelled or disconnected.
    Cancelled,
    /// The link to the call's origin was lost.
    Lost,
}

/// Why a session ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum EndCause {
    /// The connection was lost or closed.
    Lost,
    /// A newer session took over.
    Superseded,
    /// An operator or the node closed the session.
    Closed,
}

/// Returns the failure for a cancelled call.
pub(crate) fn given_up(why: CancelReason, stage: Stage, outcome: Outcome) -> Failure {
    match why {
        CancelReason::Deadline => Failure::deadline(stage, outcome),
        CancelReason::Cancelled => Failure::new(Reason::Cancelled, outcome, "the caller cancelled the call"),
        CancelReason::Lost => {
            Failure::new(Reason::Cancelled, outcome, "the link to the caller's node was lost")
        }
    }
}

/// Returns the failure for a call whose session ended.
pub(crate) fn session_ended(cause: EndCause, outcome: Outcome) -> Failure {
    if outcome != Outcome::NotExecuted {
        return Failure::new(
            Reason::DeviceLost,
            outcome,
            "the device's session ended while the call was in flight",
        );
    }
    match cause {
        EndCause::Lost => Failure::not_executed(
            Reason::DeviceLost,
            "the device's connection was lost before the call was sent",
        ),
        EndCause::Superseded => {
            Failure::not_executed(Reason::StaleRoute, "a newer session of the device took over")
        }
        EndCause::Closed => Failure::not_executed(Reason::NotConnected, "the device's session was closed"),
    }
}

/// Returns the failure for a call that the session refused. `backlog` is the estimated wait for
/// capacity, which becomes the retry delay.
pub(crate) fn not_admitted(refusal: Refusal, backlog: Option<Duration>) -> Failure {
    let failure = match refusal {
        Refusal::Busy => Failure::not_executed(Reason::DeviceBusy, "the device is at capacity"),
        Refusal::QueueFull => {
            Failure::not_executed(Reason::QueueFull, "the device is at capacity and its call queue is full")
        }
        Refusal::Ejected => ejected(),
        Refusal::Stopping => stopping(),
        Refusal::Superseded => {
            Failure::not_executed(Reason::StaleRoute, "a newer session of the device took over")
        }
        Refusal::Detached => detached(),
    };
    let advice = backlog.map(|wait| wait.clamp(limits::MIN_RETRY_AFTER, limits::MAX_RETRY_AFTER));
    match (refusal, advice) {
        (Refusal::Busy | Refusal::QueueFull, Some(wait)) => failure.retry_after(wait),
        _ => failure,
    }
}

/// Returns the failure for a call that is refused because the holder has lost its lease.
pub(crate) fn fenced() -> Failure {
    Failure::not_executed(Reason::HolderFenced, "the device's node has lost contact with its cluster")
}

/// Returns the failure for a call that is not sent because the agent is stopping.
pub(crate) fn stopping() -> Failure {
    Failure::not_executed(Reason::NotConnected, "the agent is stopping")
}

/// Returns the failure for a new call to a detached session.
pub(crate) fn detached() -> Failure {
    Failure::not_executed(Reason::NotConnected, "the device's connection was lost; it may reconnect shortly")
}

/// Returns the failure for a call to a device that has sent nothing for `silence`.
pub(crate) fn silent(silence: Duration) -> Failure {
    let seconds = silence.as_secs();
    let message = format!("the device has been silent for {seconds} s, and did not respond to a ping");
    Failure::not_executed(Reason::NotConnected, message)
}

pub(crate) fn draining() -> Failure {
    Failure::not_executed(Reason::HolderDraining, "the device's node is draining before shutdown")
}

/// Returns the failure that a resume report implies for a call, or `None` if the call should keep
/// waiting.
pub(crate) fn failure_after_resume(disposition: CallDisposition) -> Option<Failure> {
    match disposition {
        CallDisposition::Wait => None,
        CallDisposition::NeverBegan => Some(Failure::not_executed(
            Reason::DeviceLost,
            "the device reconnected and reported that it never received the call",
        )),
        CallDisposition::ReplyLost => Some(Failure::new(
            Reason::ReplyLost,
            Outcome::Executed,
            "the call was executed while the device was disconnected, but the agent's buffer was full \
             and the result was evicted",
        )),
    }
}

/// Returns the failure for a call to an ejected device.
pub(crate) fn ejected() -> Failure {
    Failure::not_executed(
        Reason::DeviceEjected,
        "the device's handlers are unresponsive; it is ejected until a health check succeeds",
    )
    .retry_after(limits::MIN_PROBE_DELAY)
}

/// Returns the failure for a call to a device whose site is considered lost.
pub(crate) fn site_lost() -> Failure {
    let message =
        "most devices of the site disconnected at the same time, and this device has not responded since";
    Failure::not_executed(Reason::SiteLost, message).retry_after(limits::SITE_RETRY_AFTER)
}

/// Returns the failure for a call that the agent refused. The agent's `message` is used unless it
/// is empty.
pub(crate) fn refused(reason: RefusedReason, message: String) -> Failure {
    let outcome = match reason {
        RefusedReason::ReplyLost => Outcome::Executed,
        RefusedReason::Unspecified
        | RefusedReason::Busy
        | RefusedReason::StaleEpoch
        | RefusedReason::ActionUnknown
        | RefusedReason::Stopping
        | RefusedReason::TooLarge
        | RefusedReason::Expired
        | RefusedReason::RequestIdConflict => Outcome::NotExecuted,
    };
    let (reason, text) = match reason {
        RefusedReason::Unspecified | RefusedReason::Busy => (Reason::DeviceBusy, "the agent is busy"),
        RefusedReason::StaleEpoch => (Reason::StaleRoute, "the agent has a newer session"),
        RefusedReason::ActionUnknown => (Reason::ActionUnknown, "the agent does not offer the action"),
        RefusedReason::Stopping => (Reason::NotConnected, "the agent is stopping"),
        RefusedReason::TooLarge => (Reason::PayloadTooLarge, "the payload is too large for the agent"),
        RefusedReason::RequestIdConflict => (
            Reason::RequestIdConflict,
            "the request ID was already used on the agent with a different action or payload",
        ),
        RefusedReason::ReplyLost => {
            (Reason::ReplyLost, "the call was already executed, but the agent no longer has its result")
        }
        RefusedReason::Expired => return Failure::deadline(Stage::Device, Outcome::NotExecuted),
    };
    if message.is_empty() {
        Failure::new(reason, outcome, text)
    } else {
        Failure::new(reason, outcome, message)
    }
}
