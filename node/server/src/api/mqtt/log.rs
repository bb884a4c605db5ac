//! The log lines and metrics about MQTT clients.
//!
//! Firmware rarely reports why it was refused, so the log is often the only evidence. Each kind of
//! line has its own rate limit, so that one misbehaving fleet does not hide the other kinds.

use std::net::SocketAddr;

use compact_str::CompactString;
use metrics::counter;
use rollcall_session::limits::NAME_BYTES;
use rollcall_transport::LogRate;

use super::{
    end::{DisconnectCause, End},
    session::Ignored,
};
use crate::{
    limits::MQTT_LOG_LINES_PER_SECOND,
    telemetry::metric_names::{MQTT_DISCONNECTS, MQTT_IGNORED, MQTT_REFUSED},
};

/// Reasons are truncated to this length, because they may quote a client's input.
const REASON_CHARS: usize = 400;

static REFUSALS: LogRate = LogRate::new(MQTT_LOG_LINES_PER_SECOND);
static DISCONNECTS: LogRate = LogRate::new(MQTT_LOG_LINES_PER_SECOND);
static IGNORED: LogRate = LogRate::new(MQTT_LOG_LINES_PER_SECOND);

/// The log context of a client.
#[derive(Debug)]
pub(super) struct Client {
    address: Option<SocketAddr>,
    /// Empty until CONNECT has been read.
    id: CompactString,
}

impl Client {
    pub(super) fn at(address: Option<SocketAddr>) -> Self {
        Self { address, id: CompactString::default() }
    }

    /// Returns the client's address, or an empty string if it is unknown.
    pub(super) fn address(&self) -> String {
        self.address.map(|address| address.to_string()).unwrap_or_default()
    }

    /// Sets the client ID, which has not been validated yet.
    pub(super) fn set_id(&mut self, id: &str) {
        self.id = id.chars().take(NAME_BYTES).collect();
    }

    /// Records the end of the connection. Only causes that point to faulty firmware are warnings.
    pub(super) fn ended(&self, end: &End) {
        match end {
            End::Refused(refusal) => {
                counter!(MQTT_REFUSED, "why" => refusal.cause.label()).increment(1);
                self.warn(&REFUSALS, "refused an MQTT client", &refusal.message);
            }
            End::Disconnected(cause, reason) => {
                counter!(MQTT_DISCONNECTS, "why" => cause.label()).increment(1);
                if cause.is_violation() || *cause == DisconnectCause::Silent {
                    self.warn(&DISCONNECTS, "disconnected an MQTT device", reason);
                } else {
                    tracing::debug!(device = self.id.as_str(), reason, "MQTT device disconnected");
                }
            }
        }
    }

    /// Records that a packet had no effect.
    pub(super) fn ignored(&self, what: Ignored, reason: &str) {
        counter!(MQTT_IGNORED, "what" => what.label()).increment(1);
        self.warn(&IGNORED, "ignored a packet of an MQTT device", reason);
    }

    fn warn(&self, rate: &LogRate, event: &str, reason: &str) {
        let Some(left_out) = rate.next() else { return };
        let reason: String = reason.chars().take(REASON_CHARS).collect();
        tracing::warn!(
            device = self.id.as_str(),
            from = self.address.map(tracing::field::display),
            reason,
            left_out,
            "{event}"
        );
    }
}
