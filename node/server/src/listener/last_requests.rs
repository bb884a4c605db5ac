//! Lets a stopping node keep serving until its HTTP/1.1 connections have closed by agreement.

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use tokio_util::sync::{CancellationToken, DropGuard};

/// Counts the connections of a listener that may use HTTP/1.1, and can keep them open after the listener
/// has stopped. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct LastRequests(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    released: OnceLock<CancellationToken>,
    connections: AtomicUsize,
}

impl LastRequests {
    /// Keeps idle connections open until the guard is dropped. Call it once, before the listener stops.
    pub(crate) fn hold(&self) -> DropGuard {
        self.0.released.get_or_init(CancellationToken::new).clone().drop_guard()
    }

    /// Resolves once connections are not being held.
    pub(super) async fn released(&self) {
        if let Some(released) = self.0.released.get() {
            released.cancelled().await;
        }
    }

    /// Returns `true` if a connection is being held, and may therefore send another request.
    pub(crate) fn are_expected(&self) -> bool {
        self.0.released.get().is_some_and(|it| !it.is_cancelled()) && self.0.connections.load(Relaxed) > 0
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
