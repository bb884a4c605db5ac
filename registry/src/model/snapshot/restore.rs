//! Deserializes a snapshot body into a new state.

use std::{
    collections::HashMap,
    io::{self, BufRead, BufReader, Read},
    sync::Arc,
};

use prost::Message;
use rollcall_proto::storage::{self as proto, SnapshotRecord, snapshot_record::Kind};
use thiserror::Error;

use crate::{
    codec::{
        CodecError, DeviceRow, cluster_from_proto, device_from_proto, node_from_proto, profile_from_proto,
    },
    limits::SNAPSHOT_RECORD_BYTES,
    model::{
        device_command::{DeviceCommand, DeviceCommandRequest, SpentKey, rollout::Rollout},
        ids::{DeviceCommandId, DeviceKey, Incarnation, NodeId},
        policy::Setting,
        profile::Profile,
        session_end::EndReason,
        state::{Node, State},
    },
    view::{holder::Holder, writer::RowContent},
};

/// Error returned when a snapshot cannot be loaded.
#[derive(Debug, Error)]
pub enum RestoreError {
    /// Reading failed, or the input ended in the middle of a record.
    #[error("cannot read the snapshot: {0}")]
    Io(#[from] io::Error),
    /// A record is corrupt or was written by a newer version.
    #[error("record {record} of the snapshot: {source}")]
    Record {
        /// The zero-based record number.
        record: u64,
        source: CodecError,
    },
    /// A record's length prefix exceeds the maximum record size.
    #[error("record {record} of the snapshot is too long: {length} bytes")]
    TooLong {
        /// The zero-based record number.
        record: u64,
        length: u64,
    },
    /// A record is inconsistent with the preceding ones.
    #[error("record {record} of the snapshot: {problem}")]
    Inconsistent {
        /// The zero-based record number.
        record: u64,
        problem: &'static str,
    },
}

impl State {
    /// Reads a snapshot body until the end of `input`.
    ///
    /// The returned state has applied index 0. Call [`State::advance`] with the snapshot's index,
    /// then pass the state to [`State::install`].
    ///
    /// # Errors
    /// See [`RestoreError`]. Truncation at a record boundary is not detected here, so the caller
    /// must verify a record count or checksum.
    pub fn restore(input: &mut impl Read) -> Result<State, RestoreError> {
        let mut input = BufReader::new(input);
        let (mut restorer, mut buffer, mut number) = (Restorer::default(), Vec::new(), 0);
        while let Some(record) = next(&mut input, &mut buffer, number)? {
            restorer.add(record, number == 0).map_err(|error| error.at(number))?;
            number += 1;
        }
        if number == 0 {
            return Err(RecordError::Inconsistent("the snapshot is empty").at(number));
        }
        restorer.state.publish_cluster();
        Ok(restorer.state)
    }
}

/// Reads the next record, or returns `None` at the end of the input. `record` is its number, for
/// errors.
pub(crate) fn next(
    input: &mut impl BufRead,
    buffer: &mut Vec<u8>,
    record: u64,
) -> Result<Option<SnapshotRecord>, RestoreError> {
    if input.fill_buf()?.is_empty() {
        return Ok(None);
    }
    let length = length(input)?;
    if length > SNAPSHOT_RECORD_BYTES as u64 {
        return Err(RestoreError::TooLong { record, length });
    }
    buffer.resize(length as usize, 0);
    input.read_exact(buffer)?;
    let read = SnapshotRecord::decode(buffer.as_slice());
    read.map(Some).map_err(|error| RestoreError::Record { record, source: error.into() })
}

/// Reads a varint of at most ten bytes. Overflowing bits need no check, because such a length
/// exceeds the record limit anyway.
fn length(input: &mut impl Read) -> io::Result<u64> {
    let mut length = 0_u64;
    for position in 0..10 {
        let mut byte = [0];
        input.read_exact(&mut byte)?;
        length |= u64::from(byte[0] & 0x7f) << (7 * position).min(63);
        if byte[0] & 0x80 == 0 {
            return Ok(length);
        }
    }
    Err(io::Error::new(io::ErrorKind::InvalidData, "invalid record length prefix"))
}

/// A [`RestoreError`] that does not have its record number yet.
pub(crate) enum RecordError {
    Codec(CodecError),
    /// The record is inconsistent with the preceding ones.
    Inconsistent(&'static str),
}

impl From<CodecError> for RecordError {
    fn from(error: CodecError) -> Self {
        Self::Codec(error)
    }
}

impl RecordError {
    /// Attaches the record number.
    pub(crate) fn at(self, record: u64) -> RestoreError {
        match self {
            Self::Codec(source) => RestoreError::Record { record, source },
            Self::Inconsistent(problem) => RestoreError::Inconsistent { record, problem },
        }
    }
}

/// Builds a state from a sequence of records.
#[derive(Default)]
struct Restorer {
    state: State,
    profiles: Vec<Arc<Profile>>,
    holders: HashMap<(NodeId, Incarnation), Arc<Holder>>,
    /// The device command requests read so far, indexed by their number.
    requests: Vec<Arc<DeviceCommandRequest>>,
    last_command: DeviceCommandId,
}

impl Restorer {
    fn add(&mut self, record: SnapshotRecord, is_first: bool) -> Result<(), RecordError> {
        let kind = record.kind.ok_or(CodecError::UnknownKind("a record"))?;
        if is_first != matches!(kind, Kind::Cluster(_)) {
            return Err(RecordError::Inconsistent("the cluster record must come first and appear only once"));
        }
        match kind {
            Kind::Cluster(record) => self.state.cluster = cluster_from_proto(&record)?,
            Kind::Node(record) => self.add_node(record)?,
            Kind::Profile(record) => self.add_profile(record)?,
            Kind::Device(record) => self.add_device(record)?,
            Kind::DeviceCommandRequest(record) => self.add_command_request(record)?,
            Kind::DeviceCommand(record) => self.add_command(record)?,
            Kind::Rollout(record) => {
                let rollout = Arc::new(Rollout::from_record(record)?);
                self.state.writer.tables().device_commands.write().rollouts.insert(rollout.id, rollout);
            }
            Kind::SpentKey(record) => {
                self.state
                    .writer
                    .tables()
                    .device_commands
                    .write()
                    .add_spent_key(SpentKey::from_record(record)?);
            }
            setting => {
                let cluster = self.state.cluster.as_mut();
                let missing = RecordError::Inconsistent("found a setting, but the cluster is not founded");
                cluster.ok_or(missing)?.settings.restore(Setting::from_record(setting)?)?;
            }
        }
        Ok(())
    }

    fn add_node(&mut self, record: proto::NodeRecord) -> Result<(), RecordError> {
        let mut node = node_from_proto(record)?;
        let (id, incarnation, up) = (node.view.id, node.view.incarnation, node.view.up);
        if !self.profiles.is_empty() {
            return Err(RecordError::Inconsistent("a node record follows the device records"));
        }
        let has_name = |other: &Node| other.view.name == node.view.name;
        if self.state.nodes.contains_key(&id) || self.state.nodes.values().any(has_name) {
            return Err(RecordError::Inconsistent("duplicate node id or name"));
        }
        if incarnation == Incarnation(0) && up {
            return Err(RecordError::Inconsistent("a node is up without an incarnation"));
        }
        if incarnation != Incarnation(0) {
            let new = if up { Holder::up } else { Holder::down };
            let holder = Arc::new(new(id, incarnation));
            self.holders.insert((id, incarnation), Arc::clone(&holder));
            node.holder = Some(holder);
        }
        self.state.nodes.insert(id, node);
        Ok(())
    }

    fn add_profile(&mut self, record: proto::ProfileRecord) -> Result<(), RecordError> {
        if record.number as usize != self.profiles.len() {
            return Err(RecordError::Inconsistent("a profile is out of sequence"));
        }
        let profile = record.profile.ok_or(CodecError::Missing("a profile"))?;
        self.profiles.push(Arc::new(profile_from_proto(profile)));
        Ok(())
    }

    fn add_device(&mut self, record: proto::DeviceRecord) -> Result<(), RecordError> {
        let row = device_from_proto(record);
        let profile = self.profiles.get(row.profile as usize).cloned();
        let profile = profile.ok_or(RecordError::Inconsistent("a device refers to an unknown profile"))?;
        let holder = row.holder.map(|(node, incarnation)| self.holder(node, incarnation));
        if let Some(holder) = &holder {
            let has_stopped = row.last_end.is_some_and(|end| end.ending.reason == EndReason::NodeStopped);
            holder.restore_end(row.away_since, has_stopped);
        }
        let DeviceRow { namespace, device, owner, epoch, instance, attach_number, is_dismissed, .. } = row;
        let key = DeviceKey { namespace, device };
        let entry = self.state.writer.find(&key);
        if entry.row().is_some() {
            return Err(RecordError::Inconsistent("duplicate device"));
        }
        let content = RowContent {
            epoch,
            instance,
            attach_number,
            profile,
            owner,
            holder,
            is_dismissed,
            last_end: row.last_end,
        };
        self.state.writer.put(entry, &key, content);
        Ok(())
    }

    fn add_command_request(&mut self, record: proto::DeviceCommandRequestRecord) -> Result<(), RecordError> {
        if record.number as usize != self.requests.len() {
            return Err(RecordError::Inconsistent("a device command request is out of sequence"));
        }
        let request = record.request.ok_or(CodecError::Missing("a command's request"))?;
        self.requests.push(Arc::new(DeviceCommandRequest::from_proto(request)));
        Ok(())
    }

    fn add_command(&mut self, record: proto::DeviceCommandRecord) -> Result<(), RecordError> {
        let command = DeviceCommand::from_record(record, &self.requests)?;
        if command.id <= self.last_command {
            return Err(RecordError::Inconsistent("the device commands are not sorted by id"));
        }
        self.last_command = command.id;
        self.state.writer.tables().device_commands.write().insert(command);
        Ok(())
    }

    /// Returns the shared `Holder` for a row. An incarnation other than the node's current one has
    /// ended.
    fn holder(&mut self, node: NodeId, incarnation: Incarnation) -> Arc<Holder> {
        let holder = self.holders.entry((node, incarnation));
        Arc::clone(holder.or_insert_with(|| Arc::new(Holder::down(node, incarnation))))
    }
}
