//! Time sources: a monotonic clock for leases that keeps running during suspend, and the wall
//! clock.

use std::{
    ops::Add,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use rustix::time::{ClockId, clock_gettime};

use crate::{faults, model::ids::UnixMillis};

/// Returns the wall-clock time for timestamps in log entries. These timestamps only affect expiry.
pub fn unix_now() -> UnixMillis {
    #[cfg(feature = "simulation")]
    if let Some(now) = crate::simulation::now() {
        return UnixMillis(now.as_millis());
    }
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default() + faults::clock_ahead();
    UnixMillis(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

/// Returns [`unix_now`] as a [`SystemTime`].
pub fn wall_clock() -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(unix_now().0)
}

/// An instant on `CLOCK_BOOTTIME`, which counts from boot and includes time spent suspended.
///
/// Leases cannot use [`std::time::Instant`], because it stops while a laptop or virtual machine is
/// suspended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BootInstant(Duration);

impl BootInstant {
    pub fn now() -> Self {
        #[cfg(feature = "simulation")]
        if let Some(now) = crate::simulation::now() {
            return now;
        }
        let time = clock_gettime(ClockId::Boottime);
        let time = Duration::new(time.tv_sec.unsigned_abs(), u32::try_from(time.tv_nsec).unwrap_or(0));
        Self(faults::lease_clock(time))
    }

    /// Creates an instant from milliseconds since boot, for test scripts and atomics.
    pub const fn from_millis(millis: u64) -> Self {
        Self(Duration::from_millis(millis))
    }

    /// Returns the milliseconds since boot.
    pub fn as_millis(self) -> u64 {
        u64::try_from(self.0.as_millis()).unwrap_or(u64::MAX)
    }

    /// Returns the time elapsed since `earlier`, saturating at zero.
    pub fn since(self, earlier: Self) -> Duration {
        self.0.saturating_sub(earlier.0)
    }
}

impl Add<Duration> for BootInstant {
    type Output = Self;

    fn add(self, later: Duration) -> Self {
        Self(self.0.saturating_add(later))
    }
}
