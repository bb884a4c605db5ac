//! Errors of backup, restore and recovery. The messages are shown to operators.

use std::path::PathBuf;

use thiserror::Error;

use crate::{codec::CodecError, handle::ReadError, model::snapshot::RestoreError, storage::StorageError};

/// Error returned when a node cannot create a backup.
#[derive(Debug, Error)]
pub enum SaveError {
    /// The node has not joined a cluster yet.
    #[error("this node belongs to no cluster yet")]
    NoCluster,
    /// The node could not confirm with the leader that it has every acknowledged change.
    #[error("{0}; a stale backup needs no leader, and may lack the last changes")]
    Read(#[from] ReadError),
    /// The limit on concurrent backups is reached.
    #[error("this node makes as many backups as it can at once")]
    Busy,
    #[error("the snapshot could not be built: {0}")]
    Build(String),
    #[error("the snapshot cannot be read: {0}")]
    Snapshot(String),
}

/// Error returned when a backup cannot be restored or a cluster cannot be recovered.
#[derive(Debug, Error)]
pub enum BackupError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The backup file is corrupt.
    #[error("the backup {path} is damaged: {corruption}; use another one", path = path.display())]
    Damaged { path: PathBuf, corruption: Corruption },
    /// The target directory is not empty.
    #[error(
        "{folder} is not empty, it holds {found}: a backup is restored only into an empty folder",
        folder = folder.display(),
        found = found.display()
    )]
    NotEmpty {
        folder: PathBuf,
        /// The first entry found in the directory.
        found: PathBuf,
    },
    /// An earlier restore is already staged for the node's next start.
    #[error(
        "{found} waits for the next start of its node already: start the node, or remove that folder",
        found = found.display()
    )]
    Waiting {
        /// The directory with the staged data.
        found: PathBuf,
    },
    /// The directory does not contain the data of a cluster member.
    #[error("{folder} holds no member of a cluster: there is nothing to recover", folder = folder.display())]
    NoMember { folder: PathBuf },
    /// There is a gap between the snapshot and the log, or a log entry cannot be applied.
    #[error("the log of {folder} {problem}", folder = folder.display())]
    Log { folder: PathBuf, problem: String },
    /// Epochs, indexes or node ids would overflow. Each restore skips a large range of epochs and
    /// indexes.
    #[error("the cluster's {0} are used up")]
    Exhausted(&'static str),
}

/// The way in which a backup file is corrupt.
#[derive(Debug, Error)]
pub enum Corruption {
    /// The file does not start with the magic bytes.
    #[error("it is no backup, or its beginning is lost")]
    NoBackup,
    /// The sealed record that contains the manifest is invalid.
    #[error("its head cannot be read: {0}")]
    Head(String),
    #[error("its manifest cannot be read: {0}")]
    Manifest(#[from] CodecError),
    /// The file length does not match the manifest.
    #[error("it has {found} bytes, {expected} were saved")]
    Length { expected: u64, found: u64 },
    /// The SHA-256 of the body does not match the manifest.
    #[error("the SHA-256 of its body is not the one that was saved")]
    Checksum,
    /// A record cannot be decoded, or is inconsistent with earlier records.
    #[error(transparent)]
    Records(#[from] RestoreError),
    /// A record count does not match the manifest.
    #[error("its {0} are not as many as it says")]
    Counts(&'static str),
}
