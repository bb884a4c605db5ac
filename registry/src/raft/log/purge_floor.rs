//! The index up to which the compactor has requested a purge of the log.
//!
//! openraft does not purge entries that are being sent to a follower, however slow that follower
//! is. To keep one slow follower from pinning the leader's log, the network layer closes append
//! streams that are behind this index. openraft then purges the log and sends the follower a
//! snapshot.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

/// A monotonically increasing log index, shared between clones.
#[derive(Debug, Clone, Default)]
pub(crate) struct PurgeFloor(Arc<AtomicU64>);

impl PurgeFloor {
    /// Marks the entries up to `index` for purging.
    pub(crate) fn raise(&self, index: u64) {
        self.0.fetch_max(index, Ordering::AcqRel);
    }

    /// Returns whether a follower whose log ends at `index` still needs entries that are marked for
    /// purging.
    pub(crate) fn is_above(&self, index: u64) -> bool {
        index < self.0.load(Ordering::Acquire)
    }
}
