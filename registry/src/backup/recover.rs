//! Recovery from quorum loss: creates a new cluster from the data of one surviving node.

use std::{
    fs::{self, File},
    io::{self, BufReader, BufWriter, Write},
    path::Path,
};

use prost::Message;
use rollcall_proto::storage::{self, NodeIdentity};

use super::{
    BackupError, NewCluster, manifest::members, new_cluster::SourceCluster, record_scan::RecordScan,
};
use crate::{
    codec::command_from_proto,
    limits::LOG_READ_BYTES,
    model::{
        ids::{ClusterId, LogIndex, NodeId},
        state::State,
    },
    raft,
    storage::{
        DataDir, LogBackend, SledLog, SnapshotStore, StorageError, StoredEntry, StoredLogId, identity,
        incoming,
    },
};

/// Describes a surviving node's data, so that an operator can judge what a recovery would lose.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SurvivorReport {
    /// The cluster that lost its quorum.
    pub cluster: ClusterId,
    pub name: String,
    pub node: NodeId,
    /// The index of the survivor's last log entry. Later changes that were acknowledged without the
    /// survivor are lost.
    pub last_log: LogIndex,
    /// The term of the entry at `last_log`.
    pub last_term: u64,
    /// The last index that the survivor recorded as committed. Recovery keeps later entries too,
    /// because they may have been acknowledged.
    pub committed: Option<LogIndex>,
    /// The last index included in the newest snapshot.
    pub snapshot: Option<LogIndex>,
    /// The names of all voters, ordered by node id.
    pub voters: Vec<String>,
    /// The names of all voters except the survivor.
    pub lost_voters: Vec<String>,
    /// The number of device records.
    pub devices: u64,
    /// The number of sessions. Recovery ends all of them.
    pub sessions: u64,
}

/// The locked data directory of a surviving node.
#[derive(Debug)]
pub struct Survivor {
    dir: DataDir,
    state: State,
    last: StoredLogId,
    report: SurvivorReport,
}

impl Survivor {
    /// Opens the data directory of a stopped node and replays its snapshot and entire log in
    /// memory, without changing the stored data.
    ///
    /// Performs blocking I/O, and must be called on a thread that belongs to a Tokio runtime.
    ///
    /// # Errors
    /// Fails if the directory is in use, is corrupt, or does not belong to a cluster member.
    pub fn examine(directory: &Path) -> Result<Self, BackupError> {
        let none = || BackupError::NoMember { directory: directory.to_owned() };
        if !directory.is_dir() {
            return Err(none());
        }
        // `DataDir` needs the node name for its error messages. Open the directory with a
        // placeholder to read the name, then reopen it.
        let identity = identity::load(&DataDir::open(directory, "of this folder")?)?.ok_or_else(none)?;
        let dir = DataDir::open(directory, &identity.name)?;
        let replica = Replica::read(&dir)?;
        let cluster = replica.state.view().cluster_id().ok_or_else(none)?;
        let report = survivor_report(&identity, cluster, &replica);
        Ok(Self { dir, state: replica.state, last: replica.last, report })
    }

    pub fn report(&self) -> &SurvivorReport {
        &self.report
    }

    /// Replaces the directory's contents with a new cluster that keeps the devices but drops the
    /// sessions and the other nodes. The previous contents are archived. Performs blocking I/O.
    ///
    /// # Errors
    /// Fails on a storage error, leaving the directory unchanged.
    pub fn recover(self) -> Result<NewCluster, BackupError> {
        let directory = incoming::begin(self.dir.path(), &self.report.name)?;
        let spool = directory.path().join("records");
        self.spool(&spool).map_err(StorageError::io("write", &spool))?;
        let open = || File::open(&spool).map(BufReader::new).map_err(StorageError::io("open", &spool));
        let scan = RecordScan::of(&mut open()?)
            .map_err(|error| StorageError::io("read", &spool)(io::Error::other(error)))?;
        let addresses = self.state.view().node(self.report.node).map(|node| node.addresses.clone());
        let origin = SourceCluster {
            scan: &scan,
            last_log_id: self.last,
            name: &self.report.name,
            addresses: addresses.unwrap_or_default(),
        };
        let mut new = origin.found(&directory, &mut open()?)?;
        fs::remove_file(&spool).map_err(StorageError::io("remove", &spool))?;
        incoming::publish(&self.dir, directory, new.cluster)?;
        new.archive = incoming::archive(&self.dir, new.cluster);
        Ok(new)
    }

    fn spool(&self, path: &Path) -> io::Result<()> {
        let mut file = BufWriter::new(File::create(path)?);
        self.state.snapshot().write(&mut file)?;
        file.flush()
    }
}

fn survivor_report(identity: &NodeIdentity, cluster: ClusterId, replica: &Replica) -> SurvivorReport {
    let members = replica.membership.as_ref().map(members).unwrap_or_default();
    let voters = members.into_iter().filter(|(_, _, votes)| *votes);
    let voters: Vec<String> = voters.map(|(_, name, _)| name).collect();
    let counts = replica.state.view().counts();
    SurvivorReport {
        cluster,
        name: identity.name.clone(),
        node: NodeId(identity.node_id),
        last_log: LogIndex(replica.last.index),
        last_term: replica.last.term,
        // A snapshot contains only committed entries.
        committed: replica.committed.max(replica.snapshot),
        snapshot: replica.snapshot,
        lost_voters: voters.iter().filter(|name| **name != identity.name).cloned().collect(),
        voters,
        devices: counts.devices,
        sessions: counts.sessions,
    }
}

/// The replicated state, rebuilt from a data directory.
struct Replica {
    state: State,
    last: StoredLogId,
    committed: Option<LogIndex>,
    snapshot: Option<LogIndex>,
    membership: Option<storage::Membership>,
}

impl Replica {
    fn read(dir: &DataDir) -> Result<Self, BackupError> {
        let mut replica = Self::of_snapshot(dir)?;
        let log = SledLog::open(dir)?;
        let read = futures::executor::block_on(async {
            let read = replica.replay(dir, &log).await;
            log.close().await?;
            read
        });
        drop(log);
        SledLog::wait_released(dir);
        read.map(|()| replica)
    }

    fn of_snapshot(dir: &DataDir) -> Result<Self, BackupError> {
        let mut replica = Self {
            state: State::new(),
            last: StoredLogId::default(),
            committed: None,
            snapshot: None,
            membership: None,
        };
        let Some(file) = SnapshotStore::open(dir)?.newest() else { return Ok(replica) };
        let read = || -> io::Result<_> {
            let (header, mut records) = raft::snapshot::open_records(&file)?;
            let state = State::restore(&mut records).map_err(io::Error::other)?;
            io::copy(&mut records, &mut io::sink())?;
            Ok((header, state))
        };
        let (header, state) = read().map_err(StorageError::io("read", &file.path()))?;
        replica.state = state;
        replica.last = file.at();
        replica.snapshot = Some(LogIndex(file.at().index));
        replica.membership = header.membership;
        replica.state.advance(LogIndex(file.at().index));
        Ok(replica)
    }

    /// Applies every log entry after the snapshot. This includes entries not known to be committed,
    /// because the leader may have acknowledged any of them.
    async fn replay(&mut self, dir: &DataDir, log: &SledLog) -> Result<(), BackupError> {
        let fail = |problem| BackupError::Log { directory: dir.path().to_owned(), problem };
        let state = log.state();
        self.committed = log.committed().map(|at| LogIndex(at.index));
        let mut next = self.snapshot.map_or(0, |at| at.0 + 1);
        if state.first_index() > next {
            return Err(fail(format!(
                "begins at index {}, but the snapshot ends before index {next}",
                state.first_index()
            )));
        }
        while next < state.next_index() {
            let entries = log.read(next..state.next_index(), LOG_READ_BYTES).await?;
            for entry in &entries {
                self.apply(entry)
                    .map_err(|problem| fail(format!("cannot be applied at index {next}: {problem}")))?;
                next = entry.log_id.index + 1;
            }
            if entries.is_empty() {
                return Err(fail(format!("ends before index {next}")));
            }
        }
        Ok(())
    }

    fn apply(&mut self, stored: &StoredEntry) -> Result<(), String> {
        let index = LogIndex(stored.log_id.index);
        let entry = storage::Entry::decode(stored.bytes.clone()).map_err(|error| error.to_string())?;
        match entry.payload {
            Some(storage::entry::Payload::Command(command)) => {
                let command = command_from_proto(command).map_err(|error| error.to_string())?;
                self.state.apply(index, &command);
            }
            Some(storage::entry::Payload::Membership(membership)) => {
                self.membership = Some(membership);
                self.state.advance(index);
            }
            None => self.state.advance(index),
        }
        self.last = stored.log_id;
        Ok(())
    }
}
