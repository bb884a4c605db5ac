//! Detects growth of a size over a long run.

/// Relative growth that still counts as flat, because disk usage fluctuates with each snapshot.
const GROWTH_PERCENT: f64 = 10.0;
/// Absolute growth that still counts as flat, because small sizes have large relative changes.
const GROWTH_BYTES: u64 = 8 << 20;

/// The medians of a size in the second and last thirds of a run. By the second third, several
/// snapshots and log purges have occurred.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Trend {
    /// The value for the second third.
    pub before: u64,
    /// The value for the last third.
    pub last: u64,
}

impl Trend {
    /// Compares the medians of evenly spaced samples, or returns `None` if there are too few.
    pub fn of_medians(samples: &[u64]) -> Option<Self> {
        let median = |third: &[u64]| {
            let mut sorted = third.to_vec();
            sorted.sort_unstable();
            sorted.get(sorted.len() / 2).copied()
        };
        let third = samples.len() / 3;
        Some(Self { before: median(&samples[third..2 * third])?, last: median(&samples[2 * third..])? })
    }

    /// Returns the growth from the second third to the last.
    pub fn growth_percent(&self) -> f64 {
        (self.last as f64 / self.before.max(1) as f64 - 1.0) * 100.0
    }

    /// Returns whether a size in bytes is within the default tolerances.
    pub fn is_flat(&self) -> bool {
        self.is_within(GROWTH_PERCENT, GROWTH_BYTES)
    }

    /// Returns whether the growth is within the relative or the absolute tolerance.
    pub fn is_within(&self, percent: f64, absolute: u64) -> bool {
        self.growth_percent() <= percent || self.last.saturating_sub(self.before) <= absolute
    }
}

#[cfg(test)]
mod tests {
    use super::Trend;

    #[test]
    fn growth_in_last_third_is_not_flat() {
        let is_flat = |mebibytes: &[u64]| {
            let bytes: Vec<u64> = mebibytes.iter().map(|size| size << 20).collect();
            Trend::of_medians(&bytes).map(|trend| trend.is_flat())
        };
        assert_eq!(is_flat(&[90, 100, 300, 310, 290, 305]), Some(true));
        assert_eq!(is_flat(&[90, 100, 300, 310, 330, 360]), Some(false));
        assert_eq!(
            is_flat(&[1, 1, 1, 1, 2, 3]),
            Some(true),
            "a small absolute increase should count as flat"
        );
        assert_eq!(is_flat(&[1, 2]), None, "two samples should be too few for a trend");
    }
}
