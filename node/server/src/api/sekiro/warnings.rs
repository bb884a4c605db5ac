//! Logs why a client was disconnected or its reply was dropped.
//!
//! Sekiro's clients report no errors, so this log is often the only evidence of a problem. It is
//! rate-limited because the clients reconnect every few seconds.

use std::{fmt::Display, net::SocketAddr, time::Duration};

use rollcall_transport::LogRate;
use tracing::field::display;

/// The maximum number of log lines per second, for the whole process.
const RATE: u32 = 2;
/// The burst allowance: up to `RATE` lines for each second of this duration.
const BURST: Duration = Duration::from_secs(15);
/// Device IDs are truncated to this length, because they are logged before validation.
const LOGGED_ID_CHARS: usize = 160;

static LINES: LogRate = LogRate::with_burst(RATE, BURST);

/// The log context of a client.
#[derive(Debug, Clone)]
pub(super) struct Client {
    pub(super) address: Option<SocketAddr>,
    pub(super) device_id: Option<String>,
}

impl Client {
    /// Creates the context for a caller, or for a device that has not registered yet.
    pub(super) fn at(address: Option<SocketAddr>) -> Self {
        Self { address, device_id: None }
    }

    /// Logs that the connection is closed because of `reason`.
    pub(super) fn warn_closed(&self, reason: impl Display) {
        self.warn("closed the connection of a Sekiro client", reason);
    }

    /// Logs `event` with its `reason`.
    pub(super) fn warn(&self, event: &str, reason: impl Display) {
        let Some(left_out) = LINES.next() else { return };
        let device = self.device_id.as_ref().map(|id| id.chars().take(LOGGED_ID_CHARS).collect::<String>());
        let from = self.address.map(display);
        tracing::warn!(device, from, reason = reason.to_string(), left_out, "{event}");
    }
}
