//! Validates and counts the records of a backup without loading them into memory.

use std::{collections::HashMap, io::BufRead};

use rollcall_proto::storage::{DeviceRecord, snapshot_record::Kind};

use crate::{
    codec::{CodecError, cluster_from_proto, node_from_proto},
    model::{
        admission::host_of,
        policy::Setting,
        snapshot::{RestoreError, next_record},
        state::Cluster,
    },
};

/// Record counts and the highest ids found in a backup body.
#[derive(Debug, Default)]
pub(super) struct RecordScan {
    pub(super) records: u64,
    pub(super) nodes: u64,
    pub(super) devices: u64,
    /// The number of devices with a session on a node that is up.
    pub(super) sessions: u64,
    /// The cluster record, with the members added to its admissions, so that they can join a
    /// restored cluster.
    pub(super) cluster: Option<Cluster>,
    pub(super) highest_node: u64,
    pub(super) highest_epoch: u64,
    profiles: u32,
    /// The number of device command requests seen so far.
    command_requests: u32,
    /// Maps the id of each node that is up to its incarnation.
    up: HashMap<u64, u64>,
}

impl RecordScan {
    /// Scans all records in `input`.
    ///
    /// # Errors
    /// Fails if a record cannot be decoded or is inconsistent with earlier records.
    pub(super) fn of(input: &mut impl BufRead) -> Result<Self, RestoreError> {
        let (mut scan, mut buffer) = (Self::default(), Vec::new());
        while let Some(record) = next_record(input, &mut buffer, scan.records)? {
            let kind = record.kind.ok_or(CodecError::UnknownKind("a record"));
            scan.add(kind.map_err(|error| scan.damaged(error))?)?;
            scan.records += 1;
        }
        match scan.cluster {
            Some(_) => Ok(scan),
            None => Err(scan.inconsistent("the cluster record is missing")),
        }
    }

    fn add(&mut self, kind: Kind) -> Result<(), RestoreError> {
        if (self.records == 0) != matches!(kind, Kind::Cluster(_)) {
            return Err(self.inconsistent("the cluster record must come first and appear only once"));
        }
        match kind {
            Kind::Cluster(record) => {
                self.cluster = cluster_from_proto(&record).map_err(|error| self.damaged(error))?;
            }
            Kind::Node(record) => {
                let node = node_from_proto(record).map_err(|error| self.damaged(error))?;
                self.nodes += 1;
                if let Some(cluster) = &mut self.cluster {
                    cluster.admissions.record(&node.view.name, host_of(&node.view.addresses.peer), false);
                }
                self.highest_node = self.highest_node.max(node.view.id.0);
                if node.view.up {
                    self.up.insert(node.view.id.0, node.view.incarnation.0);
                }
            }
            Kind::Profile(record) => {
                if record.number != self.profiles || record.profile.is_none() {
                    return Err(self.inconsistent("a profile is missing or out of sequence"));
                }
                self.profiles += 1;
            }
            Kind::Device(record) => self.add_device(&record)?,
            Kind::DeviceCommandRequest(record) => {
                if record.number != self.command_requests || record.request.is_none() {
                    return Err(self.inconsistent("a device command request is missing or out of sequence"));
                }
                self.command_requests += 1;
            }
            Kind::DeviceCommand(record) => {
                if record.request >= self.command_requests {
                    return Err(self.inconsistent("a device command refers to an unknown request"));
                }
            }
            Kind::Rollout(_) | Kind::SpentKey(_) => {}
            setting => drop(Setting::from_record(setting).map_err(|error| error.at(self.records))?),
        }
        Ok(())
    }

    fn add_device(&mut self, record: &DeviceRecord) -> Result<(), RestoreError> {
        if record.profile >= self.profiles {
            return Err(self.inconsistent("a device refers to an unknown profile"));
        }
        self.devices += 1;
        self.highest_epoch = self.highest_epoch.max(record.epoch);
        if self.up.get(&record.node_id) == Some(&record.incarnation) {
            self.sessions += 1;
        }
        Ok(())
    }

    fn damaged(&self, source: CodecError) -> RestoreError {
        RestoreError::Record { record: self.records, source }
    }

    fn inconsistent(&self, problem: &'static str) -> RestoreError {
        RestoreError::Inconsistent { record: self.records, problem }
    }
}
