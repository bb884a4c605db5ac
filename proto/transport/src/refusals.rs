//! Rate-limits refusals in the audit log, so that a port scan cannot fill the disk. The next logged
//! refusal reports how many were suppressed.

use std::{
    sync::LazyLock,
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use crate::limits::LOGGED_REFUSALS_PER_SECOND;

/// The rate limiter's state. It is process-wide, like the audit log.
static REFUSALS: LazyLock<Mutex<Refusals>> = LazyLock::new(|| Mutex::new(Refusals::since(Instant::now())));

/// The counters for the current one-second window.
#[derive(Debug)]
struct Refusals {
    since: Instant,
    written: u32,
    left_out: u64,
}

/// Returns the number of refusals suppressed since the last logged one, or `None` if this refusal
/// must be suppressed too.
pub fn next_refusal() -> Option<u64> {
    REFUSALS.lock().next(Instant::now())
}

impl Refusals {
    fn since(since: Instant) -> Self {
        Self { since, written: 0, left_out: 0 }
    }

    fn next(&mut self, now: Instant) -> Option<u64> {
        if now.saturating_duration_since(self.since) >= Duration::from_secs(1) {
            (self.since, self.written) = (now, 0);
        }
        if self.written >= LOGGED_REFUSALS_PER_SECOND {
            self.left_out += 1;
            return None;
        }
        self.written += 1;
        Some(std::mem::take(&mut self.left_out))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_over_log_limit_are_counted() {
        let start = Instant::now();
        let mut refusals = Refusals::since(start);
        let written = (0..1_000).filter(|_| refusals.next(start).is_some()).count();
        assert_eq!(written, LOGGED_REFUSALS_PER_SECOND as usize);
        assert_eq!(
            refusals.next(start + Duration::from_secs(1)),
            Some(1_000 - u64::from(LOGGED_REFUSALS_PER_SECOND))
        );
        assert_eq!(refusals.next(start + Duration::from_secs(1)), Some(0));
    }
}
