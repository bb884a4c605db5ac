//! Handler executions as observed by devices.

use std::time::Duration;

/// One execution of a handler. Times are relative to the start of the run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Execution {
    pub device_id: String,
    /// Identifies the agent instance. A device may have two, which share no deduplication state.
    pub process: u64,
    pub request_id: String,
    /// The epoch that the call carried.
    pub epoch: u64,
    pub started_at: Duration,
    /// When the handler ended, or `None` if it is still running or was dropped.
    pub ended_at: Option<Duration>,
}

impl Execution {
    /// Returns the id of the device command that was executed, or `None` for a call.
    pub fn command_id(&self) -> Option<&str> {
        self.request_id.strip_prefix("command-")
    }
}
