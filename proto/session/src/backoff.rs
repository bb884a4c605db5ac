//! Exponential backoff with jitter. The caller supplies the random number, between 0 and 1.

use std::time::Duration;

/// A delay that doubles with each failure, up to a maximum. Jitter keeps clients that failed
/// together from retrying together.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Backoff {
    /// The delay after the first failure.
    pub min: Duration,
    /// The maximum delay, before jitter.
    pub max: Duration,
    /// The range of the random factor that is applied to each delay.
    pub jitter: (f64, f64),
}

impl Backoff {
    /// "Equal jitter" from the AWS Architecture Blog's "Exponential Backoff And Jitter": half of
    /// each delay is random.
    pub const HALF_RANDOM: (f64, f64) = (0.5, 1.0);
    /// ±20%, as in gRPC retries
    /// (<https://github.com/grpc/proposal/blob/master/A6-client-retries.md#exponential-backoff>).
    pub const A_FIFTH: (f64, f64) = (0.8, 1.2);

    /// Returns the delay after a failure that was preceded by `former_failures` others.
    pub fn pause(&self, former_failures: u32, random: f64) -> Duration {
        let doubled = self.min.saturating_mul(1 << former_failures.min(16)).min(self.max);
        let (least, greatest) = self.jitter;
        doubled.mul_f64(least + (greatest - least) * random.clamp(0.0, 1.0))
    }
}

/// Adds up to 10% of jitter to a delay that a server requested, since many clients may have
/// received the same value.
pub fn advised(wait: Duration, random: f64) -> Duration {
    wait.mul_f64(1.0 + random.clamp(0.0, 1.0) / 10.0)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn backoff_doubles_up_to_maximum() {
        let (min, max) = (Duration::from_millis(50), Duration::from_secs(2));
        let backoff = Backoff { min, max, jitter: Backoff::A_FIFTH };
        let pauses: Vec<u128> = (0..8).map(|failures| backoff.pause(failures, 0.5).as_millis()).collect();
        assert_eq!(pauses, [50, 100, 200, 400, 800, 1_600, 2_000, 2_000]);
        assert_eq!(backoff.pause(0, 0.0), Duration::from_millis(40));
        assert_eq!(backoff.pause(u32::MAX, 1.0), Duration::from_millis(2_400));
    }

    proptest! {
        #[test]
        fn backoff_is_bounded_and_monotonic(
            failures: u32, random in 0.0..=1.0f64, min in 1..1_000u64, max in 1_000..100_000u64,
        ) {
            let (min, max) = (Duration::from_millis(min), Duration::from_millis(max));
            let backoff = Backoff { min, max, jitter: Backoff::HALF_RANDOM };
            let pause = backoff.pause(failures, random);
            prop_assert!(pause >= min / 2 && pause <= max);
            prop_assert!(backoff.pause(failures.saturating_add(1), random) >= pause);
        }

        #[test]
        fn jitter_never_shortens_advised_delay(millis in 0u64..600_000, random in 0.0..=1.0f64) {
            let wait = Duration::from_millis(millis);
            let taken = advised(wait, random);
            prop_assert!(taken >= wait && taken <= wait.mul_f64(1.1) + Duration::from_millis(1));
        }
    }
}
