//! Delivers applied entries to their consumers: the node's own services, watches, and tasks waiting
//! for an index.

mod local;
mod lost_sessions;
mod watch;

use std::{sync::Arc, time::Duration};

use arc_swap::ArcSwap;

pub(crate) use local::LocalObserver;
pub(crate) use watch::WatchHistory;
pub use watch::{Cursor, Watch, WatchError, WatchItem};

use crate::{
    handle::{ApplyObserver, ReadError},
    model::{event::Event, ids::LogIndex},
    runtime::watch as latest,
};

/// The set of registered observers. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Observers {
    observers: Arc<ArcSwap<Vec<Arc<dyn ApplyObserver>>>>,
    applied: latest::Sender<LogIndex>,
}

impl Observers {
    pub(crate) fn new() -> Self {
        let (applied, _) = latest::channel(LogIndex(0));
        Self { observers: Arc::default(), applied }
    }

    /// Adds an observer, which receives the entries applied from now on.
    pub(crate) fn add(&self, observer: Arc<dyn ApplyObserver>) {
        self.observers.rcu(|observers| {
            let mut observers = Vec::clone(observers);
            observers.push(Arc::clone(&observer));
            observers
        });
    }

    /// Adds an observer that is notified first. Use this if other observers depend on its effects.
    pub(crate) fn add_first(&self, observer: Arc<dyn ApplyObserver>) {
        self.observers.rcu(|observers| {
            std::iter::once(&observer).chain(observers.iter()).map(Arc::clone).collect::<Vec<_>>()
        });
    }

    /// Notifies the observers of an applied entry, then wakes the tasks waiting for `index`.
    pub(crate) fn applied(&self, index: LogIndex, events: &[Event]) {
        for observer in self.observers.load().iter() {
            observer.applied(index, events);
        }
        self.applied.send_replace(index);
    }

    /// Notifies the observers that a snapshot replaced the state, then wakes the tasks waiting for
    /// `index`.
    pub(crate) fn snapshot_installed(&self, index: LogIndex) {
        for observer in self.observers.load().iter() {
            observer.snapshot_installed(index);
        }
        self.applied.send_replace(index);
    }

    /// Waits up to `timeout` for this node to apply `wanted`.
    pub(crate) async fn wait_applied(&self, wanted: LogIndex, timeout: Duration) -> Result<(), ReadError> {
        let mut applied = self.applied.subscribe();
        let reached = tokio::time::timeout(timeout, applied.wait_for(|applied| *applied >= wanted)).await;
        match reached {
            Ok(Ok(_)) => Ok(()),
            _ => Err(ReadError::Behind { applied: *self.applied.borrow(), wanted }),
        }
    }
}
