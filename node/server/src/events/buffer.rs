//! A FIFO queue of events, bounded by count, by bytes and by the node's memory budget.

use std::collections::VecDeque;

use rollcall_transport::{Charge, MemoryBudget, MemoryUse};

use crate::limits::{EVENT_CHARGE_STEP_BYTES, SUBSCRIBER_SHARE_BYTES};

/// The limits of a [`Buffer`].
#[derive(Debug, Clone, Copy)]
pub(super) struct Bounds {
    pub(super) events: usize,
    pub(super) bytes: usize,
}

/// Queued events, each with its accounted size.
#[derive(Debug)]
pub(super) struct Buffer<T> {
    events: VecDeque<(T, usize)>,
    bytes: usize,
    bounds: Bounds,
    charge: Charge,
}

impl<T> Buffer<T> {
    pub(super) fn new(bounds: Bounds, memory: &MemoryBudget) -> Self {
        Self { events: VecDeque::new(), bytes: 0, bounds, charge: memory.charge(0) }
    }

    /// Returns whether an event of `bytes` fits.
    pub(super) fn has_capacity(&self, bytes: usize) -> bool {
        let total = self.bytes + bytes;
        let purpose = if total <= SUBSCRIBER_SHARE_BYTES { MemoryUse::Delivery } else { MemoryUse::Bulk };
        let more = charged(total) - self.charge.bytes();
        self.events.len() < self.bounds.events
            && total <= self.bounds.bytes
            && (more == 0 || self.events.is_empty() || self.charge.budget().admits(purpose, more))
    }

    /// Returns whether the buffer is at least `1 / parts` full, by count or by bytes.
    pub(super) fn is_filled_to(&self, parts: usize) -> bool {
        self.events.len() >= self.bounds.events / parts || self.bytes >= self.bounds.bytes / parts
    }

    /// Returns the total size of the queued events.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Appends an event. The caller must have checked [`Self::has_capacity`].
    pub(super) fn push(&mut self, event: T, bytes: usize) {
        self.bytes += bytes;
        self.charge.resize(charged(self.bytes));
        self.events.push_back((event, bytes));
    }

    /// Returns the oldest event.
    pub(super) fn first(&self) -> Option<&T> {
        self.events.front().map(|(event, _)| event)
    }

    /// Removes and returns the oldest event.
    pub(super) fn pop(&mut self) -> Option<T> {
        let (event, bytes) = self.events.pop_front()?;
        self.bytes -= bytes;
        self.charge.resize(charged(self.bytes));
        Some(event)
    }
}

fn charged(bytes: usize) -> u64 {
    (bytes - bytes % EVENT_CHARGE_STEP_BYTES) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backlogs_stop_at_half_of_the_memory_budget_but_short_queues_do_not() {
        const EVENT: usize = 64 * 1024;
        let memory = MemoryBudget::new(8 << 20);
        let fill = |()| {
            let mut buffer = Buffer::new(Bounds { events: usize::MAX, bytes: 8 << 20 }, &memory);
            while buffer.has_capacity(EVENT) {
                buffer.push((), EVENT);
            }
            buffer
        };
        let mut buffers = [(); 2].map(fill);
        assert_eq!(buffers.each_ref().map(Buffer::bytes), [4 << 20, SUBSCRIBER_SHARE_BYTES]);
        while buffers[0].pop().is_some() {}
        assert_eq!(memory.used(), SUBSCRIBER_SHARE_BYTES as u64);
    }

    #[test]
    fn buffer_enforces_event_and_byte_limits() {
        let mut buffer = Buffer::new(Bounds { events: 3, bytes: 10 }, &MemoryBudget::default());
        let add = |buffer: &mut Buffer<usize>, bytes| {
            let has_capacity = buffer.has_capacity(bytes);
            if has_capacity {
                buffer.push(bytes, bytes);
            }
            has_capacity
        };
        assert_eq!([1, 2, 3, 0].map(|bytes| add(&mut buffer, bytes)), [true, true, true, false]);
        assert_eq!(buffer.pop(), Some(1));
        assert!(!add(&mut buffer, 6) && add(&mut buffer, 5));
        assert_eq!([(); 4].map(|()| buffer.pop()), [Some(2), Some(3), Some(5), None]);
        assert!(add(&mut buffer, 10));
    }
}
