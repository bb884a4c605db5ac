//! Spreads device moves over time so that they do not all reach the other nodes at once.

use std::time::Duration;

/// Assigns consecutive time slices to devices. Each device moves at a random point within its
/// slice.
#[derive(Debug, Clone)]
pub(crate) struct MoveSchedule {
    /// Length of one device's slice.
    turn: Duration,
    /// Start of the next slice, relative to the start of the schedule.
    next: Duration,
}

impl MoveSchedule {
    /// Creates a schedule that moves `per_second` devices per second.
    pub(crate) fn at_rate(per_second: u32) -> Self {
        Self { turn: Duration::from_secs(1) / per_second.max(1), next: Duration::ZERO }
    }

    /// Like [`Self::at_rate`], but faster if necessary to move all `devices` in `within`.
    pub(crate) fn within(within: Duration, devices: usize, per_second: u32) -> Self {
        let by_time = within.div_f64(devices.max(1) as f64);
        let Self { turn, next } = Self::at_rate(per_second);
        Self { turn: turn.min(by_time), next }
    }

    /// Returns the delay for a connection with `devices` devices. `jitter` is a random number from
    /// 0 to 1.
    pub(crate) fn next(&mut self, devices: usize, jitter: f64) -> Duration {
        let turns = self.turn.mul_f64(devices as f64);
        let at = self.next + turns.mul_f64(jitter.clamp(0.0, 1.0));
        self.next += turns;
        at
    }

    /// Returns the end of the last slice assigned.
    pub(crate) fn end(&self) -> Duration {
        self.next
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn moves_follow_rate_unless_time_limit_requires_more() {
        let at = |devices, per_second, within| {
            let mut schedule = MoveSchedule::within(Duration::from_secs(within), devices, per_second);
            (0..devices).map(|_| schedule.next(1, 1.0).as_millis()).collect::<Vec<_>>()
        };
        assert_eq!(at(4, 2, 60), [500, 1_000, 1_500, 2_000]);
        assert_eq!(at(4, 2, 1), [250, 500, 750, 1_000]);
    }

    proptest! {
        #[test]
        fn moves_get_consecutive_slots_within_time_limit(
            connections in prop::collection::vec((0..300usize, 0.0..=1.0f64), 1..100),
            per_second in 0..5_000u32,
            within_ms in 0..100_000u64,
        ) {
            let within = Duration::from_millis(within_ms);
            let devices: usize = connections.iter().map(|(devices, _)| devices).sum();
            let mut schedule = MoveSchedule::within(within, devices, per_second);
            let mut before = Duration::ZERO;
            for (carried, jitter) in connections {
                let begins = schedule.end();
                let at = schedule.next(carried, jitter);
                prop_assert!(begins <= at && at <= schedule.end() && at >= before);
                before = at;
            }
            // Allow for a nanosecond of rounding per device.
            prop_assert!(schedule.end() <= within + Duration::from_nanos(devices as u64 + 1));
        }
    }
}
