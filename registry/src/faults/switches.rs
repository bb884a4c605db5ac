//! The failpoint implementation for builds that include failpoints.

mod control_file;
mod slow_clock;

use std::time::Duration;

use super::{CHECK_EVERY, Failpoint};

/// Returns whether `failpoint` is on.
pub fn is_on(failpoint: Failpoint) -> bool {
    #[cfg(feature = "simulation")]
    if let Some(is_on) = crate::simulation::is_failpoint_on(failpoint) {
        return is_on;
    }
    control_file::current() & (1 << failpoint as u32) != 0
}

/// Waits until `failpoint` is off.
pub(crate) async fn released(failpoint: Failpoint) {
    while is_on(failpoint) {
        tokio::time::sleep(CHECK_EVERY).await;
    }
}

/// Maps the true `time` to the reading of the lease clock, which may be running slow.
pub(crate) fn lease_clock(time: Duration) -> Duration {
    slow_clock::show(time, is_on(Failpoint::ClockSlow))
}
