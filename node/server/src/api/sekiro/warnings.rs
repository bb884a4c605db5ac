//! Logs why a client was disconnected or its reply was dropped.
//!
//! Sekiro's clients report no errors, so this log is often the only evidence of a problem. It is
//! rate-limited because the clients reconnect every few seconds.

use std::{
    fmt::Display,
    net::SocketAddr,
    sync::{
        LazyLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use tracing::field::display;

use crate::rate_limit::{Rate, nanoseconds};

/// The maximum number of log lines per second, for the whole process.
const RATE: u32 = 2;
/// The burst allowance: up to `RATE` lines for each second of this duration.
const BURST: Duration = Duration::from_secs(15);
/// Device IDs are truncated to this length, because they are logged before validation.
const LOGGED_ID_CHARS: usize = 160;

static LIMITER: LazyLock<(Instant, Limiter)> = LazyLock::new(|| (Instant::now(), Limiter::default()));

#[derive(Default)]
struct Limiter {
    rate: Rate,
    left_out: AtomicU64,
}

impl Limiter {
    /// Returns the number of lines suppressed since the previous one, or `None` if this line must
    /// be suppressed too.
    fn admit(&self, uptime: Duration) -> Option<u64> {
        if self.rate.take(RATE, BURST, nanoseconds(uptime)).is_err() {
            self.left_out.fetch_add(1, Relaxed);
            return None;
        }
        Some(self.left_out.swap(0, Relaxed))
    }
}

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
        let (start, limiter) = &*LIMITER;
        let Some(left_out) = limiter.admit(start.elapsed()) else { return };
        let device = self.device_id.as_ref().map(|id| id.chars().take(LOGGED_ID_CHARS).collect::<String>());
        let from = self.address.map(display);
        tracing::warn!(device, from, reason = reason.to_string(), left_out, "{event}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suppressed_lines_are_counted_in_next_line() {
        let limiter = Limiter::default();
        assert_eq!((0..100).filter_map(|_| limiter.admit(Duration::ZERO)).count(), 30);
        assert_eq!(limiter.admit(Duration::from_secs(1)), Some(70));
    }
}
