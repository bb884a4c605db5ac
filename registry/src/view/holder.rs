//! The shared liveness state of a node's incarnation.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::model::{
    ids::{Incarnation, NodeId, UnixMillis},
    session_end::EndReason,
};

/// One incarnation of a node, as the holder of sessions. The rows of all of its sessions refer to
/// it, so ending it invalidates them all in constant time.
#[derive(Debug)]
pub(crate) struct Holder {
    pub(crate) node: NodeId,
    pub(crate) incarnation: Incarnation,
    up: AtomicBool,
    /// When the incarnation ended, according to the proposing node's clock. Constant once the
    /// incarnation has ended.
    ended_at: AtomicU64,
    /// Whether the incarnation ended with a graceful shutdown.
    has_stopped: AtomicBool,
    rows: AtomicU64,
}

impl Holder {
    /// Creates a holder for a live incarnation.
    pub(crate) fn up(node: NodeId, incarnation: Incarnation) -> Self {
        let (up, ended_at, rows) = (AtomicBool::new(true), AtomicU64::new(0), AtomicU64::new(0));
        Self { node, incarnation, up, ended_at, has_stopped: AtomicBool::new(false), rows }
    }

    /// Creates a holder for an ended incarnation to which rows still refer.
    pub(crate) fn down(node: NodeId, incarnation: Incarnation) -> Self {
        Self { up: AtomicBool::new(false), ..Self::up(node, incarnation) }
    }

    /// Returns whether the incarnation is live, and hence whether its sessions are valid.
    pub(crate) fn is_up(&self) -> bool {
        self.up.load(Ordering::Acquire)
    }

    /// Ends the incarnation and all of its sessions. Idempotent.
    pub(crate) fn end(&self, at: UnixMillis, has_stopped: bool) {
        if self.is_up() {
            self.has_stopped.store(has_stopped, Ordering::Relaxed);
            self.ended_at.store(at.0, Ordering::Relaxed);
            self.up.store(false, Ordering::Release);
        }
    }

    /// Returns when the incarnation ended, or 0 if it has not ended or the time is unknown.
    pub(crate) fn ended_at(&self) -> UnixMillis {
        UnixMillis(self.ended_at.load(Ordering::Relaxed))
    }

    /// Returns why the sessions of an ended incarnation have ended.
    pub(crate) fn end_reason(&self) -> EndReason {
        if self.has_stopped.load(Ordering::Relaxed) { EndReason::NodeStopped } else { EndReason::NodeLost }
    }

    /// Sets when and how an ended incarnation has ended, while a snapshot is being restored.
    pub(crate) fn restore_end(&self, at: UnixMillis, has_stopped: bool) {
        if !self.is_up() {
            self.ended_at.fetch_max(at.0, Ordering::Relaxed);
            self.has_stopped.store(has_stopped, Ordering::Relaxed);
        }
    }

    /// Returns the number of valid sessions.
    pub(crate) fn sessions(&self) -> u64 {
        if self.is_up() { self.rows.load(Ordering::Relaxed) } else { 0 }
    }

    pub(super) fn add_row(&self) {
        self.rows.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn remove_row(&self) {
        self.rows.fetch_sub(1, Ordering::Relaxed);
    }
}
