//! The properties of a device connection that depend on its transport.

use std::time::Duration;

use rollcall_transport::ConnectionBudget;

/// Describes the transport of a new device connection.
#[derive(Debug, Clone)]
pub struct DeviceTransport {
    pub kind: TransportKind,
    /// The interval between pings, unless the agent requests another. For MQTT, it is the client's
    /// keep-alive interval, and is only reported.
    pub heartbeat: Duration,
    /// Provides the socket's read counter, which silence detection uses to check whether bytes are
    /// arriving.
    pub socket: ConnectionBudget,
}

/// The protocol that a device is connected with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransportKind {
    Grpc,
    WebSocket,
    Sekiro,
    /// MQTT 3.1 or 3.1.1.
    Mqtt3,
    Mqtt5,
}

impl TransportKind {
    /// Returns the name that operators see.
    pub fn name(self) -> &'static str {
        match self {
            Self::Grpc => "grpc",
            Self::WebSocket => "websocket",
            Self::Sekiro => "sekiro",
            Self::Mqtt3 => "mqtt3",
            Self::Mqtt5 => "mqtt5",
        }
    }

    /// Returns whether devices respond to pings immediately, even during a call. Silence detection
    /// depends on it.
    pub(crate) fn answers_pings(self) -> bool {
        matches!(self, Self::Grpc | Self::WebSocket)
    }

    /// Returns whether the router sends periodic pings and times the connection out. An MQTT server
    /// cannot ping, so that transport enforces its client's keep-alive interval instead, and
    /// receives a `Ping` only if the router needs proof that the device is alive.
    pub(crate) fn has_heartbeats(self) -> bool {
        !matches!(self, Self::Mqtt3 | Self::Mqtt5)
    }

    /// Returns whether a session that loses its connection is kept for the resume window.
    pub(crate) fn has_resume_window(self) -> bool {
        !matches!(self, Self::Mqtt3 | Self::Mqtt5)
    }
}

/// Why a transport that acts as its device's agent closes the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TransportEnd {
    /// The device disconnected deliberately.
    Left,
    /// The network connection was closed or failed.
    Lost,
    /// The device sent nothing in time.
    Silent,
    /// The device violated the transport's protocol.
    ProtocolError,
    /// The transport disconnected the device in response to `GoAway`.
    SentAway,
}
