//! `SaveSnapshot`: streams a backup, starting with its manifest.

use std::io::{self, Read};

use bytes::Bytes;
use rollcall_proto::api::{SaveSnapshotRequest, SaveSnapshotResponse, SnapshotManifest};
use rollcall_registry::{
    Registry,
    backup::{Backup, Freshness, Manifest, SaveError},
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::{
    api::error::Refusal,
    config::Settings,
    limits::{BACKUP_PART_BYTES, BACKUP_PARTS_AHEAD},
    security::setup_id,
};

/// The response stream: the manifest, followed by chunks of the backup file.
pub(super) type Parts = ReceiverStream<Result<SaveSnapshotResponse, Status>>;

/// Creates a backup and streams it at the pace of the client.
///
/// # Errors
/// Fails if the backup cannot be created; see [`SaveError`].
pub(super) async fn open(
    cluster: &Registry,
    settings: &Settings,
    request: &SaveSnapshotRequest,
) -> Result<Parts, Refusal> {
    let freshness = if request.stale { Freshness::Stale } else { Freshness::Linearizable };
    let backup = cluster.save(freshness).await?;
    let (sender, parts) = mpsc::channel(BACKUP_PARTS_AHEAD);
    let peer_ca = settings.security.peers.as_ref().map(|peers| peers.ca.clone());
    tokio::task::spawn_blocking(move || {
        let setup_id = peer_ca.and_then(|ca| setup_id(ca.parent()?));
        send(backup, setup_id.unwrap_or_default(), &sender);
    });
    Ok(ReceiverStream::new(parts))
}

fn send(backup: Backup, setup_id: String, parts: &mpsc::Sender<Result<SaveSnapshotResponse, Status>>) {
    let manifest = Some(manifest(backup.manifest(), backup.file_bytes(), setup_id));
    let mut next = Ok(SaveSnapshotResponse { manifest, data: Bytes::new() });
    let mut file = backup.into_reader();
    loop {
        let has_failed = next.is_err();
        if parts.blocking_send(next).is_err() || has_failed {
            return;
        }
        next = match read(&mut file) {
            Ok(data) if data.is_empty() => return,
            Ok(data) => Ok(SaveSnapshotResponse { manifest: None, data }),
            Err(error) => Err(Refusal::from(SaveError::Snapshot(error.to_string())).into()),
        };
    }
}

fn read(file: &mut impl Read) -> io::Result<Bytes> {
    let mut data = Vec::with_capacity(BACKUP_PART_BYTES);
    file.take(BACKUP_PART_BYTES as u64).read_to_end(&mut data)?;
    Ok(data.into())
}

fn manifest(manifest: &Manifest, file_bytes: u64, setup_id: String) -> SnapshotManifest {
    SnapshotManifest {
        format: manifest.format(),
        cluster_id: manifest.cluster().to_string(),
        index: manifest.index().0,
        term: manifest.term(),
        voters: manifest.voters(),
        learners: manifest.learners(),
        nodes: manifest.nodes(),
        devices: manifest.devices(),
        sessions: manifest.sessions(),
        created_at: manifest.created_at().map(Into::into),
        version: manifest.version().to_owned(),
        saved_by: manifest.saved_by().to_owned(),
        file_bytes,
        setup_id,
        sha256: manifest.sha256().iter().map(|byte| format!("{byte:02x}")).collect(),
    }
}
