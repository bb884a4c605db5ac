//! Session status for operators.

use std::time::Duration;

use compact_str::CompactString;
use rollcall_registry::model::ids::Epoch;

use super::connection::transport::TransportKind;
use crate::placement::failing::FailingAction;

/// A snapshot of a local session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionReport {
    pub epoch: Epoch,
    pub remote_addr: CompactString,
    pub transport: TransportKind,
    pub state: SessionState,
    /// Whether the device has not responded since its site was lost.
    pub is_site_lost: bool,
    pub failing: Option<FailingAction>,
    /// Time since the session was attached to its current connection.
    pub connected_for: Duration,
    /// Time since the last frame was received on the connection.
    pub silent_for: Duration,
    /// The interval between pings on the connection.
    pub heartbeat: Duration,
    /// Capacity in use on the device.
    pub running: u32,
    /// Number of calls queued for capacity.
    pub waiting: u32,
    /// The current concurrency limit, which is reduced during slow start.
    pub capacity: u32,
}

/// Whether a session accepts calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SessionState {
    /// The session accepts calls.
    Ready,
    /// The device failed a health probe, or its site is considered lost.
    Ejected,
    /// The device has responded neither to a call nor to a ping.
    Silent,
    /// The MQTT device has no subscription on which to receive calls.
    Unsubscribed,
    /// The connection is lost, and the session may be resumed.
    Detached,
}
