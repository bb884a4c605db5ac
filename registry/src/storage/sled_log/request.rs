//! Requests to the log writer. They share one queue, so writes reach the disk in call order.

use tokio::sync::{OwnedSemaphorePermit, oneshot};

use super::window::AppendNumber;
use crate::storage::{Completion, StorageError, StoredEntry, StoredLogId, StoredVote};

/// The channel for a write's result.
pub(super) type Reply = oneshot::Sender<Result<(), StorageError>>;

/// A write, and the permit that bounds the queue's length.
pub(super) struct Request {
    pub(super) write: Write,
    pub(super) _permit: OwnedSemaphorePermit,
}

pub(super) enum Write {
    Append {
        number: AppendNumber,
        entries: Vec<StoredEntry>,
        done: Completion,
    },
    Vote {
        vote: StoredVote,
        done: Reply,
    },
    /// Removes all entries after `last`.
    TruncateAfter {
        last: Option<StoredLogId>,
        done: Reply,
    },
    /// Removes all entries up to and including `upto`.
    Purge {
        upto: StoredLogId,
    },
    /// Writes the commit position and stops the writer.
    Close {
        done: Reply,
    },
}

impl Write {
    /// Returns the total size of the entries in this write.
    pub(super) fn entry_bytes(&self) -> usize {
        match self {
            Self::Append { entries, .. } => entries.iter().map(|entry| entry.bytes.len()).sum(),
            Self::Vote { .. } | Self::TruncateAfter { .. } | Self::Purge { .. } | Self::Close { .. } => 0,
        }
    }
}
