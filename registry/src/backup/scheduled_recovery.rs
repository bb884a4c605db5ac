//! Recovery deferred to the surviving node's next start.
//!
//! This is needed in Kubernetes pods, where the node process always has the data directory open.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use super::{BackupError, Survivor};
use crate::storage::StorageError;

/// A scheduled recovery expires after this long, because the cluster may have regained its quorum
/// in the meantime.
const EXPIRES_AFTER: Duration = Duration::from_secs(3_600);
/// The name of the marker file.
const FILE: &str = "recover-at-next-start";

/// Schedules [`Survivor::recover`] to run if the node starts within the next hour. Performs
/// blocking I/O.
///
/// Returns the path of the marker file. Deleting that file cancels the recovery.
///
/// # Errors
/// Fails if the directory does not belong to a cluster member, or on a storage error.
pub fn schedule_recovery(directory: &Path) -> Result<PathBuf, BackupError> {
    if !directory.join("identity").is_file() {
        return Err(BackupError::NoMember { directory: directory.to_owned() });
    }
    let file = directory.join(FILE);
    let written = File::create(&file).and_then(|_| sync(directory));
    written.map_err(StorageError::io("write", &file))?;
    Ok(file)
}

/// Runs a scheduled recovery, if there is one. Performs blocking I/O, and must be called on a
/// thread that belongs to a Tokio runtime.
pub(crate) fn recover_if_scheduled(directory: &Path) -> Result<(), BackupError> {
    let file = directory.join(FILE);
    let Ok(scheduled) = fs::metadata(&file).and_then(|file| file.modified()) else {
        return Ok(());
    };
    let remove =
        || fs::remove_file(&file).and_then(|()| sync(directory)).map_err(StorageError::io("remove", &file));
    if scheduled.elapsed().is_ok_and(|age| age > EXPIRES_AFTER) {
        tracing::warn!(order = %file.display(), "ignoring a scheduled recovery that is more than an hour old");
        return Ok(remove()?);
    }
    let survivor = Survivor::examine(directory)?;
    let report = survivor.report().clone();
    let new = survivor.recover()?;
    tracing::warn!(
        former = %report.cluster, cluster = %new.cluster, last_log = %report.last_log, given_up = report.lost_voters.join(", "),
        devices = new.devices, "ran the scheduled recovery: created a new cluster from this node's data"
    );
    // Remove the marker file last. If the node crashes before this point, the next start repeats
    // the recovery on the new cluster.
    Ok(remove()?)
}

fn sync(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}
