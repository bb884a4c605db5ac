//! Builds the data directory of a new single-voter cluster from the records of another cluster.

use std::{
    io::{self, BufRead},
    path::PathBuf,
};

use rollcall_proto::storage::{self, NodeIdentity, NodeRecord, SnapshotHeader};

use super::{BackupError, Corruption, record_scan::RecordScan, rewriter::RecordRewriter};
use crate::{
    codec,
    limits::{EPOCH_LEAP, INDEX_LEAP},
    model::{
        ids::{ClusterId, Epoch, LogIndex, NodeId, StorageId},
        node::Addresses,
        state::State,
    },
    raft,
    storage::{
        DataDir, LogBackend, SledLog, SnapshotFile, SnapshotStore, StorageError, StoredLogId, StoredVote,
        identity,
    },
};

/// Describes the cluster created by a restore or recovery.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewCluster {
    pub cluster: ClusterId,
    /// The name of the only node.
    pub name: String,
    /// The id of the only node. No node of the previous cluster had this id.
    pub node: NodeId,
    /// The index just before the first log entry. Higher than any index of the previous cluster.
    pub index: LogIndex,
    /// The lowest possible epoch. Higher than any epoch of the previous cluster.
    pub epoch_base: Epoch,
    /// The number of device records.
    pub devices: u64,
    /// Where the previous contents of the data directory were moved, if there were any.
    pub archive: Option<PathBuf>,
}

/// The inputs for creating a new cluster, other than the records themselves.
#[derive(Debug)]
pub(super) struct SourceCluster<'a> {
    pub(super) scan: &'a RecordScan,
    /// The last log entry reflected in the records.
    pub(super) last_log_id: StoredLogId,
    /// The name of the new cluster's only node.
    pub(super) name: &'a str,
    /// The addresses to store for the node until it registers.
    pub(super) addresses: Addresses,
}

impl SourceCluster<'_> {
    /// Writes the log, snapshot and identity of the new cluster into the empty `directory`.
    /// Performs blocking I/O.
    ///
    /// # Errors
    /// Fails on a corrupt record or a storage error. The directory must then be discarded.
    pub(super) fn found(
        &self,
        directory: &DataDir,
        body: &mut impl BufRead,
    ) -> Result<NewCluster, BackupError> {
        let (new, epoch_base) = self.plan()?;
        let storage = StorageId(rand::random());
        // Use a term above every term in the old log, so that an old entry cannot be mistaken for a
        // new one.
        let term = self.last_log_id.term.saturating_add(1);
        let at = StoredLogId { term, leader: new.node.0, index: new.index.0 };
        write_log(directory, at)?;
        let snapshots = SnapshotStore::open(directory)?;
        let header = header(at, &new, &self.addresses);
        let rewriter = RecordRewriter {
            at: crate::clock::unix_now(),
            cluster_id: new.cluster.to_bytes(),
            token_key: rand::random(),
            epoch_base,
            next_node_id: new.node.0 + 1,
            admissions: self
                .scan
                .cluster
                .iter()
                .flat_map(|cluster| cluster.admissions.all())
                .cloned()
                .collect(),
            founder: NodeRecord {
                node_id: new.node.0,
                name: new.name.clone(),
                storage_id: storage.to_bytes().to_vec().into(),
                addresses: Some(codec::addresses_to_proto(&self.addresses)),
                ..NodeRecord::default()
            },
        };
        let written = raft::snapshot::write_records(&snapshots, &header, at, |writer| {
            rewriter.rewrite(body, writer).map_err(io::Error::other)
        });
        let written = written.map_err(StorageError::io("write the snapshot of", directory.path()))?;
        check(&written, &new).map_err(StorageError::io("read back the snapshot of", directory.path()))?;
        identity::save(
            directory,
            &NodeIdentity {
                format: identity::FORMAT,
                name: new.name.clone(),
                storage_id: storage.to_bytes().to_vec().into(),
                cluster_id: new.cluster.to_bytes().to_vec().into(),
                node_id: new.node.0,
                ..NodeIdentity::default()
            },
        )?;
        Ok(new)
    }

    /// Chooses a node id, log index and epoch range above those of the previous cluster. Also
    /// returns the `epoch_base` to store in the cluster record.
    fn plan(&self) -> Result<(NewCluster, u64), BackupError> {
        let scan = self.scan;
        let previous = scan.cluster.as_ref();
        let next = previous.map_or(0, |cluster| cluster.next_node.0);
        let node = next.max(scan.highest_node.saturating_add(1)).max(1);
        // Epochs increase with the log index, so the first epoch of the entry after `last_log_id`
        // is an upper bound on all epochs that the old cluster had assigned by then.
        let base = previous.map_or(0, |cluster| cluster.epoch_base);
        let first_unused = Epoch::new(base, LogIndex(self.last_log_id.index.saturating_add(1)), 0);
        let highest = first_unused.0.max(scan.highest_epoch);
        let epochs = highest.checked_add(EPOCH_LEAP).ok_or(BackupError::Exhausted("epochs"))?;
        let index =
            self.last_log_id.index.checked_add(INDEX_LEAP).ok_or(BackupError::Exhausted("indexes"))?;
        // An epoch embeds the index of its entry, so skipping `INDEX_LEAP` indexes already raises
        // the epochs. `epoch_base` only has to supply the remainder of `EPOCH_LEAP`.
        let epoch_base = base.max(epochs.saturating_sub(Epoch::new(0, LogIndex(index), 0).0));
        let new = NewCluster {
            cluster: ClusterId(rand::random()),
            name: self.name.to_owned(),
            node: NodeId(node.checked_add(1).map(|_| node).ok_or(BackupError::Exhausted("node ids"))?),
            index: LogIndex(index),
            epoch_base: Epoch::new(epoch_base, LogIndex(index), 0),
            devices: scan.devices,
            archive: None,
        };
        Ok((new, epoch_base))
    }
}

/// Writes an empty log that ends at the snapshot, and an initial vote. The only voter then starts
/// an election in the next term.
fn write_log(directory: &DataDir, at: StoredLogId) -> Result<(), StorageError> {
    let log = SledLog::open(directory)?;
    futures::executor::block_on(async {
        log.save_vote(StoredVote { term: at.term, node: at.leader, committed: false }).await?;
        log.purge(at).await?;
        log.close().await
    })?;
    drop(log);
    SledLog::wait_released(directory);
    Ok(())
}

fn header(at: StoredLogId, new: &NewCluster, addresses: &Addresses) -> SnapshotHeader {
    let log_id = storage::LogId { term: at.term, leader: at.leader, index: at.index };
    let member = storage::Member { name: new.name.clone(), peer_addr: addresses.peer.clone() };
    SnapshotHeader {
        format: raft::snapshot::FORMAT,
        last_log_id: Some(log_id),
        membership_log_id: Some(log_id),
        membership: Some(storage::Membership {
            configs: vec![storage::VoterSet { ids: vec![new.node.0] }],
            members: [(new.node.0, member)].into(),
        }),
        records: 0,
    }
}

/// Verifies the new snapshot by loading it the way the node will.
fn check(written: &SnapshotFile, new: &NewCluster) -> io::Result<()> {
    let (_, mut records) = raft::snapshot::open_records(written)?;
    let state = State::restore(&mut records).map_err(io::Error::other)?;
    io::copy(&mut records, &mut io::sink())?;
    let (view, counts) = (state.view(), state.view().counts());
    let is_valid = view.cluster_id() == Some(new.cluster)
        && view.node(new.node).is_some()
        && (counts.devices, counts.sessions) == (new.devices, 0);
    if is_valid { Ok(()) } else { Err(io::Error::other(Corruption::Counts("devices"))) }
}
