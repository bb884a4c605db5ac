//! Tracks whether this node is transferring large payloads, entries or a snapshot, with peers or with
//! clients. Free of I/O.
//!
//! A transfer fills the queue of a slow network, which delays and drops probes just as packet loss does.
//! A network that keeps delivering data behind such a queue is not at fault.

use std::time::Duration;

use crate::{
    clock::BootInstant,
    limits::{PEER_SILENT, TRANSFER_BYTES_PER_SECOND},
};

/// The latest period in which transfers delivered at least [`TRANSFER_BYTES_PER_SECOND`].
#[derive(Debug, Default)]
pub(super) struct Transfers {
    since: BootInstant,
    /// When the period ends without further data. A burst extends it by at most [`PEER_SILENT`], so that it
    /// cannot hide an interruption.
    until: BootInstant,
}

impl Transfers {
    pub(super) fn record(&mut self, bytes: u64, now: BootInstant) {
        if now >= self.until {
            (self.since, self.until) = (now, now);
        }
        let duration = Duration::from_millis(bytes.saturating_mul(1_000) / TRANSFER_BYTES_PER_SECOND);
        self.until = (self.until + duration.min(PEER_SILENT)).min(now + PEER_SILENT);
    }

    /// Returns when the current period began, or `None` if there is none.
    pub(super) fn since(&self, now: BootInstant) -> Option<BootInstant> {
        (now < self.until).then_some(self.since)
    }
}
