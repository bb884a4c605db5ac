//! Lets a stopping node keep serving until its HTTP/1.1 connections have closed by agreement.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use crate::limits::HTTP1_ENDING;

/// Counts the connections of a listener that may use HTTP/1.1, and sets how long idle ones stay open
/// after the listener has stopped. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct LastRequests(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    timeout: OnceLock<Duration>,
    connections: AtomicUsize,
}

impl LastRequests {
    /// Raises the timeout. This must happen before the listener stops, and at most once.
    pub(crate) fn extend_to(&self, timeout: Duration) {
        self.0.timeout.get_or_init(|| timeout.max(HTTP1_ENDING));
    }

    /// Returns how long an idle connection waits for a request whose response can announce the close.
    pub(crate) fn timeout(&self) -> Duration {
        self.0.timeout.get().copied().unwrap_or(HTTP1_ENDING)
    }

    /// Returns `true` if no connection is counted.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.connections.load(Relaxed) == 0
    }

    pub(super) fn count(&self) -> CountedConnection {
        self.0.connections.fetch_add(1, Relaxed);
        CountedConnection(Arc::clone(&self.0))
    }
}

/// Counts a connection until it is dropped.
pub(super) struct CountedConnection(Arc<Shared>);

impl Drop for CountedConnection {
    fn drop(&mut self) {
        self.0.connections.fetch_sub(1, Relaxed);
    }
}
