//! Backup, restore and recovery from quorum loss.
//!
//! A backup is a Raft snapshot (a sequence of `rollcall.storage.v1` records) preceded by a
//! [`Manifest`]. Restoring a backup and recovering from a surviving node's data directory share one
//! procedure:
//!
//! 1. Scan the records to validate them and find the highest node id and epoch.
//! 2. Rewrite them for a new cluster, with a new cluster id and token key, a single voter and no
//!    sessions. Log indexes, epochs and node ids continue above those of the old cluster.
//! 3. Build a data directory from the result in a staging area, then move it into place.
//!
//! The result is an ordinary data directory of a single-voter cluster, which needs no special
//! handling at startup. Other nodes join it with empty data directories.

mod error;
mod file;
mod hashing_reader;
mod manifest;
mod new_cluster;
mod record_scan;
mod recover;
pub mod restore;
mod rewriter;
mod save;
mod scheduled_recovery;
#[cfg(test)]
mod tests;

pub use error::{BackupError, Corruption, SaveError};
pub use file::{BackupFile, with_setup};
pub use manifest::Manifest;
pub use new_cluster::NewCluster;
pub use recover::{Survivor, SurvivorReport};
pub use restore::{RestoreTarget, restore, restore_at_next_start};
pub use save::{Backup, BackupInfo, Freshness};
pub(crate) use scheduled_recovery::recover_if_scheduled;
pub use scheduled_recovery::schedule_recovery;
