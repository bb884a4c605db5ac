//! Rewrites the snapshot records of one cluster for use by a new cluster.
//!
//! Indexes, epochs and node ids start above anything that the old cluster assigned, so a value
//! stored by a caller or device never appears newer than the new cluster's state.

use std::io::{BufRead, Write};

use prost::Message;
use rollcall_proto::storage::{
    Admission, ClusterRecord, DeviceCommandRecord, DeviceCommandState, DeviceRecord, NodeRecord,
    SessionEndReason, SessionEndRecord, SnapshotRecord, snapshot_record::Kind,
};

use crate::{
    codec::CodecError,
    model::{
        device_command::rollout::Rollout,
        ids::UnixMillis,
        snapshot::{RestoreError, next_record},
    },
};

/// Replaces the cluster's identity and nodes, and removes all sessions.
#[derive(Debug, Clone)]
pub(super) struct RecordRewriter {
    pub(super) cluster_id: [u8; 16],
    pub(super) token_key: [u8; 32],
    pub(super) epoch_base: u64,
    pub(super) next_node_id: u64,
    pub(super) admissions: Vec<Admission>,
    /// The creation time of the new cluster.
    pub(super) at: UnixMillis,
    /// The only node of the new cluster.
    pub(super) founder: NodeRecord,
}

impl RecordRewriter {
    /// Returns the records that replace `kind`. Fields not mentioned here are preserved.
    /// `idempotent` collects that property of each device command request.
    fn records(&self, kind: Kind, idempotent: &mut Vec<bool>) -> Result<Vec<Kind>, CodecError> {
        Ok(match kind {
            Kind::Cluster(cluster) => {
                let cluster = ClusterRecord {
                    cluster_id: self.cluster_id.to_vec().into(),
                    token_key: self.token_key.to_vec().into(),
                    epoch_base: self.epoch_base,
                    next_node_id: self.next_node_id,
                    admissions: self.admissions.clone(),
                    ..cluster
                };
                vec![Kind::Cluster(cluster), Kind::Node(self.founder.clone())]
            }
            Kind::Node(_) => Vec::new(),
            // The record keeps its epoch, instance and attach number, so that stale attaches are
            // still rejected.
            Kind::Device(device) => vec![Kind::Device(self.without_session(device))],
            Kind::DeviceCommandRequest(record) => {
                let options = record.request.as_ref().and_then(|request| request.options);
                idempotent.push(options.is_none_or(|options| options.idempotent));
                vec![Kind::DeviceCommandRequest(record)]
            }
            // An idempotent command is redelivered, because the node that sent it does not exist in
            // the new cluster.
            Kind::DeviceCommand(command) if idempotent.get(command.request as usize) == Some(&false) => {
                vec![Kind::DeviceCommand(self.ended(command))]
            }
            Kind::Rollout(record) => {
                let mut rollout = Rollout::from_record(record)?;
                rollout.restored();
                vec![Kind::Rollout(rollout.to_record())]
            }
            other => vec![other],
        })
    }

    /// Ends an open command with an unknown outcome. Even a queued one may have run since the backup.
    fn ended(&self, command: DeviceCommandRecord) -> DeviceCommandRecord {
        use DeviceCommandState::{Queued, Running, Sent, Unanswered};
        if !matches!(command.state(), Queued | Sent | Running) {
            return command;
        }
        let (state, held_by) = (Unanswered.into(), String::new());
        DeviceCommandRecord { state, end_time_unix_ms: self.at.0, result: None, held_by, ..command }
    }

    /// Removes the device's session and starts its expiry period at `self.at`. Without a timestamp
    /// the record would expire immediately.
    fn without_session(&self, device: DeviceRecord) -> DeviceRecord {
        let timed = device.assignment.is_none() && device.away_since_unix_ms == 0;
        let away_since_unix_ms = if timed { self.at.0 } else { device.away_since_unix_ms };
        let was_connected = device.node_id != 0 && device.away_since_unix_ms == 0;
        let lost = was_connected.then(|| SessionEndRecord {
            epoch: device.epoch,
            at_unix_ms: self.at.0,
            reason: SessionEndReason::NodeLost.into(),
            ..SessionEndRecord::default()
        });
        // The new cluster does not have the names of the old nodes.
        let last_end = lost.or(device.last_end).map(|end| SessionEndRecord { node_id: 0, ..end });
        DeviceRecord { node_id: 0, incarnation: 0, away_since_unix_ms, last_end, ..device }
    }

    /// Rewrites all records from `input` to `output`.
    ///
    /// # Errors
    /// Fails on a corrupt record or an I/O error.
    pub(super) fn rewrite(
        &self,
        input: &mut impl BufRead,
        output: &mut impl Write,
    ) -> Result<(), RestoreError> {
        let (mut read, mut written, mut number) = (Vec::new(), Vec::new(), 0);
        let mut idempotent = Vec::new();
        while let Some(record) = next_record(input, &mut read, number)? {
            let kind = record.kind.ok_or(CodecError::UnknownKind("a record"));
            let kinds = kind.and_then(|kind| self.records(kind, &mut idempotent));
            for kind in kinds.map_err(|source| RestoreError::Record { record: number, source })? {
                written.clear();
                let record = SnapshotRecord { kind: Some(kind) };
                record.encode_length_delimited(&mut written).map_err(std::io::Error::other)?;
                output.write_all(&written)?;
            }
            number += 1;
        }
        Ok(())
    }
}
