//! The node's data directory, which contains its identity, the Raft log and the snapshots. No other
//! module depends on sled.
//!
//! Everything on disk is checksummed and carries a format version. A node refuses to start if
//! acknowledged data is missing or corrupt, because it could otherwise violate Raft's guarantees.
//! See [`DataDir`] for the layout.
//!
//! Log entries are opaque bytes here. [`crate::raft::log::storage`] adapts the log for openraft.

mod archive;
mod atomic_file;
pub mod backend;
pub mod data_dir;
pub mod error;
pub mod identity;
pub(crate) mod incoming;
pub mod keyspaces;
mod log_size;
pub mod memory;
mod node_log;
pub(crate) mod seal;
pub mod sled_log;
pub mod snapshot_store;
pub mod stored;

pub use archive::{RemovedData, archive_removed_data};
pub use backend::{Completion, LogBackend};
pub use data_dir::DataDir;
pub use error::{Damage, StorageError};
pub use memory::{MemoryDisk, MemoryLog};
pub(crate) use node_log::NodeLog;
pub use sled_log::SledLog;
pub use snapshot_store::{SnapshotFile, SnapshotStore, SnapshotWriter};
pub use stored::{LogState, StoredEntry, StoredLogId, StoredVote};
