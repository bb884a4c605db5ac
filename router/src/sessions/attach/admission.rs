//! Rate limiting for attaches: a token bucket that also schedules the retries of refused devices.
//!
//! Each refused device gets a distinct retry time, evenly spaced from the others, so that devices
//! that disconnected together do not reconnect together. Part of the bucket is reserved for
//! attaches with a higher priority. Devices with unfinished calls come first, then devices that had
//! a session, then new devices.

use std::time::Duration;

use tokio::time::Instant;

use crate::{limits, load::pressure::Work};

/// The token bucket for a node's attaches.
#[derive(Debug)]
pub(crate) struct Admission {
    per_second: u32,
    retries_per_second: u32,
    burst: f64,
    tokens: f64,
    counted: Instant,
    /// The latest retry time assigned to a refused device so far.
    booked: Instant,
}

impl Admission {
    /// Creates a full bucket.
    pub(crate) fn new(per_second: u32, now: Instant) -> Self {
        let per_second = per_second.max(1);
        let burst = f64::from(per_second) * limits::CONNECT_BURST.as_secs_f64();
        Self { per_second, retries_per_second: per_second, burst, tokens: burst, counted: now, booked: now }
    }

    /// Changes the rates of admissions and of retries, but not the size of the bucket.
    pub(crate) fn set_rates(&mut self, per_second: u32, retries_per_second: u32) {
        self.per_second = per_second.max(1);
        self.retries_per_second = retries_per_second.max(1);
    }

    /// Takes a token for an attach of priority `work`, given the node's pressure in `percent`.
    /// `jitter` is a random number from 0 to 1.
    ///
    /// # Errors
    /// Returns the delay after which the device should retry.
    pub(crate) fn admit(
        &mut self,
        work: Work,
        percent: u32,
        jitter: f64,
        now: Instant,
    ) -> Result<(), Duration> {
        let earned = now.saturating_duration_since(self.counted).as_secs_f64() * f64::from(self.per_second);
        self.tokens = (self.tokens + earned).min(self.burst);
        self.counted = now;
        let reserved = self.burst * Self::reserved_fraction(work);
        if work.is_taken_at(percent) && self.tokens >= 1.0 + reserved {
            self.tokens -= 1.0;
            return Ok(());
        }
        Err(self.book(jitter, now))
    }

    /// Returns the fraction of the bucket that is reserved for attaches with a higher priority than
    /// `work`.
    fn reserved_fraction(work: Work) -> f64 {
        match work {
            Work::Listing | Work::NewDevice => 0.25,
            Work::Returning => 0.125,
            Work::Unfinished | Work::Call => 0.0,
        }
    }

    fn book(&mut self, jitter: f64, now: Instant) -> Duration {
        let turn = Duration::from_secs_f64(1.0 / f64::from(self.retries_per_second));
        self.booked = self.booked.max(now + limits::MIN_RETRY_AFTER) + turn;
        let max_delay = limits::MAX_RETRY_AFTER;
        if self.booked > now + max_delay {
            // All retry times up to the maximum are taken, so pick a random one in the second half
            // of the range.
            self.booked = now + max_delay;
            return max_delay.mul_f64(0.5 + jitter.clamp(0.0, 1.0) / 2.0);
        }
        self.booked - now
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn reconnect_storm_is_spread_at_admission_rate() {
        let now = Instant::now();
        let mut gate = Admission::new(1_000, now);
        let mut waits = Vec::new();
        let mut admitted = 0;
        for _ in 0..10_000 {
            match gate.admit(Work::Returning, 0, 0.5, now) {
                Ok(()) => admitted += 1,
                Err(wait) => waits.push(wait),
            }
        }
        assert_eq!(admitted, 1_750, "the burst minus the reserve should be admitted");
        assert!(waits.windows(2).all(|pair| pair[0] < pair[1]), "retry delays should be strictly increasing");
        let within = |second: u64| {
            let at = |wait: &&Duration| wait.as_millis() as u64 / 1_000 == second;
            waits.iter().filter(at).count()
        };
        assert!(
            (0..9).all(|second| within(second) <= 1_001),
            "retries per second should not exceed the rate"
        );
    }

    #[test]
    fn devices_with_unfinished_calls_are_admitted_after_new_ones_are_refused() {
        let now = Instant::now();
        let mut gate = Admission::new(100, now);
        let mut admitted = |work| (0..1_000).take_while(|_| gate.admit(work, 0, 0.0, now).is_ok()).count();
        assert_eq!(admitted(Work::NewDevice), 150);
        assert_eq!(admitted(Work::Returning), 25);
        assert_eq!(admitted(Work::Unfinished), 25);
    }

    #[test]
    fn node_under_pressure_refuses_new_devices_but_admits_returning_ones() {
        let now = Instant::now();
        let mut gate = Admission::new(100, now);
        assert!(gate.admit(Work::NewDevice, 70, 0.0, now).is_err());
        assert!(gate.admit(Work::Returning, 70, 0.0, now).is_ok());
    }

    proptest! {
        #[test]
        fn admissions_respect_rate_and_retry_delays_are_bounded(
            rate in 1..2_000u32, steps in prop::collection::vec((0..200u64, 0..3u8, 0..100u32, 0.0..1.0f64), 1..400),
        ) {
            let start = Instant::now();
            let (mut gate, mut now, mut admitted) = (Admission::new(rate, start), start, 0_u64);
            for (pause, work, percent, jitter) in steps {
                now += Duration::from_millis(pause);
                let work = [Work::NewDevice, Work::Returning, Work::Unfinished][usize::from(work)];
                match gate.admit(work, percent, jitter, now) {
                    Ok(()) => admitted += 1,
                    Err(wait) => {
                        prop_assert!(wait >= limits::MIN_RETRY_AFTER && wait <= limits::MAX_RETRY_AFTER);
                    }
                }
                let bound = f64::from(rate) * ((now - start).as_secs_f64() + limits::CONNECT_BURST.as_secs_f64());
                prop_assert!(admitted as f64 <= bound + 1.0);
            }
        }
    }
}
