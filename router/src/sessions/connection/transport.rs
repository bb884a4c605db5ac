//! The properties of a device connection that depend on its transport.

use std::time::Duration;

use rollcall_transport::ConnectionBudget;

/// Describes the transport of a new device connection.
#[derive(Debug, Clone)]
pub struct DeviceTransport {
    /// The interval between pings, unless the agent requests another.
    pub heartbeat: Duration,
    /// Whether the device responds to a ping immediately. Otherwise it is never considered silent.
    pub answers_pings: bool,
    /// The accounting of the connection's socket, which shows whether bytes are arriving.
    pub socket: ConnectionBudget,
}
