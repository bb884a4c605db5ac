//! Reads and writes the `identity` file.
//! [`IdentityFile`](crate::membership::identity_file::IdentityFile) manages its contents.

use std::{fs::File, io::Read, path::Path};

use prost::Message;
use rollcall_proto::storage::NodeIdentity;

use super::{
    DataDir, StorageError, atomic_file,
    seal::{SealError, seal, unseal},
};
use crate::{limits, model::ids::StorageId, rng};

/// The identity format version that this build writes.
pub const FORMAT: u32 = 1;

/// The file name within the data directory.
pub(super) const FILE: &str = "identity";

/// Creates an identity with a random storage id and no cluster.
pub fn new(name: &str) -> NodeIdentity {
    NodeIdentity {
        format: FORMAT,
        name: name.to_owned(),
        storage_id: StorageId(rng::random()).to_bytes().to_vec().into(),
        ..NodeIdentity::default()
    }
}

/// Reads the identity, or returns `None` if the directory has none yet.
///
/// # Errors
/// Fails if the file is unreadable or corrupt, or has an unsupported format version.
pub fn load(dir: &DataDir) -> Result<Option<NodeIdentity>, StorageError> {
    let path = dir.identity_path();
    let mut sealed = Vec::new();
    match File::open(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(StorageError::io("open", &path)(error)),
        Ok(file) => file
            .take(limits::IDENTITY_BYTES)
            .read_to_end(&mut sealed)
            .map_err(StorageError::io("read", &path))?,
    };
    match unseal(FORMAT, &sealed)
        .and_then(|payload| NodeIdentity::decode(payload).map_err(|_| SealError::Payload))
    {
        Ok(identity) if identity.format > FORMAT => {
            Err(StorageError::UnknownFormat { path, found: identity.format, known: FORMAT })
        }
        Ok(identity) => Ok(Some(identity)),
        Err(SealError::Format(found)) => Err(StorageError::UnknownFormat { path, found, known: FORMAT }),
        Err(error) => {
            Err(dir.damaged("the identity", format!("in {}, {}", path.display(), error.describe())))
        }
    }
}

/// Reads the identity without locking the directory. Returns `None` if it is missing or unreadable.
pub fn peek(directory: &Path) -> Option<NodeIdentity> {
    let mut sealed = Vec::new();
    File::open(directory.join(FILE)).ok()?.take(limits::IDENTITY_BYTES).read_to_end(&mut sealed).ok()?;
    NodeIdentity::decode(unseal(FORMAT, &sealed).ok()?).ok()
}

/// Atomically and durably replaces the identity.
///
/// # Errors
/// Fails if the file cannot be written.
pub fn save(dir: &DataDir, identity: &NodeIdentity) -> Result<(), StorageError> {
    save_in(dir.path(), identity)
}

/// Like [`save`], for any directory.
pub(super) fn save_in(directory: &Path, identity: &NodeIdentity) -> Result<(), StorageError> {
    atomic_file::replace(&directory.join(FILE), &seal(FORMAT, &identity.encode_to_vec()))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn identity() -> NodeIdentity {
        NodeIdentity {
            format: FORMAT,
            name: "n1".to_owned(),
            storage_id: vec![7; 16].into(),
            boot_counter: 3,
            ..NodeIdentity::default()
        }
    }

    #[test]
    fn identity_round_trips() {
        let directory = tempfile::tempdir().unwrap();
        let dir = DataDir::open(directory.path(), "n1").unwrap();
        assert!(load(&dir).unwrap().is_none());
        save(&dir, &identity()).unwrap();
        save(&dir, &identity()).unwrap();
        assert_eq!(load(&dir).unwrap(), Some(identity()));
        assert_eq!(
            peek(directory.path()),
            Some(identity()),
            "peek should work while the directory is locked"
        );
    }

    #[test]
    fn flipped_byte_fails_with_recovery_instructions() {
        let directory = tempfile::tempdir().unwrap();
        let dir = DataDir::open(directory.path(), "n1").unwrap();
        save(&dir, &identity()).unwrap();
        let good = fs::read(dir.identity_path()).unwrap();
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 1;
            fs::write(dir.identity_path(), &bad).unwrap();
            let error = load(&dir).unwrap_err().to_string();
            assert!(error.contains("the identity of node n1 is damaged"), "{error}");
            assert!(error.contains("remove node n1 from the cluster"), "{error}");
        }
    }

    #[test]
    fn newer_format_is_rejected_with_version_number() {
        let directory = tempfile::tempdir().unwrap();
        let dir = DataDir::open(directory.path(), "n1").unwrap();
        fs::write(dir.identity_path(), seal(9, b"")).unwrap();
        assert!(matches!(load(&dir), Err(StorageError::UnknownFormat { found: 9, known: 1, .. })));
    }

    #[test]
    fn second_open_reports_directory_in_use() {
        let directory = tempfile::tempdir().unwrap();
        let first = DataDir::open(&directory.path().join("data"), "n1").unwrap();
        let error = DataDir::open(&directory.path().join("data"), "n2").unwrap_err().to_string();
        assert!(error.contains("data is in use by another process"), "{error}");
        drop(first);
        DataDir::open(&directory.path().join("data"), "n1").unwrap();
    }

    #[test]
    fn new_directory_is_accessible_only_to_owner() {
        use std::os::unix::fs::PermissionsExt;
        let directory = tempfile::tempdir().unwrap();
        let dir = DataDir::open(&directory.path().join("a").join("b"), "n1").unwrap();
        assert_eq!(fs::metadata(dir.path()).unwrap().permissions().mode() & 0o777, 0o700);
    }
}
