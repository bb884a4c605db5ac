//! A message queue ordered by simulated arrival time.

use std::{collections::BTreeMap, time::Duration};

/// Messages in flight. Messages with the same arrival time are delivered in insertion order.
#[derive(Debug)]
pub(crate) struct DeliveryQueue<T> {
    messages: BTreeMap<(Duration, u64), T>,
    last_id: u64,
}

impl<T> Default for DeliveryQueue<T> {
    fn default() -> Self {
        Self { messages: BTreeMap::new(), last_id: 0 }
    }
}

impl<T> DeliveryQueue<T> {
    /// Returns a unique ID, for a message, stream or connection.
    pub(crate) fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    pub(crate) fn push(&mut self, at: Duration, message: T) {
        let id = self.next_id();
        self.messages.insert((at, id), message);
    }

    /// Adds a message that arrives no earlier than `last`, and updates `last` to its arrival time.
    pub(crate) fn push_in_order(&mut self, at: Duration, last: &mut Duration, message: T) {
        *last = at.max(*last);
        self.push(*last, message);
    }

    /// Returns the arrival time of the next message.
    pub(crate) fn next_at(&self) -> Option<Duration> {
        self.messages.first_key_value().map(|((at, _), _)| *at)
    }

    /// Takes the next message if it has arrived.
    pub(crate) fn pop(&mut self, now: Duration) -> Option<T> {
        let entry = self.messages.first_entry()?;
        (entry.key().0 <= now).then(|| entry.remove())
    }

    pub(crate) fn retain(&mut self, mut keep: impl FnMut(&T) -> bool) {
        self.messages.retain(|_, message| keep(message));
    }
}
