//! The backup file format: 8 magic bytes, the manifest as a sealed record (a checksummed frame, see
//! `storage/seal.rs`), then the body, which is a sequence of length-delimited snapshot records.

use std::{
    fs::File,
    io::{self, BufReader, Read, Seek},
    path::{Path, PathBuf},
};

use bytes::Bytes;
use prost::Message;
use rollcall_proto::storage::{BackupManifest, SetupDirectory};

use super::{
    BackupError, Corruption, Manifest, hashing_reader::HashingReader, manifest::FORMAT,
    record_scan::RecordScan,
};
use crate::{
    limits::BACKUP_MANIFEST_BYTES,
    model::{snapshot::RestoreError, state::State},
    storage::{
        StorageError,
        seal::{SealError, seal, unseal},
    },
};

const MAGIC: &[u8; 8] = b"RCLLBKUP";
const SEAL_BYTES: usize = 12;

/// Encodes the file header: the magic bytes and the sealed manifest.
pub(super) fn head(manifest: &Manifest) -> Bytes {
    [MAGIC.as_slice(), &seal(FORMAT, &manifest.to_proto().encode_to_vec())].concat().into()
}

/// Adds `setup` to the manifest in `start`, the first part of a backup file.
///
/// # Errors
/// Fails if `start` does not include the whole manifest, or if `setup` is too large.
pub fn with_setup(mut start: &[u8], setup: SetupDirectory) -> io::Result<Vec<u8>> {
    let (manifest, _) = read_head(&mut start)?.map_err(|_| io::Error::other("the manifest is damaged"))?;
    let record = BackupManifest { setup: Some(setup), ..manifest.to_proto().clone() };
    if record.encoded_len() > BACKUP_MANIFEST_BYTES {
        return Err(io::Error::other(format!("the files exceed {} KiB", BACKUP_MANIFEST_BYTES / 1024)));
    }
    Ok([&head(&Manifest::from_proto(record).map_err(io::Error::other)?), start].concat())
}

/// A backup file that has been fully verified.
#[derive(Debug)]
pub struct BackupFile {
    path: PathBuf,
    file: File,
    manifest: Manifest,
    scan: RecordScan,
    file_bytes: u64,
}

impl BackupFile {
    /// Opens a backup and verifies its length, its SHA-256, every record and the record counts.
    /// Performs blocking I/O.
    ///
    /// # Errors
    /// Returns [`BackupError::Damaged`] if verification fails, or [`BackupError::Storage`] if the
    /// file cannot be read or was written by a newer version.
    pub fn open(path: &Path) -> Result<Self, BackupError> {
        Self::read(File::open(path).map_err(StorageError::io("open", path))?, path)
    }

    /// Like [`Self::open`], but reads from an open file positioned at its start. `path` is only
    /// used in error messages.
    ///
    /// `file` may be a pipe, in which case the backup can be verified but not restored.
    ///
    /// # Errors
    /// See [`Self::open`].
    pub fn read(file: File, path: &Path) -> Result<Self, BackupError> {
        let damaged = |corruption| BackupError::Damaged { path: path.to_owned(), corruption };
        let mut input = BufReader::new(&file);
        let (manifest, head_bytes) = match read_head(&mut input).map_err(StorageError::io("read", path))? {
            Ok(head) => head,
            Err(HeadError::Format(format)) => return Err(newer(path, format)),
            Err(HeadError::Corruption(corruption)) => return Err(damaged(corruption)),
        };
        if manifest.format() > FORMAT {
            return Err(newer(path, manifest.format()));
        }
        let scan = check_body(&mut input, head_bytes, &manifest).map_err(damaged)?;
        let file_bytes = head_bytes + manifest.body_bytes();
        Ok(Self { path: path.to_owned(), file, manifest, scan, file_bytes })
    }

    /// Updates the path after the file has been renamed.
    #[must_use]
    pub fn moved_to(self, path: &Path) -> Self {
        Self { path: path.to_owned(), ..self }
    }

    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn file_bytes(&self) -> u64 {
        self.file_bytes
    }

    /// Loads the replicated state from the backup. Performs blocking I/O.
    ///
    /// # Errors
    /// Fails if the file is no longer readable or has changed since it was opened.
    pub fn state(&self) -> Result<State, BackupError> {
        let damaged = |corruption| BackupError::Damaged { path: self.path.clone(), corruption };
        let mut state =
            State::restore(&mut self.body()?).map_err(|error| damaged(Corruption::Records(error)))?;
        state.advance(self.manifest.index());
        Ok(state)
    }

    pub(super) fn scan(&self) -> &RecordScan {
        &self.scan
    }

    /// Returns a reader positioned at the start of the body. Readers share the file offset, so only
    /// one may be in use at a time.
    pub(super) fn body(&self) -> Result<BufReader<&File>, BackupError> {
        let mut file = BufReader::new(&self.file);
        file.rewind().map_err(StorageError::io("read", &self.path))?;
        let head = read_head(&mut file).map_err(StorageError::io("read", &self.path))?;
        match head {
            Ok((manifest, _)) if manifest == self.manifest => Ok(file),
            Ok(_) | Err(_) => {
                Err(BackupError::Damaged { path: self.path.clone(), corruption: Corruption::Checksum })
            }
        }
    }
}

fn newer(path: &Path, found: u32) -> BackupError {
    StorageError::UnknownFormat { path: path.to_owned(), found, known: FORMAT }.into()
}

enum HeadError {
    Corruption(Corruption),
    Format(u32),
}

impl From<Corruption> for HeadError {
    fn from(corruption: Corruption) -> Self {
        Self::Corruption(corruption)
    }
}

/// Reads the header, leaving `file` at the start of the body. Returns the manifest and the header
/// length in bytes.
fn read_head(file: &mut impl Read) -> io::Result<Result<(Manifest, u64), HeadError>> {
    let mut start = [0; MAGIC.len() + SEAL_BYTES];
    if !read_full(file, &mut start)? || !start.starts_with(MAGIC) {
        return Ok(Err(Corruption::NoBackup.into()));
    }
    let mut sealed = start[MAGIC.len()..].to_vec();
    let length = u32::from_le_bytes([sealed[4], sealed[5], sealed[6], sealed[7]]) as usize;
    if length > BACKUP_MANIFEST_BYTES {
        return Ok(Err(Corruption::Head("the manifest length is out of range".to_owned()).into()));
    }
    sealed.resize(SEAL_BYTES + length, 0);
    if !read_full(file, &mut sealed[SEAL_BYTES..])? {
        return Ok(Err(Corruption::Head("the file is truncated".to_owned()).into()));
    }
    Ok(match unseal(FORMAT, &sealed) {
        Ok(payload) => match Manifest::decode(payload) {
            Ok(manifest) => Ok((manifest, (MAGIC.len() + sealed.len()) as u64)),
            Err(error) => Err(Corruption::Manifest(error).into()),
        },
        Err(SealError::Format(format)) => Err(HeadError::Format(format)),
        Err(error) => Err(Corruption::Head(error.describe()).into()),
    })
}

/// Fills `buffer`. Returns `false` if the file ends first.
fn read_full(file: &mut impl Read, buffer: &mut [u8]) -> io::Result<bool> {
    match file.read_exact(buffer) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(false),
        Err(error) => Err(error),
    }
}

fn check_body(file: &mut impl Read, head_bytes: u64, manifest: &Manifest) -> Result<RecordScan, Corruption> {
    let mut body = BufReader::new(HashingReader::new(file));
    let scanned = RecordScan::of(&mut body);
    // Hash the rest of the body even after a bad record: a length or checksum mismatch is the more
    // useful error.
    let mut body = body.into_inner();
    io::copy(&mut body, &mut io::sink()).map_err(RestoreError::Io)?;
    let (bytes, sha256) = body.finish();
    if bytes != manifest.body_bytes() {
        let (expected, found) = (head_bytes.saturating_add(manifest.body_bytes()), head_bytes + bytes);
        return Err(Corruption::Length { expected, found });
    }
    if sha256 != manifest.sha256() {
        return Err(Corruption::Checksum);
    }
    let scan = scanned?;
    let declared = manifest.to_proto();
    let counts = [
        ("records", scan.records, declared.records),
        ("nodes", scan.nodes, declared.nodes),
        ("devices", scan.devices, declared.devices),
        ("sessions", scan.sessions, declared.sessions),
    ];
    match counts.into_iter().find(|(_, found, declared)| found != declared) {
        Some((what, ..)) => Err(Corruption::Counts(what)),
        None => Ok(scan),
    }
}
