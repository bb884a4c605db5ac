//! Orders the parts of one direction after a failure.
//!
//! A failure may mean that the device now has a slower network, on which concurrent parts would all
//! be late. The failed parts, and those that start meanwhile, are therefore sent one at a time.

use std::collections::BTreeSet;

use tokio::sync::watch;

/// The numbers of the parts that are sent one at a time. It is bounded by the parts in flight.
#[derive(Debug, Clone, Default)]
pub(super) struct Recovery(watch::Sender<BTreeSet<u64>>);

impl Recovery {
    /// Returns the turn of a part that is about to start.
    pub(super) fn turn(&self, part: u64) -> Turn {
        let turn = Turn { recovery: self.clone(), part };
        if !self.0.borrow().is_empty() {
            turn.join();
        }
        turn
    }
}

/// A part's place in a [`Recovery`], which it leaves when this is dropped. The default never waits.
#[derive(Debug, Default)]
pub(super) struct Turn {
    recovery: Recovery,
    part: u64,
}

impl Turn {
    /// Makes the part one of those that are sent one at a time.
    pub(super) fn join(&self) {
        self.recovery.0.send_if_modified(|parts| parts.insert(self.part));
    }

    /// Waits until no earlier part is recovering.
    pub(super) async fn wait(&self) {
        let mut parts = self.recovery.0.subscribe();
        // This holds a sender, so the channel cannot close.
        drop(parts.wait_for(|parts| parts.first().is_none_or(|first| *first >= self.part)).await);
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.recovery.0.send_if_modified(|parts| parts.remove(&self.part));
    }
}
