//! The log storage interface. [`super::SledLog`] is the durable implementation, and
//! [`super::MemoryLog`] is used in simulations.

use std::{future::Future, ops::Range};

use super::{
    error::StorageError,
    stored::{LogState, StoredEntry, StoredLogId, StoredVote},
};

/// A callback that is invoked once, from any thread, when an append is durable or has failed. Must
/// not block.
pub type Completion = Box<dyn FnOnce(Result<(), StorageError>) + Send>;

/// Storage for the Raft log and the node's vote.
///
/// Writes take effect in call order. There is one writer and any number of readers. The first
/// failure poisons the store: all pending and later operations fail, and no further write is
/// acknowledged.
pub trait LogBackend: Clone + Send + Sync + 'static {
    /// Returns the bounds of the log, including entries that are not durable yet.
    fn state(&self) -> LogState;

    /// Returns the last saved vote.
    fn vote(&self) -> Option<StoredVote>;

    /// Returns the last saved commit position.
    fn committed(&self) -> Option<StoredLogId>;

    /// Reads consecutive entries from the start of `range`, up to `max_bytes` in total but at least
    /// one. Indexes that are purged or beyond the end of the log are skipped.
    ///
    /// # Errors
    /// Fails if the store is poisoned. A missing or corrupt entry is also an error, and poisons the
    /// store.
    ///
    /// # Cancel safety
    /// Cancel safe.
    fn read(
        &self,
        range: Range<u64>,
        max_bytes: usize,
    ) -> impl Future<Output = Result<Vec<StoredEntry>, StorageError>> + Send;

    /// Appends entries, which must directly follow the last one. The first append to a new log may
    /// start at any index.
    ///
    /// The entries are readable when this returns, and durable when `done` is called. Waits briefly
    /// while [`crate::limits::LOG_APPENDS_IN_FLIGHT`] appends are pending, and for as long as
    /// [`crate::limits::LOG_BACKLOG_BYTES`] are.
    ///
    /// # Errors
    /// Fails if the store is poisoned or rejects the entries, in which case `done` is dropped
    /// without being called.
    ///
    /// # Cancel safety
    /// Cancel safe: either all entries are appended or none.
    fn append(
        &self,
        entries: Vec<StoredEntry>,
        done: Completion,
    ) -> impl Future<Output = Result<(), StorageError>> + Send;

    /// Saves the vote and waits until it is durable.
    ///
    /// # Errors
    /// Fails if the store is poisoned.
    ///
    /// # Cancel safety
    /// If the future is dropped, the vote may or may not be saved.
    fn save_vote(&self, vote: StoredVote) -> impl Future<Output = Result<(), StorageError>> + Send;

    /// Saves the commit position. It becomes durable with the next write, or within a second.
    ///
    /// # Errors
    /// Fails if the store is poisoned.
    fn save_committed(&self, committed: Option<StoredLogId>) -> Result<(), StorageError>;

    /// Removes all entries after `last`, or all entries if it is `None`, and waits until the
    /// removal is durable.
    ///
    /// # Errors
    /// Fails if the store is poisoned.
    ///
    /// # Cancel safety
    /// If the future is dropped, the entries may already be unreadable while still being on disk.
    fn truncate_after(
        &self,
        last: Option<StoredLogId>,
    ) -> impl Future<Output = Result<(), StorageError>> + Send;

    /// Removes all entries up to and including `upto`, which may be beyond the end of the log. Does
    /// not wait for the disk.
    ///
    /// # Errors
    /// Fails if the store is poisoned.
    ///
    /// # Cancel safety
    /// Cancel safe.
    fn purge(&self, upto: StoredLogId) -> impl Future<Output = Result<(), StorageError>> + Send;

    /// Waits until the store is poisoned, after which the process must stop.
    fn poisoned(&self) -> impl Future<Output = StorageError> + Send;
}
