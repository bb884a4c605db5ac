//! A monotonic clock that falls behind while its failpoint is on, and never catches up.

use std::time::Duration;

use parking_lot::Mutex;

use crate::limits::{LEASE_MARGIN, LEASE_TTL};

/// A slow clock loses one second in every `LOSES_ONE_IN`.
const LOSES_ONE_IN: u32 = 9;

// A node measures its lease from when it sent the heartbeat, and stops using it `LEASE_MARGIN`
// before it expires. Check that even with the slow clock, the node stops before the leader
// considers the lease lapsed.
const _: () = assert!(
    (LEASE_TTL.as_millis() - LEASE_MARGIN.as_millis()) * (LOSES_ONE_IN as u128)
        < LEASE_TTL.as_millis() * (LOSES_ONE_IN as u128 - 1)
);

static CLOCK: Mutex<SlowClock> = Mutex::new(SlowClock { read_at: Duration::ZERO, lost: Duration::ZERO });

/// Returns the clock's reading at the true time `time`. `is_slow` applies to the interval since the
/// previous call.
pub(super) fn show(time: Duration, is_slow: bool) -> Duration {
    CLOCK.lock().show(time, is_slow)
}

struct SlowClock {
    /// The true time of the previous call.
    read_at: Duration,
    lost: Duration,
}

impl SlowClock {
    fn show(&mut self, time: Duration, is_slow: bool) -> Duration {
        if is_slow {
            self.lost += time.saturating_sub(self.read_at) / LOSES_ONE_IN;
        }
        self.read_at = self.read_at.max(time);
        time.saturating_sub(self.lost)
    }
}
