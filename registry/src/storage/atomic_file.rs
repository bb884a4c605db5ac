//! Atomic replacement of small files: write a temporary file, fsync it, rename it, then fsync the
//! directory.

use std::{
    fs::{self, File, OpenOptions},
    io::Write,
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
};

use super::error::StorageError;

/// Atomically replaces the file at `path`, with mode 0600.
pub(super) fn replace(path: &Path, content: &[u8]) -> Result<(), StorageError> {
    let tmp = tmp_path(path);
    let mut options = OpenOptions::new();
    let mut file = options
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(&tmp)
        .map_err(StorageError::io("create", &tmp))?;
    file.write_all(content).map_err(StorageError::io("write", &tmp))?;
    file.sync_all().map_err(StorageError::io("sync", &tmp))?;
    publish(&tmp, path)
}

/// Durably renames the already synced file `tmp` to `path`.
pub(super) fn publish(tmp: &Path, path: &Path) -> Result<(), StorageError> {
    let dir = path.parent().unwrap_or(Path::new("."));
    publish_in(&File::open(dir).map_err(StorageError::io("open", dir))?, tmp, path)
}

/// Like [`publish`], but uses an open directory handle, so that it works when the process has run
/// out of file descriptors.
pub(super) fn publish_in(dir: &File, tmp: &Path, path: &Path) -> Result<(), StorageError> {
    fs::rename(tmp, path).map_err(StorageError::io("rename", tmp))?;
    dir.sync_all().map_err(StorageError::io("sync the directory of", path))
}

/// Makes the entries of a directory durable.
pub(super) fn sync_dir(dir: &Path) -> Result<(), StorageError> {
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(StorageError::io("sync", dir))
}

/// Returns the temporary name under which `path` is written.
pub(super) fn tmp_path(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".tmp");
    name.into()
}
