//! A log in a temporary directory whose syncs can be counted, blocked or made to fail.

use std::{
    fs::File,
    io,
    sync::{
        Arc, Condvar, Mutex,
        atomic::{AtomicU64, Ordering},
        mpsc,
    },
    time::Duration,
};

use tempfile::TempDir;

use crate::storage::{
    DataDir, LogBackend, SledLog, StorageError, StoredEntry, StoredLogId,
    sled_log::{
        open::{open, wait_for_release},
        sync_file::SyncFile,
    },
};

pub(super) const TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct TestDirectory {
    pub(super) directory: TempDir,
}

impl TestDirectory {
    pub(super) fn new() -> Self {
        Self { directory: tempfile::tempdir().unwrap() }
    }

    /// Uses a memory-backed file system if available, for write-heavy tests that need no real disk.
    pub(super) fn in_memory() -> Self {
        let memory = std::path::Path::new("/dev/shm");
        let directory = if memory.is_dir() { tempfile::tempdir_in(memory) } else { tempfile::tempdir() };
        Self { directory: directory.unwrap() }
    }

    pub(super) fn dir(&self) -> DataDir {
        DataDir::open(self.directory.path(), "n1").unwrap()
    }

    /// Returns the directory once sled has released its lock, which can outlast a dropped log.
    pub(super) fn closed_dir(&self) -> DataDir {
        let dir = self.dir();
        wait_for_release(&dir.log_path().join("db"));
        dir
    }

    pub(super) fn open(&self) -> Result<SledLog, StorageError> {
        SledLog::open(&self.dir())
    }

    pub(super) fn open_with(&self, sync: &ControlledSync) -> SledLog {
        let sync = sync.clone();
        open(&self.dir(), move |file| Box::new(ControlledFile { file, sync })).unwrap()
    }

    /// Gives a test direct access to the sled tree, to corrupt it.
    pub(super) fn with_tree(&self, damage: impl FnOnce(&sled::Tree)) {
        let dir = self.closed_dir();
        let db = sled::open(dir.log_path()).unwrap();
        damage(&db.open_tree(crate::storage::keyspaces::TREE).unwrap());
        db.flush().unwrap();
    }
}

pub(super) fn id(term: u64, index: u64) -> StoredLogId {
    StoredLogId { term, leader: 1, index }
}

pub(super) fn entry_of(term: u64, index: u64, bytes: usize) -> StoredEntry {
    let content: Vec<u8> = (0..bytes).map(|at| (at as u64 * 31 + index * 7 + term) as u8).collect();
    StoredEntry { log_id: id(term, index), bytes: content.into() }
}

pub(super) fn entries(term: u64, indexes: std::ops::Range<u64>) -> Vec<StoredEntry> {
    indexes.map(|index| entry_of(term, index, 100)).collect()
}

/// Appends entries and waits until they are acknowledged.
pub(super) async fn append(log: &SledLog, entries: Vec<StoredEntry>) -> Result<(), StorageError> {
    let (done, acknowledged) = tokio::sync::oneshot::channel();
    log.append(entries, Box::new(move |result| drop(done.send(result)))).await?;
    acknowledged.await.unwrap()
}

pub(super) async fn all(log: &SledLog) -> Vec<StoredEntry> {
    log.read(0..u64::MAX, usize::MAX).await.unwrap()
}

/// Controls the outcome of each sync.
#[derive(Clone)]
pub(super) struct ControlledSync {
    inner: Arc<Inner>,
}

struct Inner {
    syncs: AtomicU64,
    mode: Mutex<SyncMode>,
    changed: Condvar,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SyncMode {
    Succeed,
    Block,
    Fail(i32),
}

impl ControlledSync {
    pub(super) fn new() -> Self {
        let inner =
            Inner { syncs: AtomicU64::new(0), mode: Mutex::new(SyncMode::Succeed), changed: Condvar::new() };
        Self { inner: Arc::new(inner) }
    }

    pub(super) fn set(&self, mode: SyncMode) {
        *self.inner.mode.lock().unwrap() = mode;
        self.inner.changed.notify_all();
    }

    /// Returns the number of successful syncs.
    pub(super) fn syncs(&self) -> u64 {
        self.inner.syncs.load(Ordering::SeqCst)
    }
}

struct ControlledFile {
    file: File,
    sync: ControlledSync,
}

impl SyncFile for ControlledFile {
    fn sync_data(&mut self) -> io::Result<()> {
        let mode = self.sync.inner.mode.lock().unwrap();
        let mode = self.sync.inner.changed.wait_while(mode, |mode| *mode == SyncMode::Block).unwrap();
        if let SyncMode::Fail(errno) = *mode {
            return Err(io::Error::from_raw_os_error(errno));
        }
        self.file.sync_data()?;
        self.sync.inner.syncs.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }
}

/// Records the results passed to completions, in call order.
pub(super) struct Completions<T> {
    sender: mpsc::Sender<T>,
    receiver: mpsc::Receiver<T>,
}

impl<T: Send + 'static> Completions<T> {
    pub(super) fn new() -> Self {
        let (sender, receiver) = mpsc::channel();
        Self { sender, receiver }
    }

    pub(super) fn with(
        &self,
        map_result: impl FnOnce(Result<(), StorageError>) -> T + Send + 'static,
    ) -> crate::storage::Completion {
        let sender = self.sender.clone();
        Box::new(move |result| sender.send(map_result(result)).unwrap())
    }

    pub(super) fn next(&self) -> T {
        self.receiver.recv_timeout(TIMEOUT).expect("completion callback should be called")
    }

    pub(super) fn is_empty(&self) -> bool {
        self.receiver.try_recv().is_err()
    }
}
