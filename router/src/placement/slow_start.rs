//! Slow start for a device that has reconnected or been readmitted after an ejection.
//!
//! A device that immediately received its entire backlog could fail again. Its load balancing
//! weight and its concurrency limit therefore ramp up together, linearly from 10% to 100%, as with
//! Envoy's default slow start. The backlog waits in the device's queue meanwhile.
//!
//! A device that is not yet in the registry has no backlog and skips slow start.

use tokio::time::Instant;

use crate::limits::{MIN_SLOW_START_PERCENT, SLOW_START};

/// The ramp-up state of a device. The default value means no slow start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct SlowStart {
    since: Option<Instant>,
}

impl SlowStart {
    /// Begins a slow start at `now`.
    pub(crate) fn from(now: Instant) -> Self {
        Self { since: Some(now) }
    }

    /// Returns the device's current weight in percent.
    pub(crate) fn percent(self, now: Instant) -> u32 {
        let Some(since) = self.since else { return 100 };
        let elapsed = now.saturating_duration_since(since).as_millis();
        let risen = u32::try_from(elapsed * 100 / SLOW_START.as_millis()).unwrap_or(100);
        risen.clamp(MIN_SLOW_START_PERCENT, 100)
    }

    /// Scales `whole` by the current weight. Rounds up, so a non-zero value never becomes zero.
    pub(crate) fn of(self, whole: usize, now: Instant) -> usize {
        (whole * self.percent(now) as usize).div_ceil(100)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn share_is_full_without_slow_start() {
        assert_eq!(SlowStart::default().of(7, Instant::now()), 7);
    }

    proptest! {
        #[test]
        fn share_rises_monotonically_from_one_tenth_to_full(whole in 0..100_000usize, early: u16, later: u16) {
            let now = Instant::now();
            let start = SlowStart::from(now);
            let at = |ms: u64| start.of(whole, now + Duration::from_millis(ms));
            prop_assert_eq!(at(0), whole.div_ceil(10));
            prop_assert!(at(u64::from(early)) <= at(u64::from(early) + u64::from(later)));
            prop_assert_eq!(start.of(whole, now + SLOW_START), whole);
        }
    }
}
