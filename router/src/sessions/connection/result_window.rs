//! Sizes the window within which an agent may send results without waiting for credit.
//!
//! Credit takes one round trip to arrive, so a window of twice the bandwidth-delay product keeps
//! the link busy. The rate is measured on each large result. If the window is too small, the result
//! stalls for about one round trip while it waits for credit. The estimated bandwidth-delay product
//! then approaches the result's size, so the window grows.
//!
//! A window occupies the node's [`ReplyMemory`] only while the connection has calls in flight,
//! since no result can arrive otherwise. The agent is not notified when the memory is released,
//! because that would wake an idle device. Instead, it receives a `Window` frame before the next
//! call if the window size has changed.

use std::time::Duration;

use tokio::sync::OwnedSemaphorePermit;

use crate::{limits, load::reply_memory::ReplyMemory};

/// The window of one connection.
#[derive(Debug, Default)]
pub(crate) struct ResultWindow {
    /// The window size in the last `Window` frame sent to the agent.
    announced: u32,
    /// The window size estimated from recent large results, or 0 if there were none.
    needed: u32,
    /// The memory reserved for the window while the connection has calls in flight.
    reservation: Option<OwnedSemaphorePermit>,
}

impl ResultWindow {
    /// Reserves the window before a call is sent. Returns its size if the agent must be notified.
    pub(crate) fn open(&mut self, memory: &ReplyMemory) -> Option<u32> {
        let reserved = self.reserved();
        if self.reservation.is_some() && reserved >= self.needed {
            return None;
        }
        // When memory is scarce, only connections that are known to need a window get one.
        let floor = if memory.has_spare_windows() { limits::DEFAULT_WINDOW_BYTES } else { 0 };
        // Settle for a smaller window if the whole one is not available.
        let halve = |bytes: &u32| Some(bytes / 2).filter(|half| *half as usize >= limits::CHUNK_BYTES);
        let mut increases = std::iter::successors(Some(self.needed.max(floor) - reserved), halve);
        if let Some(more) = increases.find_map(|bytes| memory.try_reserve_window(bytes)) {
            match &mut self.reservation {
                Some(reservation) => reservation.merge(more),
                None => self.reservation = Some(more),
            }
        }
        let size = self.reserved();
        (std::mem::replace(&mut self.announced, size) != size).then_some(size)
    }

    /// Releases the memory. The connection must have no calls in flight.
    pub(crate) fn release(&mut self) {
        // Let a large window decay, so that one large result does not make small calls expensive.
        if self.reservation.take().is_some() && self.needed > limits::DEFAULT_WINDOW_BYTES {
            self.needed /= 2;
        }
    }

    /// Records that the chunks of a result, `bytes` in total, took `elapsed` to arrive.
    pub(crate) fn measured(&mut self, bytes: u64, elapsed: Duration, round_trip: Option<Duration>) {
        let in_flight = match round_trip {
            Some(round_trip) if round_trip < elapsed => bytes as f64 * round_trip.div_duration_f64(elapsed),
            Some(_) | None => bytes as f64,
        };
        // Round up, so that not every small variation causes a `Window` frame.
        let needed = ((2.0 * in_flight) as u32).min(limits::MAX_WINDOW_BYTES).next_power_of_two();
        // Shrink gradually, because a device's results vary in size.
        self.needed = needed.max(self.needed / 2);
    }

    fn reserved(&self) -> u32 {
        self.reservation.as_ref().map_or(0, |reservation| reservation.num_permits() as u32)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u32 = 1024 * 1024;
    const ROUND_TRIP: Duration = Duration::from_millis(100);

    #[test]
    fn unchanged_window_is_announced_once() {
        let (memory, mut window) =
            (ReplyMemory::new(64 * MIB as usize, Default::default()), ResultWindow::default());
        assert_eq!((window.open(&memory), window.open(&memory)), (Some(MIB), None));
        window.release();
        assert_eq!(memory.reserved(), 0);
        assert_eq!((window.open(&memory), memory.reserved()), (None, MIB as usize));
    }

    #[test]
    fn window_grows_to_a_result_that_it_stalled() {
        let (memory, mut window) =
            (ReplyMemory::new(64 * MIB as usize, Default::default()), ResultWindow::default());
        window.open(&memory);
        window.measured(3_000_000, ROUND_TRIP, Some(ROUND_TRIP));
        assert_eq!((window.open(&memory), memory.reserved()), (Some(8 * MIB), 8 * MIB as usize));
    }

    #[test]
    fn oversized_window_is_reduced_to_fit_and_decays() {
        let (memory, mut window) =
            (ReplyMemory::new(32 * MIB as usize, Default::default()), ResultWindow::default());
        window.measured(5_000_000, ROUND_TRIP, None);
        let sizes = [(); 6].map(|()| {
            window.open(&memory);
            let size = window.reserved() / MIB;
            window.release();
            size
        });
        assert_eq!(sizes, [8, 8, 4, 2, 1, 1]);
    }

    #[test]
    fn scarce_memory_goes_to_measured_need_and_is_never_exceeded() {
        let memory = ReplyMemory::new(64 * MIB as usize, Default::default());
        let mut windows: Vec<_> = (0..10_000).map(|_| ResultWindow::default()).collect();
        assert_eq!(windows.iter_mut().filter_map(|window| window.open(&memory)).count(), 8);
        // 500 KB in 800 ms is 5 Mbit/s, which gives a bandwidth-delay product of 62.5 KB.
        let slow_links = windows[8..].iter_mut().filter_map(|window| {
            window.measured(500_000, Duration::from_millis(800), Some(ROUND_TRIP));
            window.open(&memory)
        });
        assert_eq!(slow_links.collect::<Vec<_>>(), [MIB / 8; 64]);
        assert_eq!(memory.reserved(), 16 * MIB as usize);
    }

    #[test]
    fn agent_is_told_when_its_window_is_no_longer_available() {
        let (memory, mut window) =
            (ReplyMemory::new(4 * MIB as usize, Default::default()), ResultWindow::default());
        assert_eq!(window.open(&memory), Some(MIB));
        window.release();
        let _taken = memory.try_reserve_window(MIB);
        assert_eq!(window.open(&memory), Some(0));
    }
}
