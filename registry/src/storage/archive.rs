//! Prepares the data directory of a former member for reuse, by archiving or deleting its data.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::{SystemTime, UNIX_EPOCH},
};

use rollcall_proto::storage::NodeIdentity;

use super::{DataDir, StorageError, atomic_file, identity};

/// What happened to the data of a former member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RemovedData {
    /// The node was removed by an operator, and its data was moved to this directory.
    Archived(PathBuf),
    /// The node left voluntarily, and its data was deleted.
    Deleted,
}

/// Resets the data directory of a former member. Returns `None`, and does nothing, if the node is
/// not marked as removed.
///
/// A removed node's data is moved to `removed-<node id>-<Unix time>`; the data of a node that left
/// voluntarily is deleted. The directory then gets a new identity with `was_member` set, so that
/// the node joins rather than founding another cluster.
///
/// The archive is a subdirectory, because the data directory may be a mount point. The identity is
/// replaced last, so that the next start resumes after a crash. Archives are never deleted
/// automatically.
///
/// # Errors
/// Fails on an I/O error or a corrupt identity file.
pub fn archive_removed_data(dir: &DataDir, new_name: &str) -> Result<Option<RemovedData>, StorageError> {
    let Some(identity) = identity::load(dir)?.filter(|identity| identity.removed) else {
        return Ok(None);
    };
    let newcomer = NodeIdentity { was_member: true, ..identity::new(new_name) };
    if identity.left {
        data(dir).iter().try_for_each(|path| delete(path))?;
        identity::save(dir, &newcomer)?;
        return Ok(Some(RemovedData::Deleted));
    }
    let seconds = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
    let archive = free_name(dir.path(), &format!("removed-{}-{seconds}", identity.node_id));
    fs::create_dir(&archive).map_err(StorageError::io("create", &archive))?;
    atomic_file::sync_dir(dir.path())?;
    data(dir).iter().try_for_each(|path| move_into(path, &archive))?;
    identity::save_in(&archive, &identity)?;
    identity::save(dir, &newcomer)?;
    Ok(Some(RemovedData::Archived(archive)))
}

/// Returns the paths of a node's data, excluding its identity.
fn data(dir: &DataDir) -> [PathBuf; 3] {
    [dir.log_path(), dir.mark_path(), dir.snapshots_path()]
}

fn delete(path: &Path) -> Result<(), StorageError> {
    let deleted = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    match deleted {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(StorageError::io("delete", path)(error)),
        _ => atomic_file::sync_dir(path.parent().unwrap_or(path)),
    }
}

/// Returns an unused path, so that the archives of two removals within one second do not overwrite
/// each other.
fn free_name(directory: &Path, name: &str) -> PathBuf {
    let numbered = (0..).map(|number| match number {
        0 => directory.join(name),
        _ => directory.join(format!("{name}.{number}")),
    });
    numbered.into_iter().find(|path| !path.exists()).unwrap_or_else(|| directory.join(name))
}

fn move_into(path: &Path, archive: &Path) -> Result<(), StorageError> {
    let (Some(name), true) = (path.file_name(), path.exists()) else {
        return Ok(());
    };
    fs::rename(path, archive.join(name)).map_err(StorageError::io("move into the archive", path))?;
    atomic_file::sync_dir(archive)?;
    atomic_file::sync_dir(path.parent().unwrap_or(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn archive_removed_data(dir: &DataDir) -> Option<RemovedData> {
        super::archive_removed_data(dir, "new").unwrap()
    }

    /// Returns whether the directory contains only the identity of a new node.
    fn has_only_new_identity(dir: &DataDir) -> bool {
        let identity = identity::load(dir).unwrap().unwrap();
        identity.name == "new" && identity.was_member && identity.node_id == 0 && !dir.log_path().exists()
    }

    fn directory(removed: bool, left: bool) -> (tempfile::TempDir, DataDir) {
        let directory = tempfile::tempdir().unwrap();
        let dir = DataDir::open(directory.path(), "n1").unwrap();
        let identity =
            NodeIdentity { name: "n1".to_owned(), node_id: 7, removed, left, ..NodeIdentity::default() };
        identity::save(&dir, &identity).unwrap();
        fs::create_dir(dir.log_path()).unwrap();
        fs::write(dir.log_path().join("db"), b"entries").unwrap();
        (directory, dir)
    }

    #[test]
    fn removed_node_data_is_fully_archived() {
        let (_folder, dir) = directory(true, false);
        let archive = archived(&dir);
        assert_eq!(fs::read(archive.join("log").join("db")).unwrap(), b"entries");
        assert!(archive.join("identity").exists() && has_only_new_identity(&dir));
        assert!(archive_removed_data(&dir).is_none(), "new node's data directory should not be archived");
    }

    fn archived(dir: &DataDir) -> PathBuf {
        match archive_removed_data(dir) {
            Some(RemovedData::Archived(archive)) => archive,
            other => panic!("data was not archived: {other:?}"),
        }
    }

    #[test]
    fn departed_node_data_is_deleted_but_older_archive_remains() {
        let (directory, dir) = directory(true, true);
        fs::create_dir(directory.path().join("removed-3-1")).unwrap();
        assert_eq!(archive_removed_data(&dir), Some(RemovedData::Deleted));
        assert!(has_only_new_identity(&dir));
        assert!(directory.path().join("removed-3-1").exists());
        assert!(archive_removed_data(&dir).is_none(), "emptied data directory should be treated as new");
    }

    #[test]
    fn member_data_is_not_archived() {
        let (_folder, dir) = directory(false, false);
        assert!(archive_removed_data(&dir).is_none());
        assert!(dir.log_path().join("db").exists());
    }

    #[test]
    fn interrupted_archiving_completes_at_next_start() {
        let (_folder, dir) = directory(true, false);
        fs::remove_dir_all(dir.log_path()).unwrap();
        let archive = archived(&dir);
        assert!(archive.join("identity").exists() && has_only_new_identity(&dir));
    }
}
