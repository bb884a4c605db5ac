//! The log store's data types: log ids, votes and entries, independent of openraft.

use std::fmt;

use bytes::Bytes;

use super::StorageError;

/// The id of a log entry. Ordered by term, then leader, then index.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StoredLogId {
    pub term: u64,
    /// The id of the leader that created the entry.
    pub leader: u64,
    /// The zero-based position in the log.
    pub index: u64,
}

impl fmt::Display for StoredLogId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "index {} (term {}, leader {})", self.index, self.term, self.leader)
    }
}

/// A node's persisted vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredVote {
    pub term: u64,
    /// The id of the candidate.
    pub node: u64,
    /// Whether a quorum has granted this vote.
    pub committed: bool,
}

/// An encoded log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoredEntry {
    pub log_id: StoredLogId,
    /// At most [`crate::limits::LOG_ENTRY_BYTES`] long.
    pub bytes: Bytes,
}

/// The bounds of a log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LogState {
    /// The last purged entry.
    pub purged: Option<StoredLogId>,
    /// The last entry, or the last purged entry if the log is empty.
    pub last: Option<StoredLogId>,
}

impl LogState {
    /// Returns the index after the last purged entry, or 0 if nothing has been purged.
    pub fn first_index(&self) -> u64 {
        self.purged.map_or(0, |purged| purged.index + 1)
    }

    /// Returns the index of the next entry to append.
    pub fn next_index(&self) -> u64 {
        self.last.map_or(0, |last| last.index + 1)
    }

    /// Checks that `entries` are consecutive and directly follow the last entry. The first append
    /// to a new log may start at any index.
    pub(super) fn check_order(&self, entries: &[StoredEntry]) -> Result<(), StorageError> {
        let first = entries.first().map_or(0, |entry| entry.log_id.index);
        let next = self.last.map_or(first, |last| last.index + 1);
        match entries.iter().zip(next..).find(|(entry, expected)| entry.log_id.index != *expected) {
            Some((entry, expected)) => Err(StorageError::OutOfOrder { expected, found: entry.log_id.index }),
            None => Ok(()),
        }
    }
}
