//! A log-linear histogram of call durations. Recording a call costs one atomic increment.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

/// Buckets per power of two. A bucket's upper bound is at most 12.5% above its lower bound.
const PER_DOUBLING: u32 = 8;
/// Enough buckets for `u32::MAX` microseconds (about 71 minutes).
const BUCKETS: usize = (u32::BITS - 2) as usize * PER_DOUBLING as usize;

/// A histogram that can be updated concurrently.
#[derive(Debug)]
pub(crate) struct DurationCounts([AtomicU64; BUCKETS]);

impl Default for DurationCounts {
    fn default() -> Self {
        Self(std::array::from_fn(|_| AtomicU64::new(0)))
    }
}

impl DurationCounts {
    /// Records a call with the duration `took`.
    pub(crate) fn count(&self, took: Duration) {
        let micros = u32::try_from(took.as_micros()).unwrap_or(u32::MAX);
        if let Some(bucket) = self.0.get(bucket_of(micros)) {
            bucket.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns the number of calls recorded.
    pub(crate) fn total(&self) -> u64 {
        self.0.iter().map(|bucket| bucket.load(Ordering::Relaxed)).sum()
    }

    /// Returns a snapshot of the buckets.
    pub(crate) fn read(&self) -> Durations {
        Durations(self.0.iter().map(|bucket| bucket.load(Ordering::Relaxed)).collect())
    }
}

/// A snapshot of [`DurationCounts`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Durations(Vec<u64>);

impl Durations {
    /// Returns the calls recorded since the snapshot `earlier`.
    pub(crate) fn since(&self, earlier: &Self) -> Self {
        let before = earlier.0.iter().copied().chain(std::iter::repeat(0));
        Self(self.0.iter().zip(before).map(|(now, before)| now.saturating_sub(before)).collect())
    }

    /// Returns the number of calls in the snapshot.
    pub(crate) fn total(&self) -> u64 {
        self.0.iter().sum()
    }

    /// Returns the 99th percentile in microseconds, overestimated by at most 12.5%, or 0 if the
    /// snapshot is empty.
    pub(crate) fn p99_us(&self) -> u32 {
        let mut left = self.total() * 99 / 100 + 1;
        for (bucket, count) in self.0.iter().enumerate() {
            if *count >= left {
                return upper_end(bucket);
            }
            left -= count;
        }
        0
    }
}

/// Returns the bucket index for a duration. Values below [`PER_DOUBLING`] get one bucket each, and
/// larger values are bucketed by their four most significant bits.
fn bucket_of(micros: u32) -> usize {
    if micros < PER_DOUBLING {
        return micros as usize;
    }
    let shift = micros.ilog2() - PER_DOUBLING.ilog2();
    (shift * PER_DOUBLING + (micros >> shift)) as usize
}

/// Returns the inclusive upper bound of `bucket`, in microseconds.
fn upper_end(bucket: usize) -> u32 {
    let bucket = bucket as u32;
    if bucket < PER_DOUBLING {
        return bucket;
    }
    let (shift, leading) = (bucket / PER_DOUBLING - 1, bucket % PER_DOUBLING + PER_DOUBLING);
    // For the last bucket, this is exactly `u32::MAX`.
    (((u64::from(leading) + 1) << shift) - 1) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_error_is_at_most_one_eighth() {
        assert_eq!(bucket_of(u32::MAX), BUCKETS - 1);
        assert_eq!(upper_end(BUCKETS - 1), u32::MAX);
        for micros in (0..100_000).chain((0..32).map(|bit| 1 << bit)).chain([u32::MAX - 1]) {
            let upper = upper_end(bucket_of(micros));
            assert!(upper >= micros && u64::from(upper) * 8 <= u64::from(micros) * 9, "{micros}: {upper}");
        }
        let steps = (1..100_000).map(|micros| bucket_of(micros) - bucket_of(micros - 1));
        assert!(steps.into_iter().all(|step| step <= 1), "buckets should be contiguous");
    }

    #[test]
    fn p99_covers_only_calls_since_previous_reading() {
        let counts = DurationCounts::default();
        assert_eq!(counts.read().p99_us(), 0);
        (0..1_000).for_each(|_| counts.count(Duration::from_secs(60)));
        let before = counts.read();
        (0..995).for_each(|_| counts.count(Duration::from_millis(1)));
        (0..5).for_each(|_| counts.count(Duration::from_secs(5)));
        let now = counts.read().since(&before);
        assert_eq!((now.total(), counts.total()), (1_000, 2_000));
        assert!((1_000..=1_125).contains(&now.p99_us()), "{}", now.p99_us());
        (0..10).for_each(|_| counts.count(Duration::from_secs(5)));
        assert!(counts.read().since(&before).p99_us() >= 5_000_000);
    }
}
