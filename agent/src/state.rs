//! The observable state of a device.

use std::time::Duration;

use rollcall_proto::device::CloseCode;

use crate::device::InvalidDevice;

/// The state of a device's session.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum AgentState {
    /// The agent is connecting to a node, or waiting for the response to its attach request.
    Connecting {
        /// The URL of the server.
        server: String,
    },
    /// The device is attached and accepts calls.
    Attached {
        /// The name of the node that holds the session.
        node: String,
        /// The epoch of the session.
        epoch: u64,
    },
    /// A node refused or closed the session. The agent will retry.
    Refused {
        /// The close code that classifies the refusal.
        code: CloseCode,
        /// A human-readable explanation.
        message: String,
        /// The delay before the next attempt.
        retry_in: Duration,
    },
    /// The connection failed or was lost. The agent will reconnect.
    Waiting {
        /// A human-readable description of the failure.
        why: String,
        /// The delay before the next attempt.
        retry_in: Duration,
    },
    /// The device has stopped permanently.
    Stopped(StopReason),
}

/// The reason why a device stopped permanently.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StopReason {
    /// The application called `shutdown` or dropped the handle.
    #[error("shut down")]
    Shutdown,
    /// A node refused the device for a reason that retrying cannot fix.
    #[error("refused as {}: {message}", .code.as_str_name().trim_start_matches("CLOSE_CODE_"))]
    Refused {
        /// The close code that classifies the refusal.
        code: CloseCode,
        /// A human-readable explanation.
        message: String,
    },
    /// The device configuration or the server list is invalid.
    #[error("invalid configuration: {0}")]
    Invalid(#[from] InvalidDevice),
}

impl AgentState {
    /// Returns whether the device is attached and accepts calls.
    #[must_use]
    pub fn is_attached(&self) -> bool {
        matches!(self, Self::Attached { .. })
    }

    /// Returns the reason if the device has stopped permanently.
    #[must_use]
    pub fn stopped(&self) -> Option<&StopReason> {
        match self {
            Self::Stopped(reason) => Some(reason),
            Self::Connecting { .. } | Self::Attached { .. } | Self::Refused { .. } | Self::Waiting { .. } => {
                None
            }
        }
    }
}
