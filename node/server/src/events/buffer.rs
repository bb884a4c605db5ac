//! A FIFO queue of events, bounded by count and by bytes.

use std::collections::VecDeque;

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
}

impl<T> Buffer<T> {
    pub(super) fn new(bounds: Bounds) -> Self {
        Self { events: VecDeque::new(), bytes: 0, bounds }
    }

    /// Returns whether an event of `bytes` fits.
    pub(super) fn has_capacity(&self, bytes: usize) -> bool {
        self.events.len() < self.bounds.events && self.bytes + bytes <= self.bounds.bytes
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
        Some(event)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffer_enforces_event_and_byte_limits() {
        let mut buffer = Buffer::new(Bounds { events: 3, bytes: 10 });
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
