//! The data directory: its layout, its permissions, and the lock that excludes other processes.

use std::{
    fs::{self, DirBuilder, File, OpenOptions, Permissions},
    io,
    os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
    sync::Arc,
};

use fs4::fs_std::FileExt;

use super::{
    atomic_file,
    error::{Damage, StorageError},
    identity, incoming,
};

const OWNER_ONLY: u32 = 0o700;
const OTHER_USERS: u32 = 0o007;

/// A node's data directory, which stays locked until the last clone is dropped.
///
/// | Name | Contents |
/// |---|---|
/// | `lock` | the lock file |
/// | `identity` | the node's name and ids, see [`super::identity`] |
/// | `log/` | the Raft log and vote, in sled |
/// | `log.mark` | the log's last acknowledged write, see `sled_log/watermark.rs` |
/// | `snapshots/` | see [`super::snapshot_store`] |
/// | `issuer-keys/` | the server's copy of the last fetched JWT key sets |
/// | `removed-*/` | the archived data of a removed node, see [`super::archive_removed_data`] |
/// | `incoming-*/`, `before-*/` | staged and replaced data of a restore, see `incoming.rs` |
#[derive(Debug, Clone)]
pub struct DataDir {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    path: PathBuf,
    node: String,
    lock: File,
}

impl Drop for Inner {
    /// Closing the file would not release the lock while a forked child still has a copy of the descriptor.
    fn drop(&mut self) {
        let _ = FileExt::unlock(&self.lock);
    }
}

impl DataDir {
    /// Opens and locks the data directory of the node called `node`, and completes any staged
    /// restore.
    ///
    /// A missing directory is created with mode 0700. An existing one has its permissions for other
    /// users removed.
    ///
    /// # Errors
    /// Returns [`StorageError::InUse`] if another process holds the lock, or [`StorageError::Io`]
    /// if the directory cannot be created or locked.
    pub fn open(path: &Path, node: &str) -> Result<Self, StorageError> {
        create(path)?;
        let path = path.canonicalize().map_err(StorageError::io("open", path))?;
        let lock = lock(&path)?;
        incoming::finish(&path)?;
        Ok(Self { inner: Arc::new(Inner { path, node: node.to_owned(), lock }) })
    }

    /// Returns the absolute path.
    pub fn path(&self) -> &Path {
        &self.inner.path
    }

    /// Returns the name of the node that owns the directory.
    pub fn node(&self) -> &str {
        &self.inner.node
    }

    pub fn identity_path(&self) -> PathBuf {
        self.inner.path.join(identity::FILE)
    }

    pub fn log_path(&self) -> PathBuf {
        self.inner.path.join("log")
    }

    /// Returns the path of the log's watermark file.
    pub fn mark_path(&self) -> PathBuf {
        self.inner.path.join("log.mark")
    }

    pub fn snapshots_path(&self) -> PathBuf {
        self.inner.path.join("snapshots")
    }

    /// Returns a value that changes if the identity file or the log is deleted, or if the log is
    /// replaced by a copy. The identity file's inode is not used, because every update replaces it.
    pub(crate) fn fingerprint(&self) -> io::Result<(bool, Option<u64>)> {
        let log = match fs::metadata(self.log_path().join("db")) {
            Ok(log) => Some(log.ino()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        Ok((self.identity_path().try_exists()?, log))
    }

    /// Builds the error for a corrupt `part` of the directory.
    pub(super) fn damaged(&self, part: &str, detail: String) -> StorageError {
        StorageError::Damaged(Box::new(Damage {
            part: part.to_owned(),
            detail,
            node: self.inner.node.clone(),
            directory: self.inner.path.clone(),
        }))
    }
}

fn create(path: &Path) -> Result<(), StorageError> {
    if path.is_dir() {
        make_private(path);
        return Ok(());
    }
    DirBuilder::new()
        .recursive(true)
        .mode(OWNER_ONLY)
        .create(path)
        .map_err(StorageError::io("create the data directory", path))?;
    match path.parent().filter(|parent| !parent.as_os_str().is_empty()) {
        Some(parent) => atomic_file::sync_dir(parent),
        None => Ok(()),
    }
}

/// Removes a directory's permission bits for "other" users. Group permissions are kept, because the
/// node may need them to access its volume.
fn make_private(path: &Path) {
    let closed = fs::metadata(path).and_then(|directory| {
        let mode = directory.permissions().mode();
        if mode & OTHER_USERS == 0 {
            Ok(())
        } else {
            fs::set_permissions(path, Permissions::from_mode(mode & !OTHER_USERS))
        }
    });
    if let Err(error) = closed {
        // The mode cannot be changed if another user owns the directory. A warning is enough,
        // because the files in it are still private.
        tracing::warn!(
            path = %path.display(), %error,
            "failed to restrict the directory's permissions; other users can list it"
        );
    }
}

fn lock(path: &Path) -> Result<File, StorageError> {
    let lock_path = path.join("lock");
    let file = OpenOptions::new()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&lock_path)
        .map_err(StorageError::io("open", &lock_path))?;
    match file.try_lock_exclusive() {
        Ok(true) => Ok(file),
        Ok(false) => Err(StorageError::InUse { path: path.to_owned() }),
        Err(error) => Err(StorageError::io("lock", &lock_path)(error)),
    }
}

/// Durably creates a private subdirectory, unless it already exists.
pub(super) fn create_inside(path: &Path) -> Result<(), StorageError> {
    match DirBuilder::new().mode(OWNER_ONLY).create(path) {
        Ok(()) => atomic_file::sync_dir(path.parent().unwrap_or(path)),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            make_private(path);
            Ok(())
        }
        Err(error) => Err(StorageError::io("create", path)(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o777
    }

    #[test]
    fn lock_is_released_although_a_copy_of_its_descriptor_is_open() {
        let directory = tempfile::tempdir().unwrap();
        let opened = DataDir::open(directory.path(), "n1").unwrap();
        let _inherited = opened.inner.lock.try_clone().unwrap();
        drop(opened);
        DataDir::open(directory.path(), "n1").unwrap();
    }

    #[test]
    fn world_access_is_revoked_and_new_files_are_private() {
        let directory = tempfile::tempdir().unwrap();
        let inside = directory.path().join("snapshots");
        fs::create_dir(&inside).unwrap();
        for path in [directory.path(), &inside] {
            fs::set_permissions(path, Permissions::from_mode(0o755)).unwrap();
        }
        let dir = DataDir::open(directory.path(), "n1").unwrap();
        create_inside(&inside).unwrap();
        create_inside(&dir.log_path()).unwrap();
        atomic_file::replace(&dir.identity_path(), b"a key").unwrap();
        assert_eq!([mode(directory.path()), mode(&inside)], [0o750, 0o750]);
        assert_eq!([mode(&dir.log_path()), mode(&dir.identity_path())], [0o700, 0o600]);
    }
}
