//! The shared liveness state of a node's incarnation.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::model::ids::{Incarnation, NodeId, UnixMillis};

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
    rows: AtomicU64,
}

impl Holder {
    /// Creates a holder for a live incarnation.
    pub(crate) fn up(node: NodeId, incarnation: Incarnation) -> Self {
        let (up, ended_at, rows) = (AtomicBool::new(true), AtomicU64::new(0), AtomicU64::new(0));
        Self { node, incarnation, up, ended_at, rows }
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
    pub(crate) fn end(&self, at: UnixMillis) {
        if self.is_up() {
            self.ended_at.store(at.0, Ordering::Relaxed);
            self.up.store(false, Ordering::Release);
        }
    }

    /// Returns when the incarnation ended, or 0 if it has not ended or the time is unknown.
    pub(crate) fn ended_at(&self) -> UnixMillis {
        UnixMillis(self.ended_at.load(Ordering::Relaxed))
    }

    /// Sets the end time of an ended incarnation while a snapshot is being restored.
    pub(crate) fn set_ended_at(&self, at: UnixMillis) {
        if !self.is_up() {
            self.ended_at.store(at.0, Ordering::Relaxed);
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
