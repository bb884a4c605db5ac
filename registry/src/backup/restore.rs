//! Creates a new cluster from a backup.

use std::path::PathBuf;

use super::{BackupError, BackupFile, NewCluster, new_cluster::SourceCluster};
use crate::{
    model::node::Addresses,
    storage::{DataDir, StoredLogId, incoming},
};

/// The node that becomes the first member of the restored cluster.
#[derive(Debug, Clone)]
pub struct RestoreTarget {
    /// Created if it does not exist.
    pub data_dir: PathBuf,
    pub name: String,
    /// May be empty, because the node registers its address when it starts.
    pub peer_addr: String,
}

/// Restores `backup` into an empty data directory as a new single-voter cluster. Devices are kept;
/// sessions and nodes are dropped. Performs blocking I/O.
///
/// Other nodes join the new cluster with empty data directories. The operation is atomic: after a
/// crash the directory is either empty or complete.
///
/// # Errors
/// Fails if the directory is in use or not empty, or on a storage error.
pub fn restore(backup: &BackupFile, target: &RestoreTarget) -> Result<NewCluster, BackupError> {
    let dir = DataDir::open(&target.data_dir, &target.name)?;
    if let Some(found) = incoming::first_content(&dir)? {
        return Err(BackupError::NotEmpty { directory: dir.path().to_owned(), found });
    }
    let (built, new) = build(backup, target)?;
    incoming::publish(&dir, built, new.cluster)?;
    Ok(new)
}

/// Like [`restore`], but for a data directory that may be in use. The restored cluster is staged
/// and takes effect the next time a node opens the directory, which archives the previous contents.
///
/// # Errors
/// Fails if another restore is already staged, or on a storage error.
pub fn restore_at_next_start(backup: &BackupFile, target: &RestoreTarget) -> Result<NewCluster, BackupError> {
    if let Some(found) = incoming::pending(&target.data_dir)? {
        return Err(BackupError::Waiting { found });
    }
    let (built, new) = build(backup, target)?;
    incoming::publish_at_next_open(&target.data_dir, built, new.cluster)?;
    Ok(new)
}

/// Builds the new cluster in a staging directory inside the target directory.
fn build(backup: &BackupFile, target: &RestoreTarget) -> Result<(DataDir, NewCluster), BackupError> {
    let at = backup.manifest().to_proto().last_log_id.unwrap_or_default();
    let origin = SourceCluster {
        scan: backup.scan(),
        last_log_id: StoredLogId { term: at.term, leader: at.leader, index: at.index },
        name: &target.name,
        addresses: Addresses { peer: target.peer_addr.clone(), ..Addresses::default() },
    };
    let built = incoming::begin(&target.data_dir, &target.name)?;
    let new = origin.found(&built, &mut backup.body()?)?;
    Ok((built, new))
}
