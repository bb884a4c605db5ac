//! The read path, which combines durable entries from sled with unsynced entries from the in-memory
//! `Window`.

use std::ops::Range;

use super::{
    assemble::Assembler,
    chunk::{BadChunk, Chunk},
    shared::Shared,
};
use crate::storage::{StorageError, StoredEntry, keyspaces::ChunkKey};

/// Splits a read into the part on disk and the part in memory.
struct ReadPlan {
    on_disk: Range<u64>,
    unsynced: Vec<StoredEntry>,
    truncations: u64,
}

/// Serves a read from memory if possible. If this returns `None`, call [`from_disk`] on a thread
/// that may block.
pub(super) fn from_memory(shared: &Shared, range: Range<u64>, max_bytes: usize) -> Option<Vec<StoredEntry>> {
    let plan = plan(shared, range, max_bytes);
    plan.on_disk.is_empty().then_some(plan.unsynced)
}

/// Reads from both disk and memory. Performs blocking I/O.
pub(super) fn from_disk(
    shared: &Shared,
    range: Range<u64>,
    max_bytes: usize,
) -> Result<Vec<StoredEntry>, StorageError> {
    loop {
        let plan = plan(shared, range.clone(), max_bytes);
        let mut found = FoundEntries::new(max_bytes);
        let scanned = scan(shared, plan.on_disk.clone(), &mut found);
        // The log was truncated during the scan, so the result may mix old and new entries.
        if shared.window.read().truncations() != plan.truncations {
            continue;
        }
        // The entries were purged before the scan reached them.
        if matches!(&scanned, Err(ScanError::Bad(index, _)) if *index < shared.window.read().first_index()) {
            continue;
        }
        scanned.map_err(|error| error.into_error(shared))?;
        found.check_complete(shared, &plan.on_disk)?;
        for entry in plan.unsynced {
            found.push(entry);
        }
        return Ok(found.entries);
    }
}

fn plan(shared: &Shared, range: Range<u64>, max_bytes: usize) -> ReadPlan {
    let window = shared.window.read();
    let start = range.start.max(window.first_index());
    let end = range.end.min(window.state().next_index());
    let on_disk = start..end.min(window.first_unsynced());
    let mut found = FoundEntries::new(max_bytes);
    for entry in window.unsynced(start.max(on_disk.end), end) {
        if !found.push(entry.clone()) {
            break;
        }
    }
    ReadPlan { on_disk, unsynced: found.entries, truncations: window.truncations() }
}

/// Accumulates entries up to a byte limit.
struct FoundEntries {
    entries: Vec<StoredEntry>,
    bytes: usize,
    max_bytes: usize,
    is_full: bool,
}

impl FoundEntries {
    fn new(max_bytes: usize) -> Self {
        Self { entries: Vec::new(), bytes: 0, max_bytes, is_full: false }
    }

    /// Adds `entry` and returns `true` if it fits. After the first entry that does not fit, all
    /// later ones are rejected too.
    fn push(&mut self, entry: StoredEntry) -> bool {
        self.is_full |= !self.entries.is_empty() && self.bytes + entry.bytes.len() > self.max_bytes;
        if !self.is_full {
            self.bytes += entry.bytes.len();
            self.entries.push(entry);
        }
        !self.is_full
    }

    /// Checks that no entry of `wanted` is missing, other than those purged during the read.
    fn check_complete(&self, shared: &Shared, wanted: &Range<u64>) -> Result<(), StorageError> {
        let first_index = shared.window.read().first_index();
        let begin = wanted.start.max(first_index);
        let mut next = begin;
        for entry in self.entries.iter().skip_while(|entry| entry.log_id.index < begin) {
            if entry.log_id.index != next {
                return Err(missing(shared, next));
            }
            next += 1;
        }
        if !self.is_full && next < wanted.end { Err(missing(shared, next)) } else { Ok(()) }
    }
}

fn missing(shared: &Shared, index: u64) -> StorageError {
    shared.dir.damaged(&format!("the log at index {index}"), "the entry is missing".to_owned())
}

enum ScanError {
    Engine(sled::Error),
    Bad(u64, BadChunk),
}

impl ScanError {
    fn into_error(self, shared: &Shared) -> StorageError {
        match self {
            Self::Engine(error) => error.into(),
            Self::Bad(index, BadChunk(detail)) => {
                shared.dir.damaged(&format!("the log at index {index}"), detail.to_owned())
            }
        }
    }
}

fn scan(shared: &Shared, wanted: Range<u64>, found: &mut FoundEntries) -> Result<(), ScanError> {
    if wanted.is_empty() {
        return Ok(());
    }
    let _no_removals = shared.removals.read();
    let start = chunk_of(&shared.tree, wanted.start).map_err(ScanError::Engine)?;
    let mut assembler = Assembler::default();
    for pair in shared.tree.range(start.to_bytes()..ChunkKey::first_of(wanted.end).to_bytes()) {
        let (key, value) = pair.map_err(ScanError::Engine)?;
        let key =
            ChunkKey::from_bytes(&key).ok_or(ScanError::Bad(wanted.start, BadChunk("invalid chunk key")))?;
        let entries = Chunk::decode(key, &value)
            .and_then(|chunk| assembler.push(chunk))
            .map_err(|bad| ScanError::Bad(key.index, bad))?;
        for entry in entries.into_iter().filter(|entry| wanted.contains(&entry.log_id.index)) {
            if !found.push(entry) {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Returns the first key of the chunk that contains the entry at `index`.
pub(super) fn chunk_of(tree: &sled::Tree, index: u64) -> Result<ChunkKey, sled::Error> {
    let before = ChunkKey::first_of(0).to_bytes()..=ChunkKey::last_of(index).to_bytes();
    let key = tree.range(before).keys().next_back().transpose()?;
    let first = key.and_then(|key| ChunkKey::from_bytes(&key)).map_or(index, |key| key.index);
    Ok(ChunkKey::first_of(first))
}
