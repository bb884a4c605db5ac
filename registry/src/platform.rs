//! The differences between operating systems.

use rustix::time::ClockId;

/// The monotonic clock that keeps running while the machine is suspended.
#[cfg(not(target_os = "macos"))]
pub(crate) const BOOT_CLOCK: ClockId = ClockId::Boottime;
#[cfg(target_os = "macos")]
pub(crate) const BOOT_CLOCK: ClockId = ClockId::Monotonic;
