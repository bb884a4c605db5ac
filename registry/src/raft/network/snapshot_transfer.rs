//! Snapshot transfer: a header message followed by the body in parts. The receiver verifies the
//! length and checksum at the end.

use std::io::{self, Read, Write};

use futures::{Stream, stream};
use openraft::Snapshot as RaftSnapshot;
use prost::bytes::Bytes;
use rollcall_proto::{peer, peer::install_snapshot_request::Part, storage};
use rollcall_transport::unless_stalled;
use tokio::sync::mpsc;
use tonic::{Status, Streaming};

use super::wire;
use crate::{
    limits::{SNAPSHOT_PART_BYTES, SNAPSHOT_PROGRESS},
    raft::{
        log::entry_codec::EntryCodecError,
        snapshot::{self, SnapshotData},
        type_config::{Snapshot, Vote},
    },
    runtime,
    storage::{SnapshotFile, SnapshotStore, SnapshotWriter, StorageError, snapshot_store::SnapshotReader},
};

/// The number of parts read from disk ahead of the network.
const PARTS_AHEAD: usize = 4;

/// Returns a stream of the snapshot's parts, which are read from its file on demand.
///
/// If the file is corrupt, the stream ends early and the receiver rejects the snapshot because of
/// its length.
pub(super) async fn parts(
    vote: &Vote,
    snapshot: &Snapshot,
) -> Result<impl Stream<Item = peer::InstallSnapshotRequest> + Send + 'static, StorageError> {
    let file = match &snapshot.snapshot {
        SnapshotData::Stored(file) => file.clone(),
        SnapshotData::Received(_) | SnapshotData::Unwritten => return Err(StorageError::Closed),
    };
    let header = snapshot::header(&snapshot.meta);
    let vote = wire::vote_to_proto(vote);
    let (sender, receiver) = mpsc::channel(PARTS_AHEAD);
    let (checksum, bytes) = (file.checksum(), file.body_bytes());
    let head = peer::SnapshotHead { vote: Some(vote), header: Some(header), bytes, crc32c: checksum };
    runtime::spawn_blocking(move || read_parts(&file, &sender));
    let first = stream::iter([part(Part::Head(head))]);
    let rest = tokio_stream::wrappers::ReceiverStream::new(receiver);
    Ok(futures::StreamExt::chain(first, futures::StreamExt::map(rest, |data| part(Part::Data(data)))))
}

fn part(part: Part) -> peer::InstallSnapshotRequest {
    peer::InstallSnapshotRequest { part: Some(part) }
}

fn read_parts(file: &SnapshotFile, parts: &mpsc::Sender<Bytes>) {
    let sent = file.open().map_err(io::Error::other).and_then(|mut reader| send_parts(&mut reader, parts));
    if let Err(error) = sent {
        tracing::error!(path = %file.path().display(), %error, "failed to read a snapshot for transfer");
    }
}

fn send_parts(reader: &mut SnapshotReader, parts: &mpsc::Sender<Bytes>) -> io::Result<()> {
    loop {
        let mut data = Vec::with_capacity(SNAPSHOT_PART_BYTES);
        let length = reader.by_ref().take(SNAPSHOT_PART_BYTES as u64).read_to_end(&mut data)?;
        if length == 0 || !send_part(parts, data.into()) {
            return Ok(());
        }
    }
}

/// Queues a part, blocking while the queue is full. Returns `false` if the transfer has ended.
fn send_part(parts: &mpsc::Sender<Bytes>, data: Bytes) -> bool {
    // A simulated node has a single thread, so blocking would deadlock. Its snapshots are small
    // enough to fit in the queue.
    #[cfg(feature = "simulation")]
    if crate::simulation::is_on() {
        return parts.try_send(data).is_ok();
    }
    parts.blocking_send(data).is_ok()
}

/// Receives a snapshot into a temporary file, which becomes this node's snapshot when it is
/// installed. The file is deleted if the transfer fails or the snapshot is rejected.
#[allow(clippy::result_large_err)]
pub(super) async fn receive(
    mut parts: Streaming<peer::InstallSnapshotRequest>,
    store: &SnapshotStore,
) -> Result<(Vote, Snapshot), Status> {
    let first = next_part(&mut parts).await?;
    let Some(Part::Head(head)) = first else {
        return Err(Status::invalid_argument("the first part of a snapshot must be its header"));
    };
    let vote = wire::vote_from_proto(head.vote).map_err(malformed)?;
    let header: storage::SnapshotHeader =
        head.header.ok_or_else(|| malformed(EntryCodecError::Missing("header")))?;
    if header.format != snapshot::FORMAT {
        return Err(Status::failed_precondition(format!(
            "the snapshot has format {}, but this node supports format {}: upgrade this node first",
            header.format,
            snapshot::FORMAT
        )));
    }
    let meta = snapshot::meta(header).map_err(malformed)?;
    let mut writer = store.begin().map_err(failed)?;
    let mut checksum = 0;
    while let Some(part) = next_part(&mut parts).await? {
        let Part::Data(data) = part else {
            return Err(Status::invalid_argument("received a second snapshot header"));
        };
        if writer.body_bytes() + data.len() as u64 > head.bytes {
            return Err(Status::data_loss("the snapshot is longer than its header specifies"));
        }
        checksum = crc32c::crc32c_append(checksum, &data);
        writer = write(writer, data).await?;
    }
    if (writer.body_bytes(), checksum) != (head.bytes, head.crc32c) {
        return Err(Status::data_loss("the snapshot's length or checksum does not match its header"));
    }
    // Finish writing before passing the snapshot to Raft, where a full disk would stop the node.
    let completed = runtime::spawn_blocking(move || writer.complete().map(|()| writer)).await;
    let writer = completed.map_err(failed)?.map_err(failed)?;
    Ok((vote, RaftSnapshot { meta, snapshot: SnapshotData::Received(writer) }))
}

/// Receives the next part. Fails if none of its frames arrives for [`SNAPSHOT_PROGRESS`].
#[allow(clippy::result_large_err)]
async fn next_part(parts: &mut Streaming<peer::InstallSnapshotRequest>) -> Result<Option<Part>, Status> {
    let next = unless_stalled(SNAPSHOT_PROGRESS, parts.message()).await;
    let next =
        next.ok_or_else(|| Status::deadline_exceeded("timed out waiting for the next snapshot part"))??;
    Ok(match next {
        Some(message) => Some(message.part.ok_or_else(|| malformed(EntryCodecError::Missing("part")))?),
        None => None,
    })
}

#[allow(clippy::result_large_err)]
async fn write(mut writer: SnapshotWriter, data: Bytes) -> Result<SnapshotWriter, Status> {
    let written = runtime::spawn_blocking(move || writer.write_all(&data).map(|()| writer)).await;
    written.map_err(failed)?.map_err(failed)
}

fn malformed(error: EntryCodecError) -> Status {
    Status::invalid_argument(error.to_string())
}

fn failed(error: impl std::fmt::Display) -> Status {
    Status::internal(format!("failed to store the snapshot: {error}"))
}
