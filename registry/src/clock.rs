//! Time sources: a monotonic clock for leases that keeps running during suspend, the machine's wall
//! clock, and the cluster's time, which a single wrong wall clock cannot change.

mod agreement;

use std::{
    ops::Add,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use parking_lot::RwLock;
use rustix::time::clock_gettime;

use self::agreement::Agreement;
use crate::{faults, model::ids::UnixMillis, platform::BOOT_CLOCK};

/// The latest comparison with the other voters. It belongs to the process, like the wall clock that
/// it corrects.
static AGREEMENT: RwLock<Option<Agreement>> = RwLock::new(None);

/// Returns the cluster's time, for timestamps in log entries and for everything that expires by
/// them. It is this machine's wall clock, unless the other voters outvote that clock.
pub fn unix_now() -> UnixMillis {
    let own = machine_now();
    AGREEMENT.read().map_or(own, |agreement| agreement.time(own, BootInstant::now()))
}

/// Returns the time by which to delete expired data. It equals [`unix_now`], except that the earlier
/// time applies if the clocks are evenly split, as with two voters that disagree.
pub(crate) fn expiry_now() -> UnixMillis {
    let own = machine_now();
    AGREEMENT.read().map_or(own, |agreement| agreement.earlier_on_tie().time(own, BootInstant::now()))
}

/// Updates the cluster's time from the `clocks` of the other voters at `now`. Returns the seconds by
/// which this machine's clock is ahead of the median.
pub(crate) fn compare_with(clocks: Vec<UnixMillis>, now: BootInstant) -> f64 {
    // Simulated nodes share a process.
    #[cfg(feature = "simulation")]
    if crate::simulation::is_on() {
        return 0.0;
    }
    let own = machine_now();
    let mut agreement = AGREEMENT.write();
    let median = |agreement: Option<Agreement>| agreement.map_or(own, |it| it.median(own, now));
    *agreement = Agreement::of(clocks, median(*agreement), now);
    (own.0 as f64 - median(*agreement).0 as f64) / 1e3
}

/// Returns this machine's wall clock.
pub(crate) fn machine_now() -> UnixMillis {
    #[cfg(feature = "simulation")]
    if let Some(now) = crate::simulation::now() {
        return UnixMillis(now.as_millis());
    }
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default() + faults::clock_ahead();
    UnixMillis(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

/// Returns this machine's wall clock, uncorrected.
pub fn wall_clock() -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(machine_now().0)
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
        let time = clock_gettime(BOOT_CLOCK);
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
