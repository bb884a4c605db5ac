//! An index of the local sessions that accept no new calls, but may still have unfinished calls or
//! be resumed.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use parking_lot::Mutex;
use rollcall_registry::{model::ids::Epoch, rng::SeededMap};
use tokio::time::Instant;

use crate::{
    limits,
    sessions::{connection::Connection, live_device::LiveSession},
};

/// Why a session accepts no new calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DetachedState {
    /// The connection is lost. The session is still registered and can be resumed.
    Resumable,
    /// The registry has a newer session for the device, or none.
    Unregistered,
}

struct DetachedSession {
    live: Arc<LiveSession>,
    state: DetachedState,
    /// The epoch of the newer session that was last queried about this session's calls, and the
    /// time of the query.
    asked: Option<(Epoch, Instant)>,
}

/// Detached sessions by epoch. The size is bounded by the number of recently open sessions, because
/// each stays only for a resume window or a retirement grace period.
#[derive(Default)]
pub(crate) struct DetachedSessions {
    by_epoch: Mutex<SeededMap<Epoch, DetachedSession>>,
    resumable: AtomicUsize,
}

impl DetachedSessions {
    /// Adds or replaces a session.
    pub(crate) fn insert(&self, live: Arc<LiveSession>, state: DetachedState) {
        let former = self.by_epoch.lock().insert(live.epoch, DetachedSession { live, state, asked: None });
        self.count(former.map(|former| former.state), Some(state));
    }

    /// Marks a session as [`DetachedState::Unregistered`] and returns it, if it is present.
    pub(crate) fn unregister(&self, epoch: Epoch) -> Option<Arc<LiveSession>> {
        let mut table = self.by_epoch.lock();
        let detached = table.get_mut(&epoch)?;
        let former = std::mem::replace(&mut detached.state, DetachedState::Unregistered);
        self.count(Some(former), Some(DetachedState::Unregistered));
        Some(Arc::clone(&detached.live))
    }

    pub(crate) fn remove(&self, epoch: Epoch) -> Option<(Arc<LiveSession>, DetachedState)> {
        let removed = self.by_epoch.lock().remove(&epoch)?;
        self.count(Some(removed.state), None);
        Some((removed.live, removed.state))
    }

    /// Records that the session `newer` was queried about the calls of the session `epoch`.
    pub(crate) fn ask(&self, epoch: Epoch, newer: Epoch) {
        if let Some(detached) = self.by_epoch.lock().get_mut(&epoch) {
            detached.asked = Some((newer, Instant::now()));
        }
    }

    /// Returns `true` if `newer` was queried within `limits::QUESTION_TIMEOUT`. An older query may
    /// have been lost and should be repeated.
    pub(crate) fn has_asked(&self, epoch: Epoch, newer: Epoch) -> bool {
        let asked = self.by_epoch.lock().get(&epoch).and_then(|detached| detached.asked);
        asked.is_some_and(|(of, at)| of == newer && at.elapsed() < limits::QUESTION_TIMEOUT)
    }

    pub(crate) fn get(&self, epoch: Epoch) -> Option<Arc<LiveSession>> {
        self.by_epoch.lock().get(&epoch).map(|detached| Arc::clone(&detached.live))
    }

    /// Returns `true` if the session with `epoch` can be resumed.
    pub(crate) fn is_resumable(&self, epoch: Epoch) -> bool {
        let is_resumable = |detached: &DetachedSession| detached.state == DetachedState::Resumable;
        self.resumable() > 0 && self.by_epoch.lock().get(&epoch).is_some_and(is_resumable)
    }

    /// Returns the number of resumable sessions.
    pub(crate) fn resumable(&self) -> usize {
        self.resumable.load(Ordering::Relaxed)
    }

    /// Returns a snapshot of all sessions.
    pub(crate) fn all(&self) -> Vec<Arc<LiveSession>> {
        self.by_epoch.lock().values().map(|detached| Arc::clone(&detached.live)).collect()
    }

    /// Returns the distinct connections that own these sessions.
    pub(crate) fn connections(&self) -> Vec<Arc<Connection>> {
        let all = self.all();
        let mut connections: Vec<_> = all.iter().map(|live| Arc::clone(&live.connection)).collect();
        connections.sort_unstable_by_key(|connection| connection.id);
        connections.dedup_by_key(|connection| connection.id);
        connections
    }

    fn count(&self, former: Option<DetachedState>, now: Option<DetachedState>) {
        let resumable = |why| usize::from(why == Some(DetachedState::Resumable));
        self.resumable.fetch_add(resumable(now), Ordering::Relaxed);
        self.resumable.fetch_sub(resumable(former), Ordering::Relaxed);
    }
}
