//! The in-memory state of the log: its bounds, and the entries that are not durable yet, so that
//! they can be read immediately.

use std::collections::VecDeque;

use crate::storage::{LogState, StorageError, StoredEntry, StoredLogId, log_size::LogSizeIndex};

/// Holds only unsynced entries, so its size is bounded by the appends in flight and the backlog.
#[derive(Debug)]
pub(super) struct Window {
    state: LogState,
    /// The first index of the log, if nothing has been purged.
    first: u64,
    unsynced: VecDeque<(AppendNumber, StoredEntry)>,
    last_append: AppendNumber,
    truncations: u64,
    sizes: LogSizeIndex,
}

/// The sequence number of an append since the log was opened. Log indexes cannot serve this
/// purpose, because they are reused after a truncation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct AppendNumber(u64);

impl Window {
    pub(super) fn new(state: LogState, first: u64, sizes: LogSizeIndex) -> Self {
        let unsynced = VecDeque::new();
        Self { state, first, unsynced, last_append: AppendNumber(0), truncations: 0, sizes }
    }

    pub(super) fn sizes(&self) -> &LogSizeIndex {
        &self.sizes
    }

    pub(super) fn state(&self) -> LogState {
        self.state
    }

    /// Returns the index of the first entry, or of the next one if the log is empty.
    pub(super) fn first_index(&self) -> u64 {
        self.state.purged.map_or(self.first, |purged| purged.index + 1)
    }

    /// Returns the number of truncations, with which readers detect that entries may have been
    /// replaced.
    pub(super) fn truncations(&self) -> u64 {
        self.truncations
    }

    /// Appends entries, which must directly follow the last one.
    pub(super) fn append(&mut self, entries: &[StoredEntry]) -> Result<AppendNumber, StorageError> {
        self.state.check_order(entries)?;
        if self.state.last.is_none() {
            self.first = entries.first().map_or(0, |entry| entry.log_id.index);
        }
        self.last_append.0 += 1;
        self.state.last = entries.last().map(|entry| entry.log_id).or(self.state.last);
        entries.iter().for_each(|entry| self.sizes.push(entry.log_id.index, entry.bytes.len()));
        self.unsynced.extend(entries.iter().map(|entry| (self.last_append, entry.clone())));
        Ok(self.last_append)
    }

    /// Drops the entries of all appends up to `upto`, which are now durable.
    pub(super) fn synced(&mut self, upto: AppendNumber) {
        while self.unsynced.front().is_some_and(|(append, _)| *append <= upto) {
            self.unsynced.pop_front();
        }
        if self.unsynced.is_empty() && self.unsynced.capacity() > crate::limits::LOG_FLUSH_BYTES / 1024 {
            self.unsynced = VecDeque::new();
        }
    }

    /// Removes all entries after `last`. Returns `false` if there are none.
    pub(super) fn truncate_after(&mut self, last: Option<StoredLogId>) -> bool {
        let next = last.map_or(0, |last| last.index + 1).max(self.state.first_index());
        if next >= self.state.next_index() {
            return false;
        }
        while self.unsynced.back().is_some_and(|(_, entry)| entry.log_id.index >= next) {
            self.unsynced.pop_back();
        }
        self.state.last = last.max(self.state.purged);
        self.truncations += 1;
        self.sizes.truncate_from(next);
        true
    }

    /// Removes all entries up to and including `upto`. Returns `false` if they were already purged.
    pub(super) fn purge(&mut self, upto: StoredLogId) -> bool {
        if upto.index < self.state.first_index() {
            return false;
        }
        while self.unsynced.front().is_some_and(|(_, entry)| entry.log_id.index <= upto.index) {
            self.unsynced.pop_front();
        }
        self.sizes.purge(upto.index);
        self.state.purged = Some(upto);
        if self.state.last.is_none_or(|last| last.index <= upto.index) {
            self.state.last = Some(upto);
        }
        true
    }

    /// Returns the first index that is not durable yet.
    pub(super) fn first_unsynced(&self) -> u64 {
        self.unsynced.front().map_or(self.state.next_index(), |(_, entry)| entry.log_id.index)
    }

    /// Returns the unsynced entries in `start..end`.
    pub(super) fn unsynced(&self, start: u64, end: u64) -> impl Iterator<Item = &StoredEntry> {
        let first = self.first_unsynced();
        let position = |index: u64| (index.saturating_sub(first) as usize).min(self.unsynced.len());
        self.unsynced.range(position(start)..position(end.max(start))).map(|(_, entry)| entry)
    }
}
