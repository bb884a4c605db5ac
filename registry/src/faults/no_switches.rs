//! Stubs for builds without failpoints.

use std::time::Duration;

use super::Failpoint;

/// Always returns `false`, because failpoints are compiled out.
#[inline(always)]
pub const fn is_on(_: Failpoint) -> bool {
    false
}

/// Returns `time` unchanged.
#[inline(always)]
pub(crate) const fn lease_clock(time: Duration) -> Duration {
    time
}
