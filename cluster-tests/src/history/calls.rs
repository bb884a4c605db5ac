//! A call as its caller saw it.

use std::time::Duration;

use tonic::{Code, Status};

use super::Content;
use crate::refusal;

/// Whether a device ran a call, as far as its caller knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum CallOutcome {
    /// The handler never started.
    NotExecuted,
    /// It is unknown, as after a broken connection.
    Unknown,
    /// The handler ran.
    Executed,
}

/// How a call ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ending {
    /// With the device's answer.
    Replied {
        /// The device that answered.
        device_id: String,
        /// The node that held it.
        node: String,
        /// The epoch that it was called under.
        epoch: u64,
        /// What it said.
        content: Content,
    },
    /// With a typed failure.
    Refused {
        /// The status code.
        code: Code,
        /// Why.
        reason: String,
        /// Whether the device ran the call, as far as is known.
        known: CallOutcome,
    },
    /// Without a reply or failure from the gateway: the connection broke, or the caller stopped waiting.
    Lost {
        /// The error of the caller's library.
        why: String,
    },
}

impl Ending {
    /// Reads how a call failed. A failure without the gateway's error details is [`Ending::Lost`].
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

    /// Whether the device ran the call, as far as is known.
    pub fn known(&self) -> CallOutcome {
        match self {
            Self::Replied { .. } => CallOutcome::Executed,
            Self::Refused { known, .. } => *known,
            Self::Lost { .. } => CallOutcome::Unknown,
        }
    }

    /// True if the device's reply arrived.
    pub fn is_reply(&self) -> bool {
        matches!(self, Self::Replied { .. })
    }

    /// The reason of a refusal.
    pub fn reason(&self) -> Option<&str> {
        match self {
            Self::Refused { reason, .. } => Some(reason),
            Self::Replied { .. } | Self::Lost { .. } => None,
        }
    }
}

/// A call, from its sending to its end. Times count from the beginning of the run.
#[derive(Debug, Clone)]
pub struct CallRecord {
    /// Its name; the device's handler sees it too.
    pub request_id: String,
    /// The device that it names; empty if it names a group alone.
    pub device_id: String,
    /// The node that it entered through.
    pub through: String,
    /// What was sent.
    pub content: Content,
    /// True if the gateway may send it again.
    pub idempotent: bool,
    /// When it was sent.
    pub sent_at: Duration,
    /// When and how it ended. Absent: its caller still waits.
    pub ended: Option<(Duration, Ending)>,
}

impl CallRecord {
    /// How long it took.
    pub fn took(&self) -> Option<Duration> {
        self.ended.as_ref().map(|(at, _)| at.saturating_sub(self.sent_at))
    }

    /// True if its handler replies at once, so that its time is the gateway's alone. Its request id says so.
    pub fn is_quick(&self) -> bool {
        self.request_id.starts_with("quick-")
    }

    /// True if it was sent on time, whether earlier calls had ended or not. Its request id says so.
    pub fn is_open_loop(&self) -> bool {
        self.request_id.starts_with("fresh-")
    }

    /// How it ended.
    pub fn ending(&self) -> Option<&Ending> {
        self.ended.as_ref().map(|(_, ending)| ending)
    }
}
