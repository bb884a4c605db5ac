//! Crash-safe replacement of a data directory's contents, used by restore and recovery.
//!
//! The new contents are built in `incoming.tmp/`. Renaming that to `incoming-<cluster>/` is the
//! commit point. Then, for each entry in `PARTS`, the old file or directory is moved to
//! `before-<cluster>/` and the new one is moved into its place. After a crash, the next process
//! that opens the directory completes the moves.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use super::{DataDir, StorageError, atomic_file, data_dir};
use crate::model::ids::ClusterId;

const BUILDING: &str = "incoming.tmp";
const READY: &str = "incoming-";
const PARTS: [&str; 4] = ["snapshots", "log.mark", "log", "identity"];
/// Entries that an empty data directory may contain: the lock, an abandoned attempt, and a
/// directory created by the file system.
const IGNORED: [&str; 3] = ["lock", BUILDING, "lost+found"];

/// Creates the staging directory, discarding any earlier attempt.
pub(crate) fn begin(directory: &Path, node: &str) -> Result<DataDir, StorageError> {
    let path = directory.join(BUILDING);
    if path.exists() {
        fs::remove_dir_all(&path).map_err(StorageError::io("remove", &path))?;
    }
    DataDir::open(&path, node)
}

/// Replaces the contents of `dir` with the staged data of `cluster`. All stores in `built` must be
/// closed.
pub(crate) fn publish(dir: &DataDir, built: DataDir, cluster: ClusterId) -> Result<(), StorageError> {
    publish_at_next_open(dir.path(), built, cluster)?;
    finish(dir.path())
}

/// Like [`publish`], but defers the replacement until the directory is next opened, because another
/// process may be using it.
pub(crate) fn publish_at_next_open(
    directory: &Path,
    built: DataDir,
    cluster: ClusterId,
) -> Result<(), StorageError> {
    let path = built.path().to_owned();
    drop(built);
    let lock = path.join("lock");
    fs::remove_file(&lock).map_err(StorageError::io("remove", &lock))?;
    atomic_file::sync_dir(&path)?;
    atomic_file::publish(&path, &directory.join(format!("{READY}{cluster}")))
}

/// Returns the path of staged data that takes effect when the directory is next opened.
pub(crate) fn pending(directory: &Path) -> Result<Option<PathBuf>, StorageError> {
    let ready = names(directory)?.into_iter().find(|name| name.starts_with(READY));
    Ok(ready.map(|name| directory.join(name)))
}

/// Completes a committed replacement, if there is one. The directory must be locked.
pub(super) fn finish(directory: &Path) -> Result<(), StorageError> {
    for name in names(directory)? {
        if let Some(cluster) = name.strip_prefix(READY) {
            replace(directory, &directory.join(&name), &archive_path(directory, cluster))?;
        }
    }
    Ok(())
}

fn replace(directory: &Path, incoming: &Path, archive: &Path) -> Result<(), StorageError> {
    for part in PARTS {
        let (new, current) = (incoming.join(part), directory.join(part));
        if !new.exists() {
            continue;
        }
        if current.exists() {
            data_dir::create_inside(archive)?;
            rename(&current, &archive.join(part))?;
            atomic_file::sync_dir(archive)?;
        }
        rename(&new, &current)?;
        atomic_file::sync_dir(directory)?;
    }
    fs::remove_dir_all(incoming).map_err(StorageError::io("remove", incoming))?;
    atomic_file::sync_dir(directory)
}

/// Returns the first entry that makes the directory non-empty, if any.
pub(crate) fn first_content(dir: &DataDir) -> Result<Option<PathBuf>, StorageError> {
    let names = names(dir.path())?;
    Ok(names.into_iter().find(|name| !IGNORED.contains(&name.as_str())).map(|name| dir.path().join(name)))
}

/// Returns the directory with the data that `cluster` replaced, if there was any.
pub(crate) fn archive(dir: &DataDir, cluster: ClusterId) -> Option<PathBuf> {
    Some(archive_path(dir.path(), &cluster.to_string())).filter(|path| path.is_dir())
}

fn archive_path(directory: &Path, cluster: &str) -> PathBuf {
    directory.join(format!("before-{cluster}"))
}

fn names(directory: &Path) -> Result<Vec<String>, StorageError> {
    let listed = fs::read_dir(directory).and_then(|names| names.collect::<Result<Vec<_>, io::Error>>());
    let names = listed.map_err(StorageError::io("list", directory))?;
    Ok(names.iter().map(|name| name.file_name().to_string_lossy().into_owned()).collect())
}

fn rename(from: &Path, to: &Path) -> Result<(), StorageError> {
    fs::rename(from, to).map_err(StorageError::io("rename", from))
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: ClusterId = ClusterId(7);

    fn fill(dir: &DataDir, content: &str) {
        for part in ["snapshots", "log"] {
            fs::create_dir(dir.path().join(part)).unwrap();
            fs::write(dir.path().join(part).join("file"), content).unwrap();
        }
        fs::write(dir.mark_path(), content).unwrap();
        fs::write(dir.identity_path(), content).unwrap();
    }

    fn content(directory: &Path) -> [String; 4] {
        let read = |path: &str| fs::read_to_string(directory.join(path)).unwrap();
        ["snapshots/file", "log/file", "log.mark", "identity"].map(read)
    }

    #[test]
    fn interrupted_replacement_completes_at_next_open() {
        // Simulate a crash after each possible number of renames.
        for moved in 0..=PARTS.len() * 2 {
            let root = tempfile::tempdir().unwrap();
            let dir = DataDir::open(root.path(), "n1").unwrap();
            let directory = dir.path().to_owned();
            fill(&dir, "old");
            fill(&begin(dir.path(), "n1").unwrap(), "new");
            drop(dir);
            let (ready, archive) =
                (directory.join(format!("{READY}{CLUSTER}")), archive_path(&directory, &CLUSTER.to_string()));
            fs::rename(directory.join(BUILDING), &ready).unwrap();
            for step in 0..moved {
                let part = PARTS[step / 2];
                fs::create_dir_all(&archive).unwrap();
                match step % 2 {
                    0 => fs::rename(directory.join(part), archive.join(part)).unwrap(),
                    _ => fs::rename(ready.join(part), directory.join(part)).unwrap(),
                }
            }
            let dir = DataDir::open(&directory, "n1").unwrap();
            assert_eq!(
                content(dir.path()),
                ["new"; 4],
                "wrong directory content after a crash at step {moved}"
            );
            assert_eq!(content(&archive), ["old"; 4], "wrong archive content after a crash at step {moved}");
            assert!(!ready.exists());
        }
    }

    #[test]
    fn incomplete_new_content_is_ignored() {
        let root = tempfile::tempdir().unwrap();
        let dir = DataDir::open(root.path(), "n1").unwrap();
        fill(&dir, "old");
        fill(&begin(dir.path(), "n1").unwrap(), "new");
        drop(dir);
        let dir = DataDir::open(root.path(), "n1").unwrap();
        assert_eq!(content(dir.path()), ["old"; 4]);
        let again = begin(dir.path(), "n1").unwrap();
        assert!(first_content(&again).unwrap().is_none(), "incomplete earlier attempt should be removed");
    }

    #[test]
    fn first_content_distinguishes_empty_from_non_empty_directory() {
        let root = tempfile::tempdir().unwrap();
        let dir = DataDir::open(root.path(), "n1").unwrap();
        fs::create_dir(root.path().join("lost+found")).unwrap();
        assert!(first_content(&dir).unwrap().is_none());
        fs::write(root.path().join("notes"), "mine").unwrap();
        assert!(first_content(&dir).unwrap().unwrap().ends_with("notes"));
    }
}
