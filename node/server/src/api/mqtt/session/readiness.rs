//! Decides whether the client is ready for an attempt of a device command.
//!
//! It must be awake. If an earlier connection has published a command, the client may also be about to resend
//! its reply, behind any number of stored messages. The command must then not run again.

use std::time::Duration;

use tokio::time::Instant;

use super::Session;
use crate::limits::{
    MQTT_AWAKE_FOR, MQTT_LISTENS_FOR, MQTT_MAX_RESEND_WAIT, MQTT_RESEND_WAIT, MQTT_RESENDS_LIMIT,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::api::mqtt) enum Readiness {
    Ready,
    /// The client is attaching, or may still resend a reply.
    Later,
    /// The client has been idle, and may be asleep.
    Unknown,
}

/// The wait for resent replies, which ends when the client pauses.
pub(super) struct ResendWait {
    /// The length of that pause. Known once the client has subscribed.
    pause: Option<Duration>,
    progressed_at: Instant,
}

impl Session {
    pub(in crate::api::mqtt) fn readiness(&self, now: Instant) -> Readiness {
        if !self.is_attached() || self.resend_wait.is_some() {
            Readiness::Later
        } else if now <= self.last_received.max(self.awake_at) + MQTT_AWAKE_FOR {
            Readiness::Ready
        } else {
            Readiness::Unknown
        }
    }

    /// Returns whether the client may have gone to sleep for good on this connection, while a proxy or
    /// its modem still responds to TCP probes. Such a client sends all its packets soon after connecting.
    pub(in crate::api::mqtt) fn may_have_left(&self, now: Instant) -> bool {
        self.last_received.saturating_duration_since(self.since) < self.options.keep_alive / 2
            && now > self.last_received.max(self.since) + MQTT_LISTENS_FOR
    }

    /// Records that the client's network stack has responded. This affects neither its keep-alive timeout nor
    /// its health.
    pub(in crate::api::mqtt) fn reached(&mut self, now: Instant) {
        self.awake_at = now;
    }

    /// Delays commands until the client has had the time to resend its replies.
    pub(in crate::api::mqtt) fn wait_for_resends(&mut self) {
        self.resend_wait = Some(Box::new(ResendWait { pause: None, progressed_at: self.since }));
    }

    /// Handles SUBSCRIBE. With Nagle's algorithm, a resent reply follows it after one round trip.
    pub(super) fn expect_resends(&mut self, now: Instant) {
        let Some(wait) = &mut self.resend_wait else { return };
        let round_trip = now - self.since;
        wait.pause.get_or_insert((MQTT_RESEND_WAIT + round_trip * 3 / 2).min(MQTT_MAX_RESEND_WAIT));
        wait.progressed_at = now;
    }

    /// Records an acknowledgement, after which a client with a full window sends its next stored message.
    pub(super) fn resends_progressed(&mut self, now: Instant) {
        if let Some(wait) = &mut self.resend_wait {
            wait.progressed_at = now;
        }
    }

    /// Returns when [`Self::end_resend_wait`] must be called next.
    pub(super) fn resend_deadline(&self) -> Option<Instant> {
        let wait = self.resend_wait.as_ref()?;
        let limit = self.since + MQTT_RESENDS_LIMIT;
        let pause = wait.pause.filter(|_| !self.decoder.is_mid_payload() && self.backlog.is_empty());
        Some(pause.map_or(limit, |pause| limit.min(wait.progressed_at + pause)))
    }

    pub(super) fn end_resend_wait(&mut self, now: Instant) {
        if self.resend_deadline().is_some_and(|deadline| deadline <= now) {
            self.resend_wait = None;
            // A probe after a mere pause would outlast the time for which a sleeping device listens.
            if now < self.since + MQTT_RESENDS_LIMIT {
                self.awake_at = now;
            }
        }
    }
}
