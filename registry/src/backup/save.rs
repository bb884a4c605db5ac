//! Creates backups, from a running registry or from any sequence of snapshot records.

use std::{
    io::{self, BufReader, Cursor, Read},
    time::SystemTime,
};

use bytes::Bytes;
use rollcall_proto::storage;
use tokio::sync::OwnedSemaphorePermit;

use super::{
    Manifest, SaveError, file, hashing_reader::HashingReader, manifest::FORMAT, record_scan::RecordScan,
};
use crate::{
    codec::CodecError,
    handle::Registrar,
    limits::BACKUP_APPLY_TIMEOUT,
    model::snapshot::{RestoreError, SnapshotView},
    raft,
    registry::Registry,
    storage::{SnapshotFile, StoredLogId},
};

/// The consistency required of a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Freshness {
    /// Includes every change acknowledged before the request. Requires a leader.
    Linearizable,
    /// Includes the changes that the local node has applied.
    Stale,
}

/// The manifest fields that cannot be derived from the records.
#[derive(Debug, Clone)]
pub struct BackupInfo {
    /// The last log entry included in the backup.
    pub last_log_id: StoredLogId,
    /// The membership as of `last_log_id`.
    pub membership: storage::Membership,
    pub created_at: SystemTime,
    /// The Rollcall version.
    pub version: String,
    /// The name of the node that saves the backup.
    pub saved_by: String,
}

/// A backup that is ready to be streamed in the backup file format.
pub struct Backup {
    manifest: Manifest,
    head: Bytes,
    body: Box<dyn Read + Send>,
    permit: Option<OwnedSemaphorePermit>,
}

impl std::fmt::Debug for Backup {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Backup").field("manifest", &self.manifest).finish_non_exhaustive()
    }
}

impl Backup {
    /// Creates a backup from snapshot records. Performs blocking I/O.
    ///
    /// `body` is called twice and must return a reader over the same records each time. The first
    /// reader is consumed here to compute the manifest; the second backs [`Self::into_reader`].
    ///
    /// # Errors
    /// Fails if the records cannot be read or contain no cluster record.
    pub fn of_records<R: Read + Send + 'static>(
        about: BackupInfo,
        mut body: impl FnMut() -> io::Result<R>,
    ) -> Result<Self, RestoreError> {
        let mut reader = BufReader::new(HashingReader::new(body()?));
        let scan = RecordScan::of(&mut reader)?;
        let cluster = scan.cluster.as_ref().map(|cluster| cluster.id).unwrap_or_default();
        let (body_bytes, sha256) = reader.into_inner().finish();
        let at = about.last_log_id;
        let manifest = Manifest::from_proto(storage::BackupManifest {
            format: FORMAT,
            cluster_id: cluster.to_bytes().to_vec().into(),
            last_log_id: Some(storage::LogId { term: at.term, leader: at.leader, index: at.index }),
            membership: Some(about.membership),
            records: scan.records,
            nodes: scan.nodes,
            devices: scan.devices,
            sessions: scan.sessions,
            created_at: Some(about.created_at.into()),
            version: about.version,
            saved_by: about.saved_by,
            body_bytes,
            body_sha256: sha256.to_vec().into(),
            setup: None,
        });
        let manifest = manifest.map_err(|source: CodecError| RestoreError::Record { record: 0, source })?;
        let head = file::head(&manifest);
        Ok(Self { manifest, head, body: Box::new(body()?), permit: None })
    }

    /// Creates a backup from an in-memory state. Blocks while the state is serialized.
    ///
    /// # Errors
    /// See [`Self::of_records`].
    pub fn of_view(about: BackupInfo, view: &SnapshotView) -> Result<Self, RestoreError> {
        let mut body = Vec::new();
        view.write(&mut body)?;
        let body = Bytes::from(body);
        Self::of_records(about, move || Ok(Cursor::new(body.clone())))
    }

    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// Returns the total length of the backup file.
    pub fn file_bytes(&self) -> u64 {
        self.head.len() as u64 + self.manifest.body_bytes()
    }

    /// Returns a blocking reader over the contents of the backup file.
    pub fn into_reader(self) -> impl Read + Send {
        PermitReader { file: Cursor::new(self.head).chain(self.body), _permit: self.permit }
    }
}

/// Holds the concurrent-backup permit until the reader is dropped.
struct PermitReader<R> {
    file: R,
    _permit: Option<OwnedSemaphorePermit>,
}

impl<R: Read> Read for PermitReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.file.read(buffer)
    }
}

impl Registry {
    /// Creates a backup from a Raft snapshot. The registry keeps serving while the snapshot is
    /// built.
    ///
    /// # Errors
    /// See [`SaveError`].
    ///
    /// # Cancel safety
    /// Cancel safe. A snapshot build that has started runs to completion.
    pub async fn save(&self, freshness: Freshness) -> Result<Backup, SaveError> {
        let permit = self.inner.backups.clone().try_acquire_owned().map_err(|_taken| SaveError::Busy)?;
        let raft_node = self.inner.raft_node.get().ok_or(SaveError::NoCluster)?;
        let index = match freshness {
            Freshness::Linearizable => self.read_index().await?,
            Freshness::Stale => self.view().applied_index(),
        };
        self.wait_applied(index, BACKUP_APPLY_TIMEOUT).await?;
        if self.view().cluster_id().is_none() {
            return Err(SaveError::NoCluster);
        }
        let file = raft_node.snapshot_at(index).await;
        let file = file.map_err(|error| SaveError::Build(error.to_string()))?;
        let (version, saved_by) = (self.inner.config.version.clone(), self.inner.directory.name().to_owned());
        let built = tokio::task::spawn_blocking(move || of_snapshot(&file, version, saved_by)).await;
        let built = built.map_err(|panic| SaveError::Snapshot(panic.to_string()))?;
        let mut backup = built.map_err(|error| SaveError::Snapshot(error.to_string()))?;
        backup.permit = Some(permit);
        tracing::info!(index = %backup.manifest.index(), devices = backup.manifest.devices(), "created a backup");
        Ok(backup)
    }
}

/// Opens both readers up front, so that the file stays readable if a newer snapshot replaces it.
fn of_snapshot(file: &SnapshotFile, version: String, saved_by: String) -> Result<Backup, RestoreError> {
    let (header, first) = raft::snapshot::open_records(file)?;
    let mut readers = vec![raft::snapshot::open_records(file)?.1, first];
    let about = BackupInfo {
        last_log_id: file.at(),
        membership: header.membership.unwrap_or_default(),
        created_at: SystemTime::now(),
        version,
        saved_by,
    };
    Backup::of_records(about, || {
        readers.pop().ok_or_else(|| io::Error::other("the backup body was opened more than twice"))
    })
}
