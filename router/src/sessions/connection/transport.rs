//! The properties of a device connection that depend on its transport.

use std::time::Duration;

use rollcall_transport::ConnectionBudget;

/// Describes the transport of a new device connection.
#[derive(Debug, Clone)]
pub struct DeviceTransport {
    /// The interval between pings, unless the agent requests another.
    pub heartbeat: Duration,
    /// Replaces a shorter `heartbeat` if the node already has
    /// [`FAST_HEARTBEAT_CONNECTIONS`](crate::limits::FAST_HEARTBEAT_CONNECTIONS).
    pub relaxed_heartbeat: Option<Duration>,
    /// Whether devices on this transport respond to pings immediately. If `false`, silence
    /// detection is disabled for the connection.
    pub answers_pings: bool,
    /// Provides the socket's read counter, which silence detection uses to check whether bytes are
    /// arriving.
    pub socket: ConnectionBudget,
}
