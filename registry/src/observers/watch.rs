//! Device watches, served from a bounded in-memory history of changes.
//!
//! Each node keeps one history that all of its watchers share. A watcher is only a cursor into it,
//! so a slow watcher never blocks the apply loop; it fails with [`WatchError::TooOld`] once the
//! history has moved past its cursor. Cursors are derived from the log and are therefore valid on
//! every node.
//!
//! A node failure ends many sessions in one entry. It is stored as a single history element, and
//! expanded into close events as watchers read it.

use std::{collections::VecDeque, sync::Arc};

use parking_lot::Mutex;
use thiserror::Error;
use tokio::sync::watch as tokio_watch;

use super::lost_sessions::LostSessions;
use crate::{
    handle::ApplyObserver,
    limits::{WATCH_AHEAD, WATCH_HISTORY, WATCH_LOST_SESSIONS},
    model::{
        event::Event,
        ids::{ClusterId, LogIndex},
    },
    view::RegistryView,
};

/// A position in the stream of changes. Valid only within one cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cursor {
    pub cluster: ClusterId,
    /// The log index of the last change received.
    pub index: LogIndex,
    /// The position of that change within its entry.
    pub position: u32,
}

/// A device change, and the cursor from which to resume after it.
///
/// A node failure produces one [`Event::Closed`] per session, sorted by namespace and device. The
/// order is the same on every node, so a watch can resume on another node from any position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatchItem {
    /// A watch that resumes from this cursor starts with the next change.
    pub cursor: Cursor,
    pub event: Event,
}

/// Error returned when a watch cannot start or continue.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum WatchError {
    /// The cursor is older than the retained history, or a snapshot has reset the history.
    #[error(
        "changes after index {asked} are no longer retained (the oldest index is {oldest}): list again, \
         then watch from there"
    )]
    TooOld {
        asked: LogIndex,
        /// The oldest index from which a watch can start.
        oldest: LogIndex,
    },
    #[error("the cursor belongs to another cluster")]
    OtherCluster,
    /// The node is shutting down.
    #[error("the node is stopping")]
    Stopping,
}

/// The recent changes, shared by all watchers on this node.
#[derive(Clone)]
pub(crate) struct WatchHistory {
    view: RegistryView,
    inner: Arc<Mutex<History>>,
    newest: tokio_watch::Sender<LogIndex>,
}

/// A log index and a position within that entry.
type Position = (LogIndex, u32);

/// The position after all events of an entry.
const END: u32 = u32::MAX;

struct History {
    /// The changes in log order, each with the position of its last event.
    changes: VecDeque<(Position, Change)>,
    /// The history contains every change after this position, so it is the oldest valid cursor.
    complete_after: Position,
    /// The total number of sessions in the `Change::Lost` elements of `changes`.
    lost_sessions: u64,
}

enum Change {
    One(Event),
    /// The sessions of a failed node, which occupy positions from 0 upwards.
    Lost(Arc<LostSessions>),
}

impl History {
    fn check_start(&self, after: Position) -> Result<(), WatchError> {
        if after < self.complete_after {
            return Err(WatchError::TooOld { asked: after.0, oldest: self.complete_after.0 });
        }
        Ok(())
    }

    fn push(&mut self, position: Position, change: Change) {
        if let Change::Lost(lost) = &change {
            self.lost_sessions += lost.count();
        }
        if self.changes.len() == self.changes.capacity() {
            // Grow by a quarter. Doubling would often leave half of the capacity unused.
            self.changes.reserve_exact(self.changes.len() / 4 + 16);
        }
        self.changes.push_back((position, change));
        while self.changes.len() > WATCH_HISTORY || self.lost_sessions > WATCH_LOST_SESSIONS {
            let Some((position, change)) = self.changes.pop_front() else { return };
            if let Change::Lost(lost) = &change {
                self.lost_sessions -= lost.count();
            }
            self.complete_after = position;
        }
    }

    /// Drops the history, making `position` the oldest valid cursor.
    fn reset(&mut self, position: Position) {
        *self = Self { changes: VecDeque::new(), complete_after: position, lost_sessions: 0 };
    }
}

impl WatchHistory {
    /// Creates an empty history. `view` must belong to the state that the history observes.
    pub(crate) fn new(view: RegistryView) -> Self {
        let (newest, _) = tokio_watch::channel(LogIndex(0));
        let history =
            History { changes: VecDeque::new(), complete_after: (LogIndex(0), 0), lost_sessions: 0 };
        Self { view, inner: Arc::new(Mutex::new(history)), newest }
    }

    /// Starts a watch after the cursor `after`, or at the next change if it is `None`.
    pub(crate) fn watch(&self, after: Option<Cursor>) -> Result<Watch, WatchError> {
        let cluster = self.view.cluster_id().ok_or(WatchError::Stopping)?;
        let newest = self.newest.subscribe();
        let after = match after {
            Some(cursor) if cursor.cluster != cluster => return Err(WatchError::OtherCluster),
            Some(cursor) => (cursor.index, cursor.position),
            None => (self.view.applied_index(), END),
        };
        self.inner.lock().check_start(after)?;
        Ok(Watch { history: self.clone(), newest, cluster, after, ahead: VecDeque::new() })
    }
}

impl ApplyObserver for WatchHistory {
    fn applied(&self, index: LogIndex, events: &[Event]) {
        // If the entry ends an incarnation, look up the lost sessions before taking the lock. Such
        // an entry has no other device events.
        let ended = events.iter().find_map(|event| match event {
            Event::NodeDown { node, incarnation, sessions, .. } if *sessions > 0 => {
                Some((*node, *incarnation, *sessions))
            }
            _ => None,
        });
        let fits = ended.filter(|(_, _, sessions)| *sessions <= WATCH_LOST_SESSIONS);
        let lost = fits.map(|(node, incarnation, sessions)| {
            Arc::new(LostSessions::collect(self.view.node_sessions(node, incarnation), sessions))
        });
        {
            let mut history = self.inner.lock();
            for (position, event) in (0..).zip(events).filter(|(_, event)| event.device().is_some()) {
                history.push((index, position), Change::One(event.clone()));
            }
            match (lost, ended) {
                (Some(lost), _) => history.push((index, END), Change::Lost(lost)),
                (None, Some(_)) => history.reset((index, END)),
                (None, None) => {}
            }
        }
        self.newest.send_replace(index);
    }

    fn snapshot_installed(&self, index: LogIndex) {
        self.inner.lock().reset((index, END));
        self.newest.send_replace(index);
    }
}

/// A stream of device changes.
pub struct Watch {
    history: WatchHistory,
    newest: tokio_watch::Receiver<LogIndex>,
    cluster: ClusterId,
    after: Position,
    /// Changes copied from the history but not yet returned.
    ahead: VecDeque<WatchItem>,
}

/// The result of reading from the history.
enum Next {
    Some(Vec<(Position, Event)>),
    /// The sessions ended by the entry at this index, to be read from the given position.
    Lost(LogIndex, Arc<LostSessions>, u32),
    Nothing,
}

impl Watch {
    /// Waits for the next change.
    ///
    /// # Errors
    /// Returns [`WatchError::TooOld`] if the watcher has fallen behind the history.
    ///
    /// # Cancel safety
    /// Cancel safe. No change is lost if the future is dropped.
    pub async fn next(&mut self) -> Result<WatchItem, WatchError> {
        loop {
            if let Some(item) = self.ahead.pop_front() {
                return Ok(item);
            }
            self.newest.mark_unchanged();
            match self.read()? {
                Next::Some(changes) => self.take(changes),
                Next::Lost(index, lost, from) => {
                    let gone = WatchError::TooOld { asked: self.after.0, oldest: index };
                    let page = lost.page(from, WATCH_AHEAD).await.ok_or(gone)?;
                    if page.is_empty() {
                        self.after = (index, END);
                    }
                    let changes = (from..).zip(page).map(|(position, event)| ((index, position), event));
                    self.take(changes);
                }
                Next::Nothing => self.newest.changed().await.map_err(|_| WatchError::Stopping)?,
            }
        }
    }

    fn take(&mut self, changes: impl IntoIterator<Item = (Position, Event)>) {
        for ((index, position), event) in changes {
            self.after = (index, position);
            self.ahead
                .push_back(WatchItem { cursor: Cursor { cluster: self.cluster, index, position }, event });
        }
    }

    /// Copies several changes from the history under a single lock acquisition.
    fn read(&self) -> Result<Next, WatchError> {
        let history = self.history.inner.lock();
        history.check_start(self.after)?;
        let from = history.changes.partition_point(|(position, _)| *position <= self.after);
        if let Some(((index, _), Change::Lost(lost))) = history.changes.get(from) {
            let position = if self.after.0 == *index { self.after.1 + 1 } else { 0 };
            return Ok(Next::Lost(*index, Arc::clone(lost), position));
        }
        let ones =
            history.changes.range(from..).take(WATCH_AHEAD).map_while(|(position, change)| match change {
                Change::One(event) => Some((*position, event.clone())),
                Change::Lost(_) => None,
            });
        let changes: Vec<_> = ones.collect();
        Ok(if changes.is_empty() { Next::Nothing } else { Next::Some(changes) })
    }
}

#[cfg(test)]
mod tests;
