//! How many calls a broadcast may have in flight.
//!
//! Distant devices need a large window, but large replies from thousands of devices at once would all time out.
//! The size of the replies is unknown at first, so the window starts small and grows with each reply,
//! for as long as the calls and their expected replies fit into [`BROADCAST_WINDOW_BYTES`].

use crate::limits::{BROADCAST_WINDOW_BYTES, BROADCAST_WINDOW_GROWTH};

#[derive(Debug, Clone, Copy)]
pub(crate) struct Window {
    min: u32,
    max: u32,
    payload_bytes: u64,
    replies: u64,
    reply_bytes: u64,
}

impl Window {
    pub(crate) fn fixed(calls: u32) -> Self {
        Self::growing(calls, calls, 0)
    }

    /// Creates a window that starts at `min` calls of `payload_bytes` each.
    pub(crate) fn growing(min: u32, max: u32, payload_bytes: u64) -> Self {
        Self { min, max, payload_bytes, replies: 0, reply_bytes: 0 }
    }

    pub(crate) fn answered(&mut self, bytes: u64) {
        self.replies += 1;
        self.reply_bytes += bytes;
    }

    pub(crate) fn calls(&self) -> u32 {
        let call_bytes = self.payload_bytes + self.reply_bytes / self.replies.max(1);
        let calls = (u64::from(self.min) + BROADCAST_WINDOW_GROWTH * self.replies)
            .min(BROADCAST_WINDOW_BYTES / call_bytes.max(1));
        (calls.min(self.max.into()) as u32).max(self.min)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(mut window: Window, replies: u32, bytes: u64) -> u32 {
        (0..replies).for_each(|_| window.answered(bytes));
        window.calls()
    }

    #[test]
    fn window_grows_with_small_replies_up_to_its_maximum() {
        let window = Window::growing(256, 2_000, 100);
        assert_eq!([0, 32, 5_000].map(|replies| after(window, replies, 100)), [256, 512, 2_000]);
        assert_eq!(after(Window::fixed(4), 5_000, 100), 4);
    }

    #[test]
    fn large_calls_or_replies_keep_the_window_small() {
        let bytes = BROADCAST_WINDOW_BYTES / 1_000;
        assert_eq!(after(Window::growing(256, 2_000, bytes), 5_000, 0), 1_000);
        assert_eq!(after(Window::growing(256, 2_000, 0), 5_000, bytes), 1_000);
        assert_eq!(after(Window::growing(256, 2_000, 0), 5_000, 1_000_000), 256);
    }
}
