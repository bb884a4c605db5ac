//! The set of open device connections on this node.

use std::sync::{
    Arc, Weak,
    atomic::{AtomicU64, Ordering},
};

use parking_lot::Mutex;
use rollcall_registry::rng::SeededMap;

use super::connection::Connection;

/// Open device connections, by ID.
pub(crate) struct Connections {
    by_id: Mutex<SeededMap<u64, Arc<Connection>>>,
    next_id: AtomicU64,
    /// The connections with a recent call, which are checked for silence. Each appears at most once.
    watched: Mutex<Vec<Weak<Connection>>>,
}

impl Connections {
    pub(crate) fn new() -> Self {
        Self { by_id: Mutex::default(), next_id: AtomicU64::new(1), watched: Mutex::default() }
    }

    /// Allocates an ID, creates a connection with it, and registers the connection.
    pub(crate) fn add(&self, connection: impl FnOnce(u64) -> Connection) -> Arc<Connection> {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let connection = Arc::new(connection(id));
        self.by_id.lock().insert(id, Arc::clone(&connection));
        connection
    }

    pub(crate) fn len(&self) -> usize {
        self.by_id.lock().len()
    }

    pub(crate) fn get(&self, id: u64) -> Option<Arc<Connection>> {
        self.by_id.lock().get(&id).cloned()
    }

    /// Returns a snapshot of all connections.
    pub(crate) fn all(&self) -> Vec<Arc<Connection>> {
        self.by_id.lock().values().cloned().collect()
    }

    /// Returns a snapshot of all connection IDs.
    pub(crate) fn ids(&self) -> Vec<u64> {
        self.by_id.lock().keys().copied().collect()
    }

    /// Adds `connection` to the connections that are checked for silence.
    pub(crate) fn watch(&self, connection: &Arc<Connection>) {
        self.watched.lock().push(Arc::downgrade(connection));
    }

    /// Runs `check` on each watched connection, and stops watching those for which it returns
    /// `false`.
    pub(crate) fn check_watched(&self, mut check: impl FnMut(&Arc<Connection>) -> bool) {
        let mut watched = std::mem::take(&mut *self.watched.lock());
        watched.retain(|connection| connection.upgrade().is_some_and(|connection| check(&connection)));
        self.watched.lock().append(&mut watched);
    }

    pub(crate) fn remove(&self, id: u64) {
        self.by_id.lock().remove(&id);
    }
}
