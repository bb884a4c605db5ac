//! Expands a node failure into one close event per session for watchers. The sessions are collected
//! and sorted off the apply path.

use std::sync::Arc;

use tokio::sync::watch;

use crate::{
    model::event::Event,
    runtime,
    view::node_sessions::{EndedSession, NodeSessions},
};

type Collected = Option<Arc<[EndedSession]>>;

/// The sessions that ended with a node's incarnation, sorted by device.
pub(super) struct LostSessions {
    count: u64,
    collected: watch::Receiver<Collected>,
}

impl LostSessions {
    /// Starts collecting the sessions on a blocking thread, since sorting a million takes about a
    /// second. Must be called within a Tokio runtime.
    pub(super) fn collect(sessions: NodeSessions, count: u64) -> Self {
        let (done, collected) = watch::channel(None);
        runtime::spawn_blocking(move || done.send_replace(Some(sessions.sorted().into())));
        Self { count, collected }
    }

    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// Returns the close events of up to `limit` sessions starting at position `from`, waiting for
    /// collection to finish first. The page is empty past the end, and `None` if the collecting
    /// thread failed.
    pub(super) async fn page(&self, from: u32, limit: usize) -> Option<Vec<Event>> {
        let mut collected = self.collected.clone();
        let sessions = collected.wait_for(Option::is_some).await.ok()?.clone()?;
        let rest = sessions.get(from as usize..).unwrap_or_default();
        Some(rest.iter().take(limit).map(EndedSession::closed).collect())
    }
}
