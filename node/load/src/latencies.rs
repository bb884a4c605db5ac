//! Latency histograms that can be serialised and merged without further loss of precision.

use std::time::Duration;

use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

/// Significant digits of the histograms for a whole test, for an error of at most 0.1%.
const HIGH_PRECISION_DIGITS: u8 = 3;
/// Significant digits of the many per-target and per-interval histograms, for an error of at most
/// 1%.
const LOW_PRECISION_DIGITS: u8 = 2;
/// Latencies are clamped to this value, which exceeds any call timeout.
const MAX_MICROS: u64 = 100 * 3_600 * 1_000_000;

/// An HDR histogram of latencies in microseconds.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(into = "Stored", from = "Stored")]
pub struct Latencies {
    digits: u8,
    /// `None` until the first value is recorded.
    counts: Option<Histogram<u64>>,
}

/// The serialised form: pairs of a latency in microseconds and its number of calls.
#[derive(Serialize, Deserialize)]
struct Stored {
    digits: u8,
    calls_by_us: Vec<(u64, u64)>,
}

/// Creates a low-precision histogram, for one target or interval.
impl Default for Latencies {
    fn default() -> Self {
        Self { digits: LOW_PRECISION_DIGITS, counts: None }
    }
}

impl Latencies {
    /// Creates a high-precision histogram, for a whole test.
    pub fn of_whole() -> Self {
        Self { digits: HIGH_PRECISION_DIGITS, counts: None }
    }

    /// Records one latency.
    pub fn add(&mut self, took: Duration) {
        self.add_micros(u64::try_from(took.as_micros()).unwrap_or(u64::MAX), 1);
    }

    fn add_micros(&mut self, micros: u64, calls: u64) {
        if self.counts.is_none() {
            self.counts = Histogram::new(self.digits).ok();
        }
        if let Some(counts) = &mut self.counts {
            // The histogram grows as needed, and the clamp bounds its size.
            let _ = counts.record_n(micros.min(MAX_MICROS), calls);
        }
    }

    /// Merges `other` into this histogram.
    pub fn join(&mut self, other: &Self) {
        other.by_micros().for_each(|(micros, calls)| self.add_micros(micros, calls));
    }

    fn by_micros(&self) -> impl Iterator<Item = (u64, u64)> {
        let recorded = self.counts.iter().flat_map(Histogram::iter_recorded);
        recorded.map(|value| (value.value_iterated_to(), value.count_at_value()))
    }

    /// Returns the latency at the quantile `part` (0 to 1), or `None` if the histogram is empty.
    pub fn percentile(&self, part: f64) -> Option<Duration> {
        let counts = self.counts.as_ref()?;
        Some(Duration::from_micros(counts.value_at_quantile(part)))
    }

    /// Returns the mean latency, or `None` if the histogram is empty.
    pub fn mean(&self) -> Option<Duration> {
        Some(Duration::from_micros(self.counts.as_ref()?.mean() as u64))
    }
}

impl From<Latencies> for Stored {
    fn from(latencies: Latencies) -> Self {
        Self { digits: latencies.digits, calls_by_us: latencies.by_micros().collect() }
    }
}

impl From<Stored> for Latencies {
    fn from(stored: Stored) -> Self {
        let mut latencies = Self { digits: stored.digits.clamp(1, HIGH_PRECISION_DIGITS), counts: None };
        stored.calls_by_us.iter().for_each(|(micros, calls)| latencies.add_micros(*micros, *calls));
        latencies
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn of(micros: &[u64]) -> Latencies {
        let mut latencies = Latencies::of_whole();
        micros.iter().for_each(|micros| latencies.add(Duration::from_micros(*micros)));
        latencies
    }

    #[test]
    fn percentiles_and_mean_match_recorded_latencies() {
        let latencies = of(&(1..=1_000).collect::<Vec<_>>());
        let at = |part| latencies.percentile(part).unwrap().as_micros();
        assert_eq!((at(0.5), at(0.99), at(1.0)), (500, 990, 1_000));
        assert_eq!(latencies.mean().unwrap().as_micros(), 500);
        assert_eq!((of(&[]).percentile(0.5), of(&[]).mean()), (None, None));
        assert!(of(&[u64::MAX]).percentile(1.0).unwrap() >= Duration::from_secs(100 * 3_600));
    }

    proptest! {
        #[test]
        fn joined_histograms_equal_combined_input_and_round_trip(
            one in prop::collection::vec(0..100_000_000_u64, 0..50),
            other in prop::collection::vec(0..100_000_000_u64, 0..50),
        ) {
            let (mut joined, all) = (of(&one), of(&[&one[..], &other].concat()));
            joined.join(&of(&other));
            prop_assert_eq!(&joined, &all);
            let stored = serde_json::to_string(&joined).unwrap();
            prop_assert_eq!(serde_json::from_str::<Latencies>(&stored).unwrap(), all);
        }
    }
}
