//! State shared between the log's handles and its writer.

use std::{sync::Arc, time::Instant};

use parking_lot::{Mutex, RwLock};

use super::{fault::Fault, window::Window};
use crate::storage::{DataDir, StoredLogId, StoredVote};

pub(super) struct Shared {
    /// Keeps the data directory locked while the writer runs.
    pub(super) dir: DataDir,
    pub(super) tree: sled::Tree,
    pub(super) removals: Arc<RwLock<()>>,
    pub(super) window: RwLock<Window>,
    pub(super) vote: RwLock<Option<StoredVote>>,
    pub(super) committed: Mutex<CommittedEntry>,
    pub(super) fault: Fault,
    /// When the write in progress started, or `None` while the writer is idle.
    pub(super) writing_since: Mutex<Option<Instant>>,
}

/// The commit position, which is persisted together with the next write.
#[derive(Debug, Default)]
pub(super) struct CommittedEntry {
    log_id: Option<StoredLogId>,
    unwritten: bool,
}

impl CommittedEntry {
    /// Wraps a value that is already on disk.
    pub(super) fn stored(log_id: Option<StoredLogId>) -> Self {
        Self { log_id, unwritten: false }
    }

    pub(super) fn get(&self) -> Option<StoredLogId> {
        self.log_id
    }

    pub(super) fn set(&mut self, log_id: Option<StoredLogId>) {
        self.unwritten |= self.log_id != log_id;
        self.log_id = log_id;
    }

    pub(super) fn take_unwritten(&mut self) -> Option<Option<StoredLogId>> {
        std::mem::take(&mut self.unwritten).then_some(self.log_id)
    }
}
