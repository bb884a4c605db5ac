//! Limits how many calls a saturated node starts in one round of its runtime.
//!
//! A runtime that receives more calls than it can finish finds more of them in each round, so the rounds grow
//! until every call times out. The load sampler marks the rounds: it runs on time while a worker is free, and
//! otherwise once per round. While it is overdue, calls are admitted for [`ROUND_ADMISSION`] and then refused.
//! That time starts with a call, so a pause of the whole process causes no refusal.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use tokio::time::Instant;

use crate::limits::ROUND_ADMISSION;

/// The current round. Times are milliseconds since `origin`.
#[derive(Debug)]
pub(crate) struct Round {
    origin: Instant,
    /// When the sampler should run.
    due: AtomicU64,
    /// When the first call arrived after that, or `u64::MAX`.
    overdue_since: AtomicU64,
}

impl Round {
    pub(crate) fn new(origin: Instant) -> Self {
        Self { origin, due: u64::MAX.into(), overdue_since: u64::MAX.into() }
    }

    /// Starts a round that should end at `due`.
    pub(crate) fn begin(&self, due: Instant) {
        self.due.store(self.millis(due), Relaxed);
        self.overdue_since.store(u64::MAX, Relaxed);
    }

    /// Returns whether another call may start.
    pub(crate) fn admits(&self, now: Instant) -> bool {
        let now = self.millis(now);
        now <= self.due.load(Relaxed)
            || now.saturating_sub(self.overdue_since.fetch_min(now, Relaxed))
                < ROUND_ADMISSION.as_millis() as u64
    }

    fn millis(&self, at: Instant) -> u64 {
        at.saturating_duration_since(self.origin).as_millis() as u64
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn long_round_refuses_calls_until_it_ends_but_a_pause_does_not() {
        let start = Instant::now();
        let round = Round::new(start);
        round.begin(start + Duration::from_millis(50));
        assert!(round.admits(start));
        let resumed = start + Duration::from_secs(60);
        assert!(round.admits(resumed) && round.admits(resumed + ROUND_ADMISSION / 2));
        let late = resumed + ROUND_ADMISSION;
        assert!(!round.admits(late));
        round.begin(late + Duration::from_millis(50));
        assert!(round.admits(late) && round.admits(late + Duration::from_secs(1)));
    }
}
