//! Limits how many calls a saturated node starts in one round of its runtime.
//!
//! A runtime that receives more calls than it can finish finds more of them in each round, so the rounds grow
//! until every call times out. The load sampler marks the rounds: it runs on time while a worker is free, and
//! otherwise once per round. While it is overdue, calls are admitted for [`ROUND_ADMISSION`] and then refused.
//! That time starts with a call, so a pause of the whole process causes no refusal. Neither does a burst: refusals
//! begin only once recent rounds have been overdue for [`ROUND_BURST`] in total.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use tokio::time::Instant;

use crate::limits::{ROUND_ADMISSION, ROUND_BURST};

const BURST: u64 = ROUND_BURST.as_millis() as u64;

/// The current round. Times are milliseconds since `origin`.
#[derive(Debug)]
pub(crate) struct Round {
    origin: Instant,
    /// When the sampler should run.
    due: AtomicU64,
    /// When the first call arrived after that, or `u64::MAX`.
    overdue_since: AtomicU64,
    /// What is left of [`ROUND_BURST`].
    allowance: AtomicU64,
}

impl Round {
    pub(crate) fn new(origin: Instant) -> Self {
        Self { origin, due: u64::MAX.into(), overdue_since: u64::MAX.into(), allowance: BURST.into() }
    }

    /// Starts a round that should end at `due`. The time in which it is not overdue restores the allowance.
    pub(crate) fn begin(&self, now: Instant, due: Instant) {
        let (now, due) = (self.millis(now), self.millis(due));
        self.due.store(due, Relaxed);
        let overdue = now.saturating_sub(self.overdue_since.swap(u64::MAX, Relaxed));
        let allowance = self.allowance.load(Relaxed) + due.saturating_sub(now);
        self.allowance.store(allowance.saturating_sub(overdue).min(BURST), Relaxed);
    }

    /// Returns whether another call may start.
    pub(crate) fn admits(&self, now: Instant) -> bool {
        let now = self.millis(now);
        now <= self.due.load(Relaxed)
            || now.saturating_sub(self.overdue_since.fetch_min(now, Relaxed))
                < self.allowance.load(Relaxed).max(ROUND_ADMISSION.as_millis() as u64)
    }

    fn millis(&self, at: Instant) -> u64 {
        at.saturating_duration_since(self.origin).as_millis() as u64
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const INTERVAL: Duration = Duration::from_millis(50);

    /// Returns how long a round that begins at `start` admits calls after a pause, and its end.
    fn saturate(round: &Round, start: Instant) -> (Duration, Instant) {
        round.begin(start, start + INTERVAL);
        let resumed = start + Duration::from_secs(60);
        let mut times = (0..).map(|step| resumed + INTERVAL * step);
        let refused = times.find(|at| !round.admits(*at)).unwrap();
        (refused - resumed, refused)
    }

    #[test]
    fn burst_is_admitted_but_lasting_saturation_is_not() {
        let start = Instant::now();
        let round = Round::new(start);
        let (burst, end) = saturate(&round, start);
        let (lasting, mut end) = saturate(&round, end);
        assert_eq!((burst, lasting), (ROUND_BURST, ROUND_ADMISSION));
        for _ in 0..30 {
            round.begin(end, end + INTERVAL);
            end += INTERVAL;
        }
        assert_eq!(saturate(&round, end).0, ROUND_BURST);
    }
}
