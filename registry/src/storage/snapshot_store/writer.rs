//! Writes a snapshot to a temporary file, which is renamed once it is complete and synced.

use std::{
    fs::{self, File},
    io::{self, BufWriter, Seek, SeekFrom, Write},
    path::PathBuf,
    sync::Arc,
};

use rustix::fs::fstatvfs;

use super::{SnapshotFile, SnapshotStore, head};
use crate::{
    limits::{SNAPSHOT_RESERVE_BYTES, SNAPSHOT_RESERVE_STEP},
    storage::{StorageError, StoredLogId, atomic_file},
};

/// A snapshot being written. Dropping it before [`Self::commit`] deletes the temporary file.
#[derive(Debug)]
pub struct SnapshotWriter {
    store: SnapshotStore,
    tmp: PathBuf,
    file: BufWriter<Arc<File>>,
    head: head::Head,
    state: State,
    /// The body length at which the free disk space is checked next.
    next_check: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Writing,
    Complete,
    Committed,
}

impl SnapshotWriter {
    pub(super) fn create(store: &SnapshotStore, tmp: PathBuf) -> Result<Self, StorageError> {
        // Open for reading too, because the finished snapshot is read through the same handle.
        let file = File::options().read(true).write(true).create(true).truncate(true).open(&tmp);
        let file = BufWriter::new(Arc::new(file.map_err(StorageError::io("create", &tmp))?));
        let head = head::Head { body_bytes: 0, checksum: 0 };
        let mut writer = Self { store: store.clone(), tmp, file, head, state: State::Writing, next_check: 0 };
        let begun = writer.file.write_all(&[0; head::BYTES]);
        begun.map_err(StorageError::io("write", &writer.tmp))?;
        Ok(writer)
    }

    /// Returns the number of body bytes written so far.
    pub fn body_bytes(&self) -> u64 {
        self.head.body_bytes
    }

    /// Writes the header and makes the file durable under its temporary name. Blocks for one fsync.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn complete(&mut self) -> Result<(), StorageError> {
        if self.state == State::Writing {
            self.finish().map_err(StorageError::io("write", &self.tmp))?;
            self.state = State::Complete;
        }
        Ok(())
    }

    /// Durably publishes the snapshot under the log id `at` and deletes the one that it supersedes.
    /// Blocks for one or two fsyncs.
    ///
    /// # Errors
    /// Fails if the file cannot be written, leaving the existing snapshot in place.
    pub fn commit(mut self, at: StoredLogId) -> Result<SnapshotFile, StorageError> {
        self.complete()?;
        let file = SnapshotFile::new(&self.store, at, self.head, Arc::clone(self.file.get_ref()));
        atomic_file::publish_in(&self.store.inner.directory, &self.tmp, &file.path())?;
        self.state = State::Committed;
        self.store.adopt(&file);
        Ok(file)
    }

    fn finish(&mut self) -> io::Result<()> {
        self.file.flush()?;
        let file = self.file.get_mut();
        file.seek(SeekFrom::Start(0))?;
        file.write_all(&self.head.encode())?;
        file.sync_all()
    }

    /// Fails if the free disk space has dropped below the reserve for the log.
    fn check_free_space(&mut self) -> io::Result<()> {
        if self.head.body_bytes < self.next_check {
            return Ok(());
        }
        self.next_check = self.head.body_bytes + SNAPSHOT_RESERVE_STEP;
        let disk = fstatvfs(self.file.get_ref())?;
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        // Some file systems, such as an unlimited tmpfs, report a size of zero.
        if disk.f_blocks > 0 && free < SNAPSHOT_RESERVE_BYTES {
            let text = format!(
                "the disk has {free} bytes left, of which {SNAPSHOT_RESERVE_BYTES} are reserved for the log"
            );
            return Err(io::Error::new(io::ErrorKind::StorageFull, text));
        }
        Ok(())
    }
}

impl Write for SnapshotWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.check_free_space()?;
        let written = self.file.write(bytes)?;
        self.head.body_bytes += written as u64;
        self.head.checksum = crc32c::crc32c_append(self.head.checksum, &bytes[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Drop for SnapshotWriter {
    fn drop(&mut self) {
        if self.state != State::Committed {
            // If this fails, the next start deletes the file.
            let _ = fs::remove_file(&self.tmp);
        }
    }
}
