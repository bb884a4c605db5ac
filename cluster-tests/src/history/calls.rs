//! Calls as observed by their callers.

use std::time::Duration;

use tonic::{Code, Status};

use super::Content;
use crate::refusal;

/// Whether the device ran a call, as reported to the caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CallOutcome {
    /// The handler never started.
    NotExecuted,
    /// The handler may have run, for example if the connection broke.
    Unknown,
    /// The handler ran.
    Executed,
}

/// How a call ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ending {
    /// The device replied.
    Replied {
        device_id: String,
        /// The device's holder.
        node: String,
        /// The epoch of the session that received the call.
        epoch: u64,
        /// The reply's payload.
        content: Content,
    },
    /// The gateway returned a failure with error details.
    Refused { code: Code, reason: String, known: CallOutcome },
    /// No result arrived from the gateway: the connection broke, or the caller stopped waiting.
    Lost {
        /// The client library's error.
        why: String,
    },
}

impl Ending {
    /// Classifies a failed call. A status without the gateway's error details is [`Ending::Lost`].
    pub fn of_failure(status: Status) -> Self {
        let why = format!("{:?}: {}", status.code(), status.message());
        match refusal::<()>(Err(status)) {
            Ok(refused) => Self::Refused {
                code: refused.code,
                reason: refused.reason,
                known: match refused.outcome.as_str() {
                    "NOT_EXECUTED" => CallOutcome::NotExecuted,
                    "EXECUTED" => CallOutcome::Executed,
                    _ => CallOutcome::Unknown,
                },
            },
            Err(_) => Self::Lost { why },
        }
    }

    /// Returns the outcome that the caller can infer.
    pub fn known(&self) -> CallOutcome {
        match self {
            Self::Replied { .. } => CallOutcome::Executed,
            Self::Refused { known, .. } => *known,
            Self::Lost { .. } => CallOutcome::Unknown,
        }
    }

    pub fn is_reply(&self) -> bool {
        matches!(self, Self::Replied { .. })
    }

    /// Returns the reason if the gateway returned a failure.
    pub fn reason(&self) -> Option<&str> {
        match self {
            Self::Refused { reason, .. } => Some(reason),
            Self::Replied { .. } | Self::Lost { .. } => None,
        }
    }
}

/// The record of one call. Times are relative to the start of the run.
#[derive(Debug, Clone)]
pub struct CallRecord {
    /// The request id, which the device's handler also receives.
    pub request_id: String,
    /// The target device, or empty for a call to any device of a group.
    pub device_id: String,
    /// The name of the origin node.
    pub through: String,
    /// The request's payload.
    pub content: Content,
    /// Whether the gateway may retry the call.
    pub idempotent: bool,
    pub sent_at: Duration,
    /// When and how the call ended, or `None` while it is pending.
    pub ended: Option<(Duration, Ending)>,
}

impl CallRecord {
    /// Returns the latency, or `None` while the call is pending.
    pub fn took(&self) -> Option<Duration> {
        self.ended.as_ref().map(|(at, _)| at.saturating_sub(self.sent_at))
    }

    /// Returns whether the request id marks a call whose handler replies immediately, so that its
    /// latency is due to the gateway alone.
    pub fn is_quick(&self) -> bool {
        self.request_id.starts_with("quick-")
    }

    /// Returns whether the request id marks a call sent on a fixed schedule, regardless of pending
    /// calls.
    pub fn is_open_loop(&self) -> bool {
        self.request_id.starts_with("fresh-")
    }

    pub fn ending(&self) -> Option<&Ending> {
        self.ended.as_ref().map(|(_, ending)| ending)
    }
}
