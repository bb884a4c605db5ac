//! Periods in which an agent reported having no session.

use std::time::Duration;

/// The gap between two sessions of a device. Times are relative to the start of the run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Absence {
    pub device_id: String,
    /// When the agent lost its last session.
    pub from: Duration,
    /// When the agent attached again.
    pub to: Duration,
}
