//! The durable Raft log, stored in sled 0.34.
//!
//! sled alone does not provide the durability that Raft requires, so this module adds the
//! following:
//!
//! - Every flush is followed by a real fsync of sled's data file, because sled's own flush does not
//!   survive a power failure (`disk`). A large write also needs one in each of sled's segments
//!   (`segments`).
//! - Values are at most 6 KiB, because sled stores larger ones in files that it never syncs. Small
//!   entries are packed into one value, and large ones are split (`chunk`).
//! - A separate file records the last acknowledged write, because sled silently drops everything
//!   after a corrupt record (`watermark`). The whole log is verified against it at startup
//!   (`check`).
//!
//! All writes go through one queue to a dedicated thread, which commits the queued writes as a
//! group with a single fsync (`writer`). Until then, appended entries are readable from memory
//! (`window`), so the leader can replicate them while they are being written. Any failure poisons
//! the log (`fault`).

mod assemble;
mod check;
mod chunk;
mod disk;
pub(super) mod fault;
mod open;
mod read;
mod records;
mod request;
mod segments;
mod shared;
mod sync_file;
#[cfg(test)]
mod tests;
mod unfinished_files;
mod watermark;
mod window;
mod writer;

use std::{
    fmt,
    ops::Range,
    sync::{Arc, mpsc},
    time::Duration,
};

use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, oneshot},
    task,
};

pub use chunk::reads_chunk;

use self::{
    request::{Reply, Request, Write},
    shared::Shared,
};
use super::{Completion, DataDir, LogBackend, LogState, StorageError, StoredEntry, StoredLogId, StoredVote};
use crate::limits;

/// A handle to the log. Cheap to clone. The log is closed by [`Self::close`] or when the last
/// handle is dropped.
#[derive(Clone)]
pub struct SledLog {
    shared: Arc<Shared>,
    sender: mpsc::Sender<Request>,
    appends: Arc<Semaphore>,
    /// The bytes of appends that may queue in addition to `appends` while the disk is slow.
    backlog: Arc<Semaphore>,
    controls: Arc<Semaphore>,
}

impl fmt::Debug for SledLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SledLog").field("dir", &self.shared.dir).finish_non_exhaustive()
    }
}

impl SledLog {
    /// Opens or creates the log in `dir` and verifies all of it. Performs blocking I/O.
    ///
    /// # Errors
    /// Returns [`StorageError::Damaged`] if an acknowledged write is missing or corrupt, and
    /// [`StorageError::Io`] or [`StorageError::Engine`] if the log cannot be read.
    pub fn open(dir: &DataDir) -> Result<Self, StorageError> {
        open::open(dir, |file| Box::new(file))
    }

    /// Blocks until sled's background threads have released the log's files. The log must be closed
    /// and all handles dropped.
    pub(crate) fn wait_released(dir: &DataDir) {
        open::wait_for_release(&dir.log_path().join("db"));
    }

    fn new(shared: Arc<Shared>, sender: mpsc::Sender<Request>) -> Self {
        Self {
            shared,
            sender,
            appends: Arc::new(Semaphore::new(limits::LOG_APPENDS_IN_FLIGHT)),
            backlog: Arc::new(Semaphore::new(limits::LOG_BACKLOG_BYTES as usize)),
            controls: Arc::new(Semaphore::new(limits::LOG_CONTROLS_QUEUED)),
        }
    }

    /// Completes the queued writes and stops the writer. Later writes fail with
    /// [`StorageError::Closed`].
    ///
    /// # Errors
    /// Fails if the store is poisoned.
    pub async fn close(&self) -> Result<(), StorageError> {
        self.control(|done| Write::Close { done }).await
    }

    /// Estimates the size of the entries after `after`, up to and including `upto`.
    pub(crate) fn bytes_between(&self, after: u64, upto: u64) -> u64 {
        self.shared.window.read().sizes().between(after, upto)
    }

    /// Returns the lowest index such that the entries after it, up to `upto`, take at most about
    /// `bytes`. Returns 0 if all entries fit.
    pub(crate) fn keeping(&self, upto: u64, bytes: u64) -> u64 {
        self.shared.window.read().sizes().keeping(upto, bytes)
    }

    /// Returns how long the write in progress has been running, or zero if there is none.
    pub(crate) fn writing_for(&self) -> Duration {
        self.shared.writing_since.lock().map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Waits until `entries` may be queued.
    ///
    /// A short wait for a fast disk makes Raft coalesce its appends. A slow disk must not block
    /// Raft, which would then miss its heartbeats, so the append joins the backlog instead.
    async fn append_permit(&self, entries: &[StoredEntry]) -> Result<OwnedSemaphorePermit, StorageError> {
        let backlog = async {
            let wait = limits::LOG_APPEND_WAIT.saturating_sub(self.writing_for());
            if !wait.is_zero() {
                tokio::time::sleep(wait).await;
            }
            let bytes: usize = entries.iter().map(|entry| entry.bytes.len()).sum();
            let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
            let charged = bytes.clamp(limits::LOG_BACKLOG_APPEND_BYTES, limits::LOG_BACKLOG_BYTES);
            Arc::clone(&self.backlog).acquire_many_owned(charged).await.map_err(|_| StorageError::Closed)
        };
        tokio::select! {
            biased;
            permit = permit(&self.appends) => permit,
            permit = backlog => permit,
        }
    }

    /// Queues a write other than an append, and waits for its result.
    async fn control(&self, write: impl FnOnce(Reply) -> Write) -> Result<(), StorageError> {
        let permit = permit(&self.controls).await?;
        let (done, answer) = oneshot::channel();
        self.send(write(done), permit)?;
        answer.await.unwrap_or(Err(StorageError::Closed))
    }

    fn send(&self, write: Write, permit: OwnedSemaphorePermit) -> Result<(), StorageError> {
        self.shared.fault.check()?;
        self.sender.send(Request { write, _permit: permit }).map_err(|_| StorageError::Closed)
    }
}

async fn permit(semaphore: &Arc<Semaphore>) -> Result<OwnedSemaphorePermit, StorageError> {
    Arc::clone(semaphore).acquire_owned().await.map_err(|_| StorageError::Closed)
}

impl LogBackend for SledLog {
    fn state(&self) -> LogState {
        self.shared.window.read().state()
    }

    fn vote(&self) -> Option<StoredVote> {
        *self.shared.vote.read()
    }

    fn committed(&self) -> Option<StoredLogId> {
        self.shared.committed.lock().get()
    }

    async fn read(&self, range: Range<u64>, max_bytes: usize) -> Result<Vec<StoredEntry>, StorageError> {
        self.shared.fault.check()?;
        if let Some(entries) = read::from_memory(&self.shared, range.clone(), max_bytes) {
            return Ok(entries);
        }
        let shared = Arc::clone(&self.shared);
        match task::spawn_blocking(move || read::from_disk(&shared, range, max_bytes)).await {
            Ok(read) => read.map_err(|error| self.shared.fault.set(error)),
            Err(error) if error.is_panic() => {
                Err(self.shared.fault.set(StorageError::Engine(format!("a read panicked: {error}"))))
            }
            // The runtime is shutting down.
            Err(_cancelled) => Err(StorageError::Closed),
        }
    }

    async fn append(&self, entries: Vec<StoredEntry>, done: Completion) -> Result<(), StorageError> {
        if let Some(large) = entries.iter().find(|entry| entry.bytes.len() > limits::LOG_ENTRY_BYTES) {
            return Err(StorageError::EntryTooLarge {
                bytes: large.bytes.len(),
                limit: limits::LOG_ENTRY_BYTES,
            });
        }
        let permit = self.append_permit(&entries).await?;
        self.shared.fault.check()?;
        // Send while holding the lock, so that the window and the queue have the same order.
        let mut window = self.shared.window.write();
        let number = window.append(&entries)?;
        self.send(Write::Append { number, entries, done }, permit)
    }

    async fn save_vote(&self, vote: StoredVote) -> Result<(), StorageError> {
        self.control(|done| Write::Vote { vote, done }).await
    }

    fn save_committed(&self, committed: Option<StoredLogId>) -> Result<(), StorageError> {
        self.shared.fault.check()?;
        self.shared.committed.lock().set(committed);
        Ok(())
    }

    async fn truncate_after(&self, last: Option<StoredLogId>) -> Result<(), StorageError> {
        let permit = permit(&self.controls).await?;
        let (done, answer) = oneshot::channel();
        {
            let mut window = self.shared.window.write();
            if !window.truncate_after(last) {
                return Ok(());
            }
            let last = window.state().last;
            self.send(Write::TruncateAfter { last, done }, permit)?;
        }
        answer.await.unwrap_or(Err(StorageError::Closed))
    }

    async fn purge(&self, upto: StoredLogId) -> Result<(), StorageError> {
        let permit = permit(&self.controls).await?;
        let mut window = self.shared.window.write();
        if window.purge(upto) { self.send(Write::Purge { upto }, permit) } else { Ok(()) }
    }

    async fn poisoned(&self) -> StorageError {
        self.shared.fault.wait().await
    }
}
