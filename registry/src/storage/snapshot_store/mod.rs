//! Stores snapshot files, treating their contents as opaque. Files are written atomically and
//! verified when read, and only the newest is kept.
//!
//! Each snapshot is a file named `<index>-<term>-<leader>.snapshot`. It has a header with the
//! format version, length and CRC-32C, followed by the body.

mod failures;
mod head;
mod reader;
#[cfg(test)]
mod tests;
mod writer;

use std::{
    fs::{self, File},
    io::{self, BufReader},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use parking_lot::Mutex;

use self::{failures::Failures, head::Head, reader::Cursor};
pub use self::{reader::SnapshotReader, writer::SnapshotWriter};
use super::{DataDir, StorageError, StoredLogId, atomic_file, data_dir, seal::SealError};

const SUFFIX: &str = ".snapshot";

/// The snapshots in a data directory. Cheap to clone. Methods may perform blocking I/O.
#[derive(Debug, Clone)]
pub struct SnapshotStore {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    dir: DataDir,
    path: PathBuf,
    /// The snapshot directory, kept open so that a finished snapshot can be published even if the
    /// process has run out of file descriptors.
    directory: File,
    newest: Mutex<Option<SnapshotFile>>,
    failures: Failures,
    /// A counter for naming temporary files.
    begun: AtomicU64,
}

/// A complete snapshot. It remains readable while a clone exists, even after a newer snapshot has
/// replaced it.
#[derive(Debug, Clone)]
pub struct SnapshotFile {
    dir: DataDir,
    at: StoredLogId,
    head: Head,
    /// Kept open, because the file may be unlinked before it is read.
    file: Arc<File>,
}

impl SnapshotStore {
    /// Opens the store, verifies the newest snapshot, and deletes older and incomplete ones.
    ///
    /// # Errors
    /// Returns [`StorageError::Damaged`] if the newest snapshot is corrupt,
    /// [`StorageError::UnknownFormat`] if a newer version wrote it, and [`StorageError::Io`] if it
    /// cannot be read.
    pub fn open(dir: &DataDir) -> Result<Self, StorageError> {
        let path = dir.snapshots_path();
        data_dir::create_inside(&path)?;
        let newest = newest(dir, &path)?;
        let inner = Inner {
            dir: dir.clone(),
            directory: File::open(&path).map_err(StorageError::io("open", &path))?,
            path,
            newest: Mutex::new(newest.clone()),
            failures: Failures::default(),
            begun: AtomicU64::new(0),
        };
        let store = Self { inner: Arc::new(inner) };
        store.remove_all_but(newest.as_ref().map(SnapshotFile::path));
        Ok(store)
    }

    /// Returns the newest complete snapshot.
    pub fn newest(&self) -> Option<SnapshotFile> {
        self.inner.newest.lock().clone()
    }

    /// Starts writing a snapshot to a temporary file.
    ///
    /// # Errors
    /// Fails if the file cannot be created.
    pub fn begin(&self) -> Result<SnapshotWriter, StorageError> {
        let number = self.inner.begun.fetch_add(1, Ordering::Relaxed);
        let tmp = atomic_file::tmp_path(&self.inner.path.join(format!("begun-{number}")));
        SnapshotWriter::create(self, tmp)
    }

    pub(crate) fn failures(&self) -> &Failures {
        &self.inner.failures
    }

    /// Makes a published file the newest snapshot, unless a newer one exists, and deletes the older
    /// of the two.
    fn adopt(&self, file: &SnapshotFile) {
        let mut newest = self.inner.newest.lock();
        let older = match &*newest {
            Some(current) if current.at.index > file.at.index => file.path(),
            Some(current) if current.path() != file.path() => {
                let older = current.path();
                *newest = Some(file.clone());
                older
            }
            Some(_) | None => {
                *newest = Some(file.clone());
                return;
            }
        };
        remove(&older);
    }

    fn remove_all_but(&self, keep: Option<PathBuf>) {
        let Ok(names) = fs::read_dir(&self.inner.path) else { return };
        names
            .flatten()
            .map(|name| name.path())
            .filter(|path| Some(path) != keep.as_ref())
            .for_each(|path| remove(&path));
    }
}

/// Deletes a file. A failure is only logged, because the next start retries.
fn remove(path: &Path) {
    if let Err(error) = fs::remove_file(path) {
        tracing::warn!(path = %path.display(), %error, "failed to remove an old snapshot");
    }
}

fn newest(dir: &DataDir, path: &Path) -> Result<Option<SnapshotFile>, StorageError> {
    let names = fs::read_dir(path).map_err(StorageError::io("list", path))?;
    let newest =
        names.flatten().filter_map(|name| parse(name.file_name().to_str()?)).max_by_key(|at| (at.index, *at));
    newest.map(|at| SnapshotFile::check(dir, at)).transpose()
}

fn path_of(dir: &DataDir, at: StoredLogId) -> PathBuf {
    dir.snapshots_path().join(format!("{:020}-{}-{}{SUFFIX}", at.index, at.term, at.leader))
}

fn parse(name: &str) -> Option<StoredLogId> {
    let mut numbers = name.strip_suffix(SUFFIX)?.split('-').map(|number| number.parse().ok());
    let (index, term, leader) = (numbers.next()??, numbers.next()??, numbers.next()??);
    numbers.next().is_none().then_some(StoredLogId { term, leader, index })
}

impl SnapshotFile {
    fn new(store: &SnapshotStore, at: StoredLogId, head: Head, file: Arc<File>) -> Self {
        Self { dir: store.inner.dir.clone(), at, head, file }
    }

    /// Opens a snapshot and verifies it by reading the whole file.
    fn check(dir: &DataDir, at: StoredLogId) -> Result<Self, StorageError> {
        let path = path_of(dir, at);
        let opened = File::open(&path).map_err(StorageError::io("open", &path))?;
        let head = Head { body_bytes: 0, checksum: 0 };
        let mut file = Self { dir: dir.clone(), at, head, file: Arc::new(opened) };
        let mut body = BufReader::new(Cursor::new(&file.file));
        file.head = file.read_head(&mut body)?;
        let mut reader = SnapshotReader::new(body, file.clone());
        match io::copy(&mut reader, &mut io::sink()) {
            Ok(_) => Ok(file),
            Err(error) => match error.downcast::<StorageError>() {
                Ok(damaged) => Err(damaged),
                Err(error) => Err(StorageError::io("read", &path)(error)),
            },
        }
    }

    fn read_head(&self, file: &mut BufReader<Cursor>) -> Result<Head, StorageError> {
        match Head::read(file).map_err(StorageError::io("read", &self.path()))? {
            Ok(head) => Ok(head),
            Err(SealError::Format(found)) => {
                Err(StorageError::UnknownFormat { path: self.path(), found, known: head::FORMAT })
            }
            Err(error) => Err(self.damaged(error.describe())),
        }
    }

    /// Returns the id of the last log entry included in the snapshot.
    pub fn at(&self) -> StoredLogId {
        self.at
    }

    pub fn path(&self) -> PathBuf {
        path_of(&self.dir, self.at)
    }

    /// Returns the CRC-32C of the body.
    pub fn checksum(&self) -> u32 {
        self.head.checksum
    }

    pub fn body_bytes(&self) -> u64 {
        self.head.body_bytes
    }

    /// Opens the body for reading. The contents are only known to be intact once the reader reaches
    /// the end without an error.
    ///
    /// # Errors
    /// Fails if the file cannot be read or its header is corrupt.
    pub fn open(&self) -> Result<SnapshotReader, StorageError> {
        let mut file = BufReader::new(Cursor::new(&self.file));
        if self.read_head(&mut file)? != self.head {
            return Err(self.damaged("its header has changed".to_owned()));
        }
        Ok(SnapshotReader::new(file, self.clone()))
    }

    fn damaged(&self, detail: String) -> StorageError {
        self.dir.damaged("the snapshot", format!("in {}, {detail}", self.path().display()))
    }
}
