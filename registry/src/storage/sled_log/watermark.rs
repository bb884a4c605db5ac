//! A separate file that records the log's last acknowledged write, to detect a log that has lost
//! its tail.
//!
//! sled treats a corrupt record as the torn end of its file and drops everything after it, and the
//! log alone cannot show whether the dropped data had been acknowledged. The writer therefore
//! stores the sequence number of its last write here after every sync.
//!
//! The file itself is synced once a second. It is exact after a process crash, up to a second
//! behind after a power failure, and never ahead of the log.

use std::{
    fs::{File, OpenOptions},
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

use crate::storage::{
    StorageError, atomic_file,
    seal::{seal, unseal},
};

const FORMAT: u32 = 1;
/// The offsets of the two slots, which are written alternately. They are a page apart, so that a
/// torn write leaves the other slot intact.
const SLOTS: [u64; 2] = [0, 4096];
const SLOT_BYTES: usize = 28;

/// The extent of the acknowledged writes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Acknowledged {
    /// The sequence number of the last write.
    pub(super) sequence: u64,
    /// The index after the last entry.
    pub(super) next_index: u64,
}

#[derive(Debug)]
pub(super) struct Watermark {
    path: PathBuf,
    file: File,
    acknowledged: Acknowledged,
    next_slot: usize,
    unsynced: bool,
}

impl Watermark {
    /// Opens the file, reinitializing it if it is missing or has no valid slot.
    pub(super) fn open(path: &Path) -> Result<Self, StorageError> {
        let existed = path.exists();
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(path)
            .map_err(StorageError::io("open", path))?;
        let slots = SLOTS.map(|at| read_slot(&file, at));
        let next_slot = usize::from(slots[0].map(|slot| slot.sequence) >= slots[1].map(|slot| slot.sequence));
        let stored = slots[1 - next_slot];
        if existed && stored.is_none() {
            tracing::warn!(path = %path.display(), "failed to read the log's watermark; creating a new one");
        }
        let acknowledged = stored.unwrap_or_default();
        let mut watermark = Self { path: path.to_owned(), file, acknowledged, next_slot, unsynced: false };
        if stored.is_none() {
            watermark.set(Acknowledged::default())?;
            watermark.set(Acknowledged::default())?;
            watermark.sync()?;
            atomic_file::sync_dir(path.parent().unwrap_or(path))?;
        }
        Ok(watermark)
    }

    pub(super) fn acknowledged(&self) -> Acknowledged {
        self.acknowledged
    }

    /// Writes a new watermark without syncing it.
    pub(super) fn set(&mut self, acknowledged: Acknowledged) -> Result<(), StorageError> {
        let mut payload = [0; 16];
        payload[..8].copy_from_slice(&acknowledged.sequence.to_le_bytes());
        payload[8..].copy_from_slice(&acknowledged.next_index.to_le_bytes());
        self.file
            .write_all_at(&seal(FORMAT, &payload), SLOTS[self.next_slot])
            .map_err(StorageError::io("write", &self.path))?;
        self.acknowledged = acknowledged;
        self.next_slot = 1 - self.next_slot;
        self.unsynced = true;
        Ok(())
    }

    /// Durably lowers the watermark to `next_index`. Must be called before entries are truncated.
    pub(super) fn lower(&mut self, next_index: u64) -> Result<(), StorageError> {
        if next_index >= self.acknowledged.next_index {
            return Ok(());
        }
        // Write both slots. Otherwise the older slot would still record the truncated entries as
        // acknowledged.
        self.set(Acknowledged { next_index, ..self.acknowledged })?;
        self.set(self.acknowledged)?;
        self.sync()
    }

    /// Returns whether the file has been written since the last [`Self::sync`].
    pub(super) fn is_unsynced(&self) -> bool {
        self.unsynced
    }

    pub(super) fn sync(&mut self) -> Result<(), StorageError> {
        self.file.sync_data().map_err(StorageError::io("sync", &self.path))?;
        self.unsynced = false;
        Ok(())
    }
}

fn read_slot(file: &File, at: u64) -> Option<Acknowledged> {
    let mut sealed = [0; SLOT_BYTES];
    file.read_exact_at(&mut sealed, at).ok()?;
    let payload = unseal(FORMAT, &sealed).ok()?;
    let (sequence, next_index) = payload.split_at_checked(8)?;
    Some(Acknowledged {
        sequence: u64::from_le_bytes(sequence.try_into().ok()?),
        next_index: u64::from_le_bytes(next_index.try_into().ok()?),
    })
}
