//! Deterministic random numbers, with an independent stream for each purpose.

use std::time::Duration;

use rand::{Rng, SeedableRng, rngs::StdRng};

/// A random number generator for one purpose.
#[derive(Debug)]
pub(crate) struct SeededRng(StdRng);

impl SeededRng {
    /// Creates the generator for `purpose`. Drawing from other generators does not affect its
    /// sequence.
    pub(crate) fn of(seed: u64, purpose: u64) -> Self {
        Self(StdRng::seed_from_u64(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ purpose.rotate_left(40)))
    }

    pub(crate) fn next_u64(&mut self) -> u64 {
        self.0.random()
    }

    /// Returns a number in `0..bound`.
    pub(crate) fn below(&mut self, bound: usize) -> usize {
        self.0.random_range(0..bound)
    }

    pub(crate) fn random_bool(&mut self, probability: f64) -> bool {
        self.0.random_bool(probability)
    }

    pub(crate) fn between(&mut self, low: f64, high: f64) -> f64 {
        self.0.random_range(low..high)
    }

    /// Returns a duration in `min_time..=max_time`, in whole microseconds.
    pub(crate) fn duration(&mut self, min_time: Duration, max_time: Duration) -> Duration {
        let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        Duration::from_micros(self.0.random_range(micros(min_time)..=micros(max_time).max(micros(min_time))))
    }
}
