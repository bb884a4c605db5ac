//! Limits the concurrent TLS handshakes of a listener.
//!
//! At the limit, a new handshake evicts the oldest one. A legitimate handshake completes in a few
//! round trips, so an attacker cannot lock clients out by holding thousands of them half-open.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// The handshakes in progress on one listener.
#[derive(Debug)]
pub(crate) struct Handshakes {
    capacity: usize,
    running: Mutex<Running>,
}

#[derive(Debug, Default)]
struct Running {
    next: u64,
    /// Ordered from oldest to newest. Dropping a sender aborts its handshake.
    by_age: BTreeMap<u64, oneshot::Sender<()>>,
}

/// Registers a handshake until it is dropped.
#[derive(Debug)]
pub(crate) struct HandshakeSlot {
    handshakes: Arc<Handshakes>,
    number: u64,
    evicted: oneshot::Receiver<()>,
}

impl Handshakes {
    pub(crate) fn new(capacity: usize) -> Arc<Self> {
        Arc::new(Self { capacity, running: Mutex::default() })
    }

    /// Registers a handshake, evicting the oldest one if the limit is reached.
    pub(crate) fn begin(self: &Arc<Self>) -> HandshakeSlot {
        let (sender, evicted) = oneshot::channel();
        let mut running = self.running.lock();
        if running.by_age.len() >= self.capacity {
            running.by_age.pop_first();
        }
        let number = running.next;
        running.next += 1;
        running.by_age.insert(number, sender);
        HandshakeSlot { handshakes: Arc::clone(self), number, evicted }
    }
}

impl HandshakeSlot {
    /// Completes when a newer handshake evicts this one.
    pub(crate) async fn evicted(&mut self) {
        // Eviction drops the sender; nothing is ever sent.
        let _ = (&mut self.evicted).await;
    }
}

impl Drop for HandshakeSlot {
    fn drop(&mut self) {
        self.handshakes.running.lock().by_age.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn oldest_handshake_is_evicted_at_capacity() {
        let handshakes = Handshakes::new(2);
        let (mut first, mut second) = (handshakes.begin(), handshakes.begin());
        assert!(first.evicted().now_or_never().is_none());
        let mut third = handshakes.begin();
        assert!(first.evicted().now_or_never().is_some());
        assert!(second.evicted().now_or_never().is_none());
        drop(second);
        let _fourth = handshakes.begin();
        assert!(third.evicted().now_or_never().is_none());
        drop(first);
        assert_eq!(handshakes.running.lock().by_age.len(), 2);
    }
}
