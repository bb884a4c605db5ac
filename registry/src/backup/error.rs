//! Errors of backup, restore and recovery. The messages are shown to operators.

use std::path::PathBuf;

use thiserror::Error;

use crate::{codec::CodecError, handle::ReadError, model::snapshot::RestoreError, storage::StorageError};

/// Error returned when a node cannot create a backup.
#[derive(Debug, Error)]
pub enum SaveError {
    /// The node has not joined a cluster yet.
    #[error("this node has not joined a cluster yet")]
    NoCluster,
    /// The node could not confirm with the leader that it has every acknowledged change.
    #[error("{0}; a stale backup works without a leader, but may lack the latest changes")]
    Read(#[from] ReadError),
    /// The limit on concurrent backups is reached.
    #[error("too many concurrent backups on this node: try again later")]
    Busy,
    #[error("failed to build the snapshot: {0}")]
    Build(String),
    #[error("failed to read the snapshot: {0}")]
    Snapshot(String),
}

/// Error returned when a backup cannot be restored or a cluster cannot be recovered.
#[derive(Debug, Error)]
pub enum BackupError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The backup file is corrupt.
    #[error("the backup {path} is damaged: {corruption}; use a different backup", path = path.display())]
    Damaged { path: PathBuf, corruption: Corruption },
    /// The target directory is not empty.
    #[error(
        "{directory} is not empty (it contains {found}): restore the backup into an empty directory",
        directory = directory.display(),
        found = found.display()
    )]
    NotEmpty {
        directory: PathBuf,
        /// The first entry found in the directory.
        found: PathBuf,
    },
    /// An earlier restore is already staged for the node's next start.
    #[error(
        "a restore is already staged in {found}: start the node to apply it, or remove that directory",
        found = found.display()
    )]
    Waiting {
        /// The directory with the staged data.
        found: PathBuf,
    },
    /// The directory does not contain the data of a cluster member.
    #[error("{directory} contains no cluster data: there is nothing to recover", directory = directory.display())]
    NoMember { directory: PathBuf },
    /// There is a gap between the snapshot and the log, or a log entry cannot be applied.
    #[error("the log of {directory} {problem}", directory = directory.display())]
    Log { directory: PathBuf, problem: String },
    /// Epochs, indexes or node ids would overflow. Each restore skips a large range of epochs and
    /// indexes.
    #[error("the cluster has run out of {0}")]
    Exhausted(&'static str),
}

/// The way in which a backup file is corrupt.
#[derive(Debug, Error)]
pub enum Corruption {
    /// The file does not start with the magic bytes.
    #[error("it does not start with a backup header")]
    NoBackup,
    /// The checksummed frame that contains the manifest is invalid.
    #[error("invalid header: {0}")]
    Head(String),
    #[error("invalid manifest: {0}")]
    Manifest(#[from] CodecError),
    /// The file length does not match the manifest.
    #[error("expected {expected} bytes, found {found}")]
    Length { expected: u64, found: u64 },
    /// The SHA-256 of the body does not match the manifest.
    #[error("the SHA-256 of its body does not match the manifest")]
    Checksum,
    /// A record cannot be decoded, or is inconsistent with earlier records.
    #[error(transparent)]
    Records(#[from] RestoreError),
    /// A record count does not match the manifest.
    #[error("the number of {0} does not match the manifest")]
    Counts(&'static str),
}
