//! Estimates how long a packet was delayed in transit, so that the delay can be deducted from the
//! timeouts of its calls.
//!
//! The monotonic clocks of two nodes have unrelated origins. Each packet carries its sender's
//! timestamp, and the smallest difference seen between arrival time and timestamp serves as the
//! baseline. Any excess over that baseline is delay. The baseline grows over time to allow for
//! clock drift, so the estimate errs on the low side.

use std::time::Duration;

use tokio::time::Instant;

/// Two clocks are assumed to drift apart by at most `1 / DRIFT` of the elapsed time. This covers a
/// clock that chrony is slewing, whose rate can be off by up to 1/12 (`maxslewrate`).
const DRIFT: i64 = 10;
/// Bound on the overestimate caused by truncating four clock readings to whole milliseconds.
const ROUNDING_MS: u64 = 2;

/// The delay estimator for one link.
#[derive(Debug)]
pub(crate) struct LinkDelay {
    zero: Instant,
    /// The baseline: the clock difference and arrival time of the fastest packet so far (allowing
    /// for drift), both in milliseconds.
    fastest: Option<(i64, i64)>,
}

impl LinkDelay {
    pub(crate) fn new(now: Instant) -> Self {
        Self { zero: now, fastest: None }
    }

    /// Returns when a packet received at `now` would have arrived without delay. `made_at_ms` is
    /// the sender's timestamp, or 0 if the packet has none.
    pub(crate) fn due(&mut self, made_at_ms: u64, now: Instant) -> Instant {
        if made_at_ms == 0 {
            return now;
        }
        let local_ms = millis(now.saturating_duration_since(self.zero));
        let offset = local_ms.saturating_sub(i64::try_from(made_at_ms).unwrap_or(i64::MAX));
        let baseline =
            self.fastest.map(|(least, arrived_ms)| least.saturating_add((local_ms - arrived_ms) / DRIFT));
        let late = baseline.map_or(0, |baseline| offset.saturating_sub(baseline));
        if late <= 0 {
            self.fastest = Some((offset, local_ms));
        }
        let late = u64::try_from(late).unwrap_or(0).saturating_sub(ROUNDING_MS);
        now.checked_sub(Duration::from_millis(late)).unwrap_or(now)
    }
}

fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn delayed_packet_is_backdated_to_expected_arrival() {
        let start = Instant::now();
        let mut link_delay = LinkDelay::new(start);
        assert_eq!(
            link_delay.due(5_000, start + ms(10)),
            start + ms(10),
            "first packet should not be backdated"
        );
        assert_eq!(link_delay.due(5_100, start + ms(110)), start + ms(110));
        // Two seconds late, minus the allowances for drift and rounding.
        assert_eq!(link_delay.due(5_200, start + ms(2_210)), start + ms(210 + 210 + 2));
        assert_eq!(
            link_delay.due(0, start + ms(2_300)),
            start + ms(2_300),
            "packet without a timestamp should not be backdated"
        );
    }

    #[test]
    fn sustained_delay_becomes_new_baseline() {
        let start = Instant::now();
        let mut link_delay = LinkDelay::new(start);
        link_delay.due(1, start);
        let mut late = Vec::new();
        for second in 1..=4 {
            let now = start + ms(second * 1_000 + 300);
            late.push(now - link_delay.due(second * 1_000, now));
        }
        assert_eq!(late, [ms(299 - 130), ms(299 - 230), ms(0), ms(0)]);
    }

    #[test]
    fn clock_slew_does_not_count_as_delay() {
        let start = Instant::now();
        for sender in [917, 1_083] {
            let mut link_delay = LinkDelay::new(start);
            for turn in 1..=600 {
                let now = start + ms(turn * 200);
                assert_eq!(
                    link_delay.due(turn * 200 * sender / 1_000, now),
                    now,
                    "packet {turn} was backdated at sender clock rate {sender}"
                );
            }
        }
    }

    proptest! {
        #[test]
        fn deduction_never_exceeds_actual_delay(
            delays_us in prop::collection::vec(0..3_000_000_u64, 1..50), clock_us in 1_000..1_000_000_000_u64,
        ) {
            let us = Duration::from_micros;
            let start = Instant::now();
            let (mut link_delay, least) = (LinkDelay::new(start), *delays_us.iter().min().unwrap_or(&0));
            for (turn, delay) in (0_u64..).zip(&delays_us) {
                let now = start + us(turn * 100_000 + delay);
                let late = now - link_delay.due((clock_us + turn * 100_000) / 1_000, now);
                prop_assert!(late <= us(delay - least), "deducted {late:?} for a delay of {delay} us with a minimum of {least} us");
            }
        }
    }
}
