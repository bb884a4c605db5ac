//! A time series of call statistics. Intervals are aligned to the wall clock, so that the series of
//! several machines can be merged.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{limits::MOMENTS, measured::CallStats};

/// Statistics per interval. All intervals have the same length, which starts at one second and
/// doubles whenever their number would exceed [`MOMENTS`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "Stored")]
pub struct TimeSeries {
    /// The interval length, a power of two.
    seconds: u64,
    /// Keyed by the interval's start in Unix seconds, which is a multiple of its length.
    parts: BTreeMap<u64, CallStats>,
}

#[derive(Deserialize)]
struct Stored {
    seconds: u64,
    parts: BTreeMap<u64, CallStats>,
}

impl TryFrom<Stored> for TimeSeries {
    type Error = String;

    fn try_from(Stored { seconds, parts }: Stored) -> Result<Self, String> {
        if !seconds.is_power_of_two() || parts.len() > MOMENTS {
            return Err(format!("invalid time series: {} intervals of {seconds} s", parts.len()));
        }
        Ok(Self { seconds, parts })
    }
}

impl Default for TimeSeries {
    fn default() -> Self {
        Self { seconds: 1, parts: BTreeMap::new() }
    }
}

impl TimeSeries {
    /// Returns the interval length in seconds.
    pub fn seconds(&self) -> u64 {
        self.seconds
    }

    /// Iterates over the intervals' start times, in Unix seconds, and their statistics.
    pub fn iter(&self) -> impl Iterator<Item = (u64, &CallStats)> {
        self.parts.iter().map(|(at, part)| (*at, part))
    }

    /// Returns the interval that contains `second`, creating it if necessary.
    pub fn part(&mut self, second: u64) -> &mut CallStats {
        while self.parts.len() >= MOMENTS && !self.parts.contains_key(&self.begin_of(second)) {
            self.double();
        }
        let begin = self.begin_of(second);
        self.parts.entry(begin).or_default()
    }

    /// Adds an empty interval wherever one is missing between the seconds `from` and `until`.
    pub fn without_gaps(mut self, from: u64, until: u64) -> Self {
        let mut second = from;
        while second < until {
            self.part(second);
            second = self.begin_of(second).saturating_add(self.seconds);
        }
        self
    }

    /// Merges `other` into this series, at the coarser of the two resolutions.
    pub fn join(&mut self, other: &Self) {
        while self.seconds < other.seconds {
            self.double();
        }
        other.iter().for_each(|(at, part)| self.part(at).join(part));
    }

    fn begin_of(&self, second: u64) -> u64 {
        second - second % self.seconds
    }

    fn double(&mut self) {
        self.seconds = self.seconds.saturating_mul(2);
        for (at, part) in std::mem::take(&mut self.parts) {
            let begin = self.begin_of(at);
            self.parts.entry(begin).or_default().join(&part);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn of(seconds: impl IntoIterator<Item = u64>) -> TimeSeries {
        let mut moments = TimeSeries::default();
        seconds.into_iter().for_each(|second| moments.part(second).failed += 1);
        moments
    }

    fn failed(moments: &TimeSeries) -> u64 {
        moments.iter().map(|(_, part)| part.failed).sum()
    }

    #[test]
    fn long_measurement_widens_buckets_without_losing_calls() {
        let long = of(1_000..1_000 + 4 * MOMENTS as u64);
        assert_eq!(failed(&long), 4 * MOMENTS as u64);
        assert!(long.seconds() >= 4 && long.iter().count() <= MOMENTS, "{} s", long.seconds());
        assert!(long.iter().all(|(at, _)| at % long.seconds() == 0));
    }

    #[test]
    fn gaps_are_filled_with_empty_buckets() {
        let begins = |moments: &TimeSeries| moments.iter().map(|(at, _)| at).collect::<Vec<_>>();
        let moments = of([101, 104]).without_gaps(100, 106);
        assert_eq!((begins(&moments), failed(&moments)), ((100..106).collect(), 2));
        assert!(begins(&TimeSeries::default().without_gaps(7, 7)).is_empty());
        // A report file can contain any duration, so filling the gaps must stay bounded.
        let endless = of([5]).without_gaps(0, u64::MAX);
        assert!(endless.iter().count() <= MOMENTS && failed(&endless) == 1, "{} s", endless.seconds());
    }

    #[test]
    fn series_with_different_bucket_widths_can_be_joined() {
        let (short, long) = (of([5_000, 5_001]), of(4_000..4_000 + 2 * MOMENTS as u64));
        let (mut one, mut other) = (short.clone(), long.clone());
        one.join(&long);
        other.join(&short);
        assert_eq!(one, other);
        assert_eq!(failed(&one), 2 + 2 * MOMENTS as u64);
    }

    proptest! {
        #[test]
        fn bucket_count_is_bounded_and_no_call_is_lost(seconds in prop::collection::vec(0..u64::from(u32::MAX), 0..2_000)) {
            let count = seconds.len() as u64;
            let moments = of(seconds);
            prop_assert_eq!(failed(&moments), count);
            prop_assert!(moments.iter().count() <= MOMENTS);
        }
    }

    #[test]
    fn zero_bucket_width_fails_to_deserialize() {
        let stored = serde_json::to_string(&of([7])).unwrap();
        assert_eq!(serde_json::from_str::<TimeSeries>(&stored).unwrap(), of([7]));
        assert!(
            serde_json::from_str::<TimeSeries>(&stored.replace("\"seconds\":1", "\"seconds\":0")).is_err()
        );
    }
}
