//! The startup error type.

use thiserror::Error;

use crate::storage::StorageError;

/// Error returned when a node cannot start. The messages are intended for operators.
#[derive(Debug, Error)]
pub enum StartError {
    /// The data directory cannot be used.
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error("failed to read the newest snapshot: {0}")]
    Snapshot(std::io::Error),
    /// The configuration is invalid.
    #[error("{0}")]
    Config(String),
    /// The node and the cluster or data directory are incompatible.
    #[error("{0}")]
    Refused(String),
    /// Raft failed to start.
    #[error("failed to start consensus: {0}")]
    Consensus(String),
}
