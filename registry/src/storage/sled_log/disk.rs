//! The writer's access to sled: buffers changes, writes them in order, and makes them durable.
//!
//! Purged entries are deleted incrementally between appends. Deleting a long log in one step would
//! stall the writer, and with it the leader's heartbeats.

use std::{sync::Arc, time::Instant};

use metrics::Histogram;
use parking_lot::RwLock;

use super::{
    chunk::{self, Chunk},
    read::chunk_of,
    records::Record,
    segments::Segments,
    sync_file::SyncFile,
    watermark::{Acknowledged, Watermark},
};
use crate::{
    limits,
    storage::{
        StorageError, StoredEntry, StoredLogId, StoredVote,
        keyspaces::{self, ChunkKey},
    },
};

pub(super) struct Disk {
    pub(super) tree: sled::Tree,
    pub(super) data_file: Box<dyn SyncFile>,
    pub(super) data_path: std::path::PathBuf,
    pub(super) watermark: Watermark,
    /// Readers take this lock in shared mode during a scan. The writer takes it exclusively while
    /// it deletes keys.
    pub(super) removals: Arc<RwLock<()>>,
    pub(super) fsync_seconds: Histogram,
    pub(super) segments: Segments,
    pub(super) written: Acknowledged,
    /// The first index of the log, if nothing has been purged.
    pub(super) first: u64,
    /// If set, purged chunks before this key remain to be deleted.
    pub(super) sweep_upto: Option<ChunkKey>,
    /// The number of chunks written since the last sweep.
    pub(super) added: usize,
    pub(super) batch: WriteBatch,
}

/// The buffered changes for the next write, in order. A value of `None` deletes the key.
#[derive(Default)]
pub(super) struct WriteBatch {
    changes: Vec<(sled::IVec, Option<sled::IVec>)>,
    bytes: usize,
    removals: usize,
}

impl WriteBatch {
    fn insert(&mut self, key: &[u8], value: &[u8]) {
        self.bytes += value.len();
        self.changes.push((key.into(), Some(value.into())));
    }

    fn remove(&mut self, key: &[u8]) {
        self.removals += 1;
        self.changes.push((key.into(), None));
    }
}

impl Disk {
    /// Buffers entries that directly follow the last one.
    pub(super) fn append(&mut self, entries: &[StoredEntry]) -> Result<(), StorageError> {
        self.set_first(entries);
        for (key, value) in chunk::pack(entries) {
            self.batch.insert(&key.to_bytes(), &value);
            self.added += 1;
            if key.part == 0 && self.batch.bytes >= limits::LOG_WRITE_BYTES {
                self.write()?;
            }
        }
        if let Some(last) = entries.last() {
            self.written.next_index = last.log_id.index + 1;
        }
        Ok(())
    }

    /// Records the first index when appending to an empty log, so that the loss of the first
    /// entries can be detected.
    fn set_first(&mut self, entries: &[StoredEntry]) {
        let Some(first) = entries.first().map(|entry| entry.log_id.index) else { return };
        if self.written.next_index == 0 && self.first != first {
            self.batch.insert(keyspaces::FIRST, &first.to_sealed());
            self.first = first;
        }
    }

    /// Buffers the vote.
    pub(super) fn set_vote(&mut self, vote: StoredVote) {
        self.batch.insert(keyspaces::VOTE, &vote.to_sealed());
    }

    /// Buffers the commit position.
    pub(super) fn set_committed(&mut self, committed: Option<StoredLogId>) {
        match committed {
            Some(committed) => self.batch.insert(keyspaces::COMMITTED, &committed.to_sealed()),
            None => self.batch.remove(keyspaces::COMMITTED),
        }
    }

    /// Removes all entries after `last`. Deletes from the end backwards, so that a crash never
    /// leaves a gap.
    pub(super) fn truncate_after(&mut self, last: Option<StoredLogId>) -> Result<(), StorageError> {
        let next_index = last.map_or(0, |last| last.index + 1);
        self.write()?;
        self.watermark.lower(next_index)?;
        let tail = ChunkKey::first_of(next_index).to_bytes()..=ChunkKey::last_of(u64::MAX).to_bytes();
        for key in self.tree.range(tail).keys().rev() {
            self.batch.remove(&key?);
            self.write_if_many_removals()?;
        }
        if let Some(last) = last {
            self.cut_chunk_after(last.index)?;
        }
        self.written.next_index = self.written.next_index.min(next_index);
        self.write()
    }

    /// Rewrites the chunk that contains `index`, dropping the entries after it.
    fn cut_chunk_after(&mut self, index: u64) -> Result<(), StorageError> {
        let before = ChunkKey::first_of(0).to_bytes()..=ChunkKey::last_of(index).to_bytes();
        let Some((key, chunk)) = self.tree.range(before).next_back().transpose()?.and_then(decode) else {
            return Ok(());
        };
        if let Chunk::Packed(mut entries) = chunk
            && entries.last().is_some_and(|last| last.log_id.index > index)
        {
            entries.retain(|entry| entry.log_id.index <= index);
            for (_, value) in chunk::pack(&entries) {
                self.batch.insert(&key.to_bytes(), &value);
            }
        }
        Ok(())
    }

    /// Buffers a marker that purges all entries up to `upto`. [`Self::sweep`] deletes their chunks
    /// later. A chunk that also holds later entries is kept, and readers skip its purged entries.
    pub(super) fn purge(&mut self, upto: StoredLogId) -> Result<(), StorageError> {
        self.write()?;
        self.sweep_upto = Some(self.first_kept(upto.index)?);
        self.batch.insert(keyspaces::PURGED, &upto.to_sealed());
        self.written.next_index = self.written.next_index.max(upto.index + 1);
        Ok(())
    }

    /// Returns the key of the chunk that contains the entry after `purged`. Reads only keys.
    fn first_kept(&self, purged: u64) -> Result<ChunkKey, StorageError> {
        let next = purged + 1;
        if next >= self.written.next_index {
            return Ok(ChunkKey::first_of(next));
        }
        Ok(chunk_of(&self.tree, next)?)
    }

    /// Buffers the deletion of a bounded number of purged chunks, oldest first.
    pub(super) fn sweep(&mut self) -> Result<(), StorageError> {
        let keys = limits::LOG_SWEEP_KEYS.max(2 * std::mem::take(&mut self.added));
        let Some(end) = self.sweep_upto else { return Ok(()) };
        let mut removed = 0;
        for key in self.tree.range(ChunkKey::first_of(0).to_bytes()..end.to_bytes()).keys().take(keys) {
            self.batch.remove(&key?);
            removed += 1;
            self.write_if_many_removals()?;
        }
        if removed < keys {
            self.sweep_upto = None;
        }
        Ok(())
    }

    /// Returns whether purged chunks remain to be deleted.
    pub(super) fn is_sweeping(&self) -> bool {
        self.sweep_upto.is_some()
    }

    /// Deletes the chunks of a torn tail, from the end backwards.
    pub(super) fn cut(&mut self, torn: &[ChunkKey]) -> Result<(), StorageError> {
        for key in torn.iter().rev() {
            self.batch.remove(&key.to_bytes());
            self.write_if_many_removals()?;
        }
        self.write()
    }

    fn write_if_many_removals(&mut self) -> Result<(), StorageError> {
        if self.batch.removals >= limits::LOG_WRITE_DELETES { self.write() } else { Ok(()) }
    }

    /// Writes the buffered changes to sled. They are not durable until [`Self::sync`].
    ///
    /// sled preserves write order, so a crash leaves a prefix of the changes, and every prefix must
    /// be valid: a partial entry is a torn tail, truncation starts from the last entry, and the
    /// sequence number is written last. sled's atomic batches are not used, because each costs an
    /// extra write that waits for the disk.
    fn write(&mut self) -> Result<(), StorageError> {
        if self.batch.changes.is_empty() {
            return Ok(());
        }
        let sequence = self.written.sequence + 1;
        self.batch.insert(keyspaces::SEQUENCE, &sequence.to_sealed());
        let WriteBatch { changes, removals, .. } = std::mem::take(&mut self.batch);
        let readers = Arc::clone(&self.removals);
        let mut no_readers = None;
        for (key, value) in changes {
            if self.segments.needs_sync() {
                no_readers = None;
                self.make_durable()?;
            }
            if removals > 0 && no_readers.is_none() {
                no_readers = Some(readers.write());
            }
            match value {
                Some(value) => self.tree.insert(key, value)?,
                None => self.tree.remove(key)?,
            };
        }
        self.written.sequence = sequence;
        Ok(())
    }

    /// Flushes sled and fsyncs its data file.
    fn make_durable(&mut self) -> Result<(), StorageError> {
        // sled's flush only calls `sync_file_range`, so the data would survive a process crash but
        // not a power failure. The `sync_data` call below makes it durable.
        self.tree.flush()?;
        let began = Instant::now();
        self.data_file.sync_data().map_err(StorageError::io("sync", &self.data_path))?;
        self.fsync_seconds.record(began.elapsed());
        self.segments.synced();
        Ok(())
    }

    /// Writes the buffered changes, makes them durable, and advances the watermark.
    pub(super) fn sync(&mut self) -> Result<(), StorageError> {
        self.write()?;
        if self.written == self.watermark.acknowledged() {
            return Ok(());
        }
        self.make_durable()?;
        self.watermark.set(self.written)
    }
}

/// Decodes a key and its chunk. Returns `None` if the chunk is corrupt or the key is not a chunk
/// key.
fn decode((key, value): (sled::IVec, sled::IVec)) -> Option<(ChunkKey, Chunk)> {
    let key = ChunkKey::from_bytes(&key)?;
    Chunk::decode(key, &value).ok().map(|chunk| (key, chunk))
}
