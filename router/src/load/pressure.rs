//! Computes a node's pressure and defines the order in which work is shed.
//!
//! Pressure is a load measure from 0 to 100. It is the higher of two signals: a moving average of
//! the runtime's scheduling lag, and the fill level of the attach queue.
//!
//! As pressure rises, the node sheds work in this order: list and watch requests, attaches of new
//! devices, attaches of returning devices, attaches of devices with unfinished calls, and finally
//! calls. Replies are never shed.

use std::time::Duration;

use crate::limits;

/// One load measurement.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sample {
    /// How long after its due time the sampling task ran.
    pub(crate) lag: Duration,
    /// Fill level of the attach queue, in percent.
    pub(crate) fill: u32,
}

/// The smoothed load of a node.
#[derive(Debug, Default)]
pub(crate) struct Pressure {
    /// Exponential moving average of the lag, in percent of [`limits::MAX_LAG`].
    lag: f64,
    fill: u32,
}

/// Classes of work that can be shed, from lowest to highest priority.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Work {
    /// A list or watch request.
    Listing,
    /// An attach by a device without a previous session.
    NewDevice,
    /// An attach by a device that had a session.
    Returning,
    /// An attach by a device with unfinished calls.
    Unfinished,
    /// A call to a connected device.
    Call,
}

impl Pressure {
    /// Adds a sample. The lag is capped so that a single outlier, for example after the machine was
    /// suspended, has little effect.
    pub(crate) fn sample(&mut self, sample: Sample) {
        let lag = sample.lag.min(limits::MAX_LAG);
        let elapsed = (limits::PRESSURE_SAMPLE + lag).as_secs_f64();
        let weight = elapsed / (elapsed + limits::PRESSURE_MEMORY.as_secs_f64());
        let percent = lag.as_secs_f64() / limits::MAX_LAG.as_secs_f64() * 100.0;
        self.lag += (percent - self.lag) * weight;
        self.fill = sample.fill.min(100);
    }

    /// Returns the pressure, from 0 (idle) to 100. A queue contributes only when it is more than
    /// 80% full.
    pub(crate) fn percent(&self) -> u32 {
        let fill = self.fill.saturating_sub(80) * 5;
        (self.lag.round() as u32).max(fill).min(100)
    }
}

impl Work {
    pub(crate) const ALL: [Self; 5] =
        [Self::Listing, Self::NewDevice, Self::Returning, Self::Unfinished, Self::Call];

    /// Returns the metric label value.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Listing => "listing",
            Self::NewDevice => "new_device",
            Self::Returning => "returning_device",
            Self::Unfinished => "unfinished_device",
            Self::Call => "call",
        }
    }

    /// Returns the pressure at and above which this work is shed.
    fn bound(self) -> u32 {
        match self {
            Self::Listing => 40,
            Self::NewDevice => 60,
            Self::Returning => 75,
            Self::Unfinished => 85,
            Self::Call => 95,
        }
    }

    /// Returns `true` if this work is admitted at the pressure `percent`.
    pub(crate) fn is_taken_at(self, percent: u32) -> bool {
        percent < self.bound()
    }
}

/// Returns the time needed to complete `backlog` items at `per_second`, clamped to the limits for
/// retry delays.
pub(crate) fn retry_after(backlog: u64, per_second: u64) -> Duration {
    let seconds = backlog as f64 / per_second.max(1) as f64;
    let max_seconds = limits::MAX_RETRY_AFTER.as_secs_f64();
    Duration::from_secs_f64(seconds.min(max_seconds)).max(limits::MIN_RETRY_AFTER)
}

/// Lengthens `wait` by up to 50% so that callers do not retry in lockstep. `jitter` is a random
/// number from 0 to 1.
pub(crate) fn jittered(wait: Duration, jitter: f64) -> Duration {
    wait.mul_f64(1.0 + jitter.clamp(0.0, 1.0) / 2.0)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn late(ms: u64) -> Sample {
        Sample { lag: Duration::from_millis(ms), fill: 0 }
    }

    fn after(samples: impl IntoIterator<Item = Sample>) -> u32 {
        let mut pressure = Pressure::default();
        samples.into_iter().for_each(|sample| pressure.sample(sample));
        pressure.percent()
    }

    #[test]
    fn lag_spike_is_tolerated_and_sustained_lag_sheds_by_priority() {
        assert!(Work::Listing.is_taken_at(after([late(60_000)])));
        assert_eq!(after(vec![late(0); 100]), 0);
        let busy = after(vec![late(250); 100]);
        assert!(!Work::Listing.is_taken_at(busy) && Work::NewDevice.is_taken_at(busy), "{busy}");
        let overloaded = after(vec![late(2_000); 100]);
        assert!(!Work::Call.is_taken_at(overloaded), "{overloaded}");
    }

    #[test]
    fn pressure_falls_when_lag_subsides() {
        let samples = vec![late(500); 50].into_iter().chain(vec![late(0); 200]);
        assert_eq!(after(samples), 0);
    }

    #[test]
    fn full_queue_raises_pressure_immediately_unlike_half_full_queue() {
        let full = |fill| after([Sample { lag: Duration::ZERO, fill }]);
        assert_eq!((full(50), full(80), full(90), full(100)), (0, 0, 50, 100));
    }

    #[test]
    fn retry_after_grows_with_backlog() {
        assert_eq!(retry_after(0, 1_000), limits::MIN_RETRY_AFTER);
        assert_eq!(retry_after(5_000, 1_000), Duration::from_secs(5));
        assert_eq!(retry_after(u64::MAX, 0), limits::MAX_RETRY_AFTER);
        assert_eq!(jittered(Duration::from_secs(5), 1.0), Duration::from_millis(7_500));
    }

    proptest! {
        #[test]
        fn lower_priority_work_is_shed_first(percent in 0..=100u32) {
            let order = [Work::Listing, Work::NewDevice, Work::Returning, Work::Unfinished, Work::Call];
            for pair in order.windows(2) {
                prop_assert!(!pair[0].is_taken_at(percent) || pair[1].is_taken_at(percent));
            }
        }
    }
}
