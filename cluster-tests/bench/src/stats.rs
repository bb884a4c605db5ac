//! Medians, spreads and percentiles.

use std::time::Duration;

/// The minimum, median and maximum of a set of samples.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Spread {
    pub(crate) least: f64,
    pub(crate) median: f64,
    pub(crate) most: f64,
}

impl Spread {
    /// Returns `None` if `samples` is empty.
    pub(crate) fn of(samples: &[f64]) -> Option<Self> {
        let mut sorted = samples.to_vec();
        sorted.sort_by(f64::total_cmp);
        let (least, most) = (*sorted.first()?, *sorted.last()?);
        let upper = sorted[sorted.len() / 2];
        let lower = sorted[(sorted.len() - 1) / 2];
        Some(Self { least, median: f64::midpoint(lower, upper), most })
    }
}

/// The latencies of a run, in the histogram that `rollcall bench` uses: whole microseconds, to three
/// significant digits.
#[derive(Debug)]
pub(crate) struct Latencies {
    histogram: rollcall_load::latencies::Latencies,
    count: usize,
}

impl Latencies {
    pub(crate) fn of(samples: Vec<Duration>) -> Self {
        let mut histogram = rollcall_load::latencies::Latencies::of_whole();
        samples.iter().for_each(|sample| histogram.add(*sample));
        Self { histogram, count: samples.len() }
    }

    /// Returns the latency in microseconds at the quantile `part`, or 0 if there are no samples.
    pub(crate) fn percentile_us(&self, part: f64) -> f64 {
        self.histogram.percentile(part).map_or(0.0, |latency| latency.as_micros() as f64)
    }

    pub(crate) fn len(&self) -> usize {
        self.count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn median_of_even_count_averages_middle_samples() {
        let spread = Spread::of(&[4.0, 1.0, 2.0, 3.0]);
        assert_eq!(spread, Some(Spread { least: 1.0, median: 2.5, most: 4.0 }));
        assert_eq!(Spread::of(&[]), None);
    }

    #[test]
    fn percentiles_are_not_interpolated() {
        let latencies = Latencies::of((1..=100).map(Duration::from_micros).collect());
        assert_eq!(latencies.percentile_us(0.5), 50.0);
        assert_eq!(latencies.percentile_us(0.99), 99.0);
        assert_eq!(latencies.percentile_us(1.0), 100.0);
        assert_eq!(Latencies::of(Vec::new()).percentile_us(0.5), 0.0);
    }
}
