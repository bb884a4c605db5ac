//! A cache of the newest log entries, so that apply and replication do not have to decode them
//! again.

use std::collections::VecDeque;

use openraft::EntryPayload;

use crate::{
    commands::{Command, SessionChange},
    limits,
    raft::type_config::Entry,
};

/// The decoded tail of the log, limited to [`limits::LOG_RECENT_BYTES`]. Older entries are read
/// from storage.
#[derive(Debug, Default)]
pub(super) struct RecentEntries {
    /// Each entry with its encoded size.
    entries: VecDeque<(Entry, usize)>,
    memory: usize,
}

/// Estimates the memory of an entry in both encoded and decoded form. The encoded size alone would
/// greatly underestimate small entries.
fn memory_of(entry: &Entry, encoded_bytes: usize) -> usize {
    let changes = match &entry.payload {
        EntryPayload::Normal(command) => match command.command() {
            Command::Batch(batch) => batch.changes.len() * size_of::<SessionChange>(),
            // Decoding copies the payloads and results.
            Command::ChangeDeviceCommands(entry) => size_of_val(&entry.changes[..]) + encoded_bytes,
            _ => 0,
        },
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    };
    encoded_bytes + size_of::<(Entry, usize)>() + size_of::<Command>() + changes
}

impl RecentEntries {
    /// Appends the next entry and evicts the oldest ones if the limit is exceeded.
    pub(super) fn push(&mut self, entry: Entry, encoded_bytes: usize) {
        self.memory += memory_of(&entry, encoded_bytes);
        self.entries.push_back((entry, encoded_bytes));
        while self.memory > limits::LOG_RECENT_BYTES {
            let Some((entry, bytes)) = self.entries.pop_front() else { return };
            self.memory -= memory_of(&entry, bytes);
        }
    }

    /// Drops the entries at or after `index`.
    pub(super) fn truncate_from(&mut self, index: u64) {
        while self.entries.back().is_some_and(|(entry, _)| entry.log_id.index >= index) {
            self.memory -= self.entries.pop_back().map_or(0, |(entry, bytes)| memory_of(&entry, bytes));
        }
    }

    /// Drops the entries at or before `index`.
    pub(super) fn purge(&mut self, index: u64) {
        while self.entries.front().is_some_and(|(entry, _)| entry.log_id.index <= index) {
            self.memory -= self.entries.pop_front().map_or(0, |(entry, bytes)| memory_of(&entry, bytes));
        }
    }

    /// Returns the entries in `start..end` that fit in `max_bytes`, but at least one. Returns
    /// `None` if `start` is not cached.
    pub(super) fn get(&self, start: u64, end: u64, max_bytes: usize) -> Option<Vec<Entry>> {
        let first = self.entries.front()?.0.log_id.index;
        let position = usize::try_from(start.checked_sub(first)?).ok()?;
        if position >= self.entries.len() {
            return None;
        }
        let wanted = usize::try_from(end.saturating_sub(start)).unwrap_or(usize::MAX);
        let mut remaining_bytes = max_bytes;
        let entries =
            self.entries.range(position..).take(wanted).enumerate().map_while(|(taken, (entry, bytes))| {
                let fits = taken == 0 || *bytes <= remaining_bytes;
                remaining_bytes = remaining_bytes.saturating_sub(*bytes);
                fits.then(|| entry.clone())
            });
        Some(entries.collect())
    }
}
