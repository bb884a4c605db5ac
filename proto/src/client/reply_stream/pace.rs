//! Decides how many bytes a stream has in flight, and in how many parts.
//!
//! The window starts small and doubles in each round trip, as in TCP's slow start, while parts are
//! full and arrive quickly. A slow part reduces it to what the network can carry in a few seconds,
//! and it starts again after a failure, because the device may have changed its network.

use std::time::Duration;

use rollcall_session::limits::STREAM_WINDOW_BYTES;

use super::requests::Completed;
use crate::client::limits::PARTS_IN_FLIGHT;

/// The initial window. The device's other calls wait behind it, for 4 s at 64 kbit/s.
const START_BYTES: usize = 32 * 1024;
const MIN_BYTES: usize = 4 * 1024;
/// The window is divided into more parts only while they would be at least this large.
const SMALL_PART_BYTES: usize = 8 * 1024;
/// The window grows if a part takes less time than this.
const FAST: Duration = Duration::from_secs(1);
/// The window shrinks if a part takes more time than this.
const SLOW: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(super) struct Pace {
    window: usize,
}

impl Default for Pace {
    fn default() -> Self {
        Self { window: START_BYTES }
    }
}

impl Pace {
    pub(super) fn window(&self) -> usize {
        self.window
    }

    /// Returns whether another part may be requested beside `parts` parts of `bytes` in total.
    pub(super) fn has_capacity(&self, parts: usize, bytes: usize) -> bool {
        parts < self.parts() && bytes < self.window
    }

    /// Returns the number of reads to keep in flight. With two or more, one is waiting at the device
    /// while the reply to another is in transit.
    fn parts(&self) -> usize {
        (self.window / SMALL_PART_BYTES).clamp(2, PARTS_IN_FLIGHT)
    }

    pub(super) fn part_bytes(&self) -> usize {
        self.window / self.parts()
    }

    /// Records that a part of `bytes`, for which `allowed` were available, has arrived.
    pub(super) fn completed(&mut self, bytes: usize, allowed: usize, completed: &Completed) {
        let elapsed = completed.elapsed;
        if completed.was_repeated {
            self.restart();
        }
        // A small part shows the speed of its source, not that of the network.
        if bytes < allowed / 2 {
            return;
        }
        if elapsed < FAST {
            self.window = (self.window + bytes).min(STREAM_WINDOW_BYTES);
        } else if elapsed > SLOW {
            // The network has carried at most `PARTS_IN_FLIGHT` such parts in that time.
            let carried = (bytes * PARTS_IN_FLIGHT) as f64 * SLOW.div_duration_f64(elapsed);
            self.window = (self.window - self.window / 4).min(carried as usize).max(MIN_BYTES);
        }
    }

    /// Returns to the initial window after a failure or an idle period, during which the network may have changed.
    pub(super) fn restart(&mut self) {
        self.window = self.window.min(START_BYTES);
    }
}
