//! Storage errors. The messages are intended for operators.

use std::{
    fmt, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use thiserror::Error;

/// A storage error. Cheap to clone, because every operation waiting on the log writer receives the
/// same error.
#[derive(Debug, Clone, Error)]
pub enum StorageError {
    /// A file system operation failed.
    #[error("cannot {action} {path}: {source}", path = path.display())]
    Io {
        /// The operation that failed, as a verb phrase.
        action: &'static str,
        path: PathBuf,
        source: Arc<io::Error>,
    },
    /// sled returned an error or panicked.
    #[error("the log's storage engine failed: {0}")]
    Engine(String),
    /// Another process holds the lock on the data directory.
    #[error(
        "the data directory {path} is in use by another process: stop that process, or use a different \
         directory",
        path = path.display()
    )]
    InUse { path: PathBuf },
    /// Stored data is corrupt or missing.
    #[error("{0}")]
    Damaged(Box<Damage>),
    /// A file has a format version that this build does not support.
    #[error(
        "{path} has format {found}, but this version supports format {known}: it was written by a newer \
         version; upgrade to read it",
        path = path.display()
    )]
    UnknownFormat {
        path: PathBuf,
        found: u32,
        /// The newest supported format version.
        known: u32,
    },
    /// An entry is larger than [`crate::limits::LOG_ENTRY_BYTES`].
    #[error("a log entry is too large: {bytes} bytes, the limit is {limit}")]
    EntryTooLarge { bytes: usize, limit: usize },
    /// An append did not directly follow the last entry.
    #[error("log entry appended out of order: expected index {expected}, found {found}")]
    OutOfOrder { expected: u64, found: u64 },
    /// An earlier operation failed with this error. The store acknowledges no further writes, and
    /// the process must stop.
    #[error("the log store has failed: {0}")]
    Poisoned(Arc<StorageError>),
    #[error("the log store is closed")]
    Closed,
}

impl StorageError {
    pub(crate) fn io(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::Io { action, path, source: Arc::new(source) }
    }
}

impl From<sled::Error> for StorageError {
    fn from(error: sled::Error) -> Self {
        match error {
            sled::Error::Io(source) => {
                Self::Io { action: "access the files of", path: "the log".into(), source: Arc::new(source) }
            }
            other => Self::Engine(other.to_string()),
        }
    }
}

impl From<StorageError> for io::Error {
    fn from(error: StorageError) -> Self {
        Self::other(error)
    }
}

/// Describes corruption in a data directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Damage {
    /// The corrupt part, such as "the log" or "the vote".
    pub part: String,
    pub detail: String,
    /// The name of the node that owns the directory.
    pub node: String,
    pub directory: PathBuf,
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{part} of node {node} is damaged: {detail}. The node cannot start, because it may have lost \
             votes or entries that its peers rely on. Restore the data directory {directory} from an exact \
             copy, or remove node {node} from the cluster (rollcall nodes remove {node}), then start it with \
             an empty data directory and run `rollcall nodes admit {node}`",
            part = self.part,
            detail = self.detail,
            node = self.node,
            directory = self.directory.display()
        )
    }
}
