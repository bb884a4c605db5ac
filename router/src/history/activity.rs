//! Call statistics for the last few minutes, for operators without a monitoring system.
//!
//! A small ring buffer is filled by sampling counters that calls already maintain, so it adds no
//! per-call cost.

use std::collections::VecDeque;

use tokio::time::Instant;

use super::durations::Durations;
use crate::limits;

/// Statistics for one interval of length [`limits::ACTIVITY_INTERVAL`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Activity {
    /// Number of calls that entered the cluster through this node and ended or were refused.
    pub calls: u32,
    /// The subset of `calls` that failed or were refused.
    pub failures: u32,
    /// 99th percentile duration of the calls that ended, in microseconds, or 0 if there were none.
    pub p99_us: u32,
    /// Devices connected to this node at the end of the interval.
    pub devices: u32,
    /// Devices connected to any node at the end of the interval.
    pub cluster_devices: u32,
}

/// A snapshot of the cumulative call counters.
#[derive(Debug, Clone, Default)]
pub(crate) struct CallTotals {
    /// Histogram of the durations of completed calls.
    pub(crate) ended: Durations,
    /// Completed calls that failed.
    pub(crate) failed: u64,
    /// Calls refused by admission control.
    pub(crate) refused: u64,
}

/// A ring buffer of the most recent intervals.
#[derive(Debug)]
pub(crate) struct ActivityLog {
    /// Ordered from oldest to newest.
    intervals: VecDeque<Activity>,
    /// The counters at the end of the previous interval.
    totals: CallTotals,
    /// End of the current interval.
    due: Instant,
}

impl ActivityLog {
    /// Creates an empty log whose first interval starts at `now`.
    pub(crate) fn new(now: Instant) -> Self {
        let due = now + limits::ACTIVITY_INTERVAL;
        Self { intervals: VecDeque::new(), totals: CallTotals::default(), due }
    }

    /// Returns `true` if the current interval has elapsed.
    pub(crate) fn is_due(&self, now: Instant) -> bool {
        self.due <= now
    }

    /// Closes the current interval, using the difference between `totals` and the previous
    /// snapshot. Intervals that were missed while the process was paused are recorded with zero
    /// calls. `devices` are those of this node and of the cluster.
    pub(crate) fn end_interval(&mut self, now: Instant, totals: CallTotals, devices: [u64; 2]) {
        let [devices, cluster_devices] = devices.map(saturating_u32);
        while self.due + limits::ACTIVITY_INTERVAL <= now {
            self.push(Activity { devices, cluster_devices, ..Activity::default() });
            self.due += limits::ACTIVITY_INTERVAL;
        }
        let ended = totals.ended.since(&self.totals.ended);
        let [failed, refused] =
            [totals.failed - self.totals.failed, totals.refused - self.totals.refused].map(saturating_u32);
        self.push(Activity {
            calls: saturating_u32(ended.total()).saturating_add(refused),
            failures: failed.saturating_add(refused),
            p99_us: ended.p99_us(),
            devices,
            cluster_devices,
        });
        self.due += limits::ACTIVITY_INTERVAL;
        self.totals = totals;
    }

    fn push(&mut self, interval: Activity) {
        if self.intervals.len() >= limits::ACTIVITY_INTERVALS {
            self.intervals.pop_front();
        }
        self.intervals.push_back(interval);
    }

    /// Returns the last `count` intervals, oldest first.
    pub(crate) fn newest(&self, count: usize) -> Vec<Activity> {
        let skipped = self.intervals.len().saturating_sub(count);
        self.intervals.iter().skip(skipped).copied().collect()
    }
}

fn saturating_u32(count: u64) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::history::durations::DurationCounts;

    #[test]
    fn calls_are_counted_per_interval_and_skipped_intervals_are_empty() {
        let (counts, began) = (DurationCounts::default(), Instant::now());
        let mut log = ActivityLog::new(began);
        let end_of = |interval: u32| began + limits::ACTIVITY_INTERVAL * interval;
        assert!(!log.is_due(began) && log.is_due(end_of(1)));
        (0..3).for_each(|_| counts.count(Duration::from_millis(2)));
        log.end_interval(end_of(1), CallTotals { ended: counts.read(), failed: 1, refused: 2 }, [7, 9]);
        counts.count(Duration::from_millis(2));
        let late = end_of(4) + Duration::from_secs(1);
        log.end_interval(late, CallTotals { ended: counts.read(), failed: 1, refused: 2 }, [8, 9]);
        assert!(!log.is_due(late) && log.is_due(end_of(5)));

        let shown: Vec<_> = log.newest(9).iter().map(|it| (it.calls, it.failures, it.devices)).collect();
        assert_eq!(shown, [(5, 3, 7), (0, 0, 8), (0, 0, 8), (1, 0, 8)]);
        assert!((2_000..=2_250).contains(&log.newest(1)[0].p99_us));
    }

    #[test]
    fn ring_stays_bounded_after_long_pause() {
        let began = Instant::now();
        let mut log = ActivityLog::new(began);
        log.end_interval(began + Duration::from_secs(3_600), CallTotals::default(), [0; 2]);
        assert_eq!(log.newest(usize::MAX).len(), limits::ACTIVITY_INTERVALS);
    }
}
