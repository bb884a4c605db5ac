//! The backup manifest, which describes and checksums the body of a backup file.

use std::time::SystemTime;

use prost::Message;
use rollcall_proto::storage::{self, BackupManifest};

use crate::{
    codec::CodecError,
    model::ids::{ClusterId, LogIndex},
};

/// The backup format version that this build writes.
pub(super) const FORMAT: u32 = 1;

/// A validated backup manifest.
#[derive(Clone, PartialEq)]
pub struct Manifest {
    record: BackupManifest,
    cluster: ClusterId,
    sha256: [u8; 32],
}

// The record may contain private keys.
impl std::fmt::Debug for Manifest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Manifest")
            .field("cluster", &self.cluster)
            .field("index", &self.index())
            .finish_non_exhaustive()
    }
}

impl Manifest {
    /// Validates a decoded manifest.
    ///
    /// # Errors
    /// Fails if a required field is missing or has the wrong length.
    pub fn from_proto(record: BackupManifest) -> Result<Self, CodecError> {
        let length = |field, bytes: &[u8]| CodecError::BadLength { field, length: bytes.len() };
        let cluster = ClusterId::from_bytes(&record.cluster_id);
        let cluster = cluster.ok_or_else(|| length("the cluster's id", &record.cluster_id))?;
        let sha256 = record.body_sha256.as_ref().try_into();
        let sha256 = sha256.map_err(|_| length("the SHA-256", &record.body_sha256))?;
        if record.last_log_id.is_none() {
            return Err(CodecError::Missing("the last log id"));
        }
        if record.membership.is_none() {
            return Err(CodecError::Missing("the membership"));
        }
        Ok(Self { record, cluster, sha256 })
    }

    pub fn to_proto(&self) -> &BackupManifest {
        &self.record
    }

    /// Decodes and validates a protobuf-encoded manifest.
    ///
    /// # Errors
    /// Fails if `bytes` is not a valid message, or if [`Self::from_proto`] rejects it.
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        Self::from_proto(BackupManifest::decode(bytes)?)
    }

    /// Returns the format version of the file.
    pub fn format(&self) -> u32 {
        self.record.format
    }

    /// Returns the id of the cluster that was backed up.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// Returns the index of the last log entry included in the backup.
    pub fn index(&self) -> LogIndex {
        LogIndex(self.record.last_log_id.as_ref().map_or(0, |at| at.index))
    }

    /// Returns the term of the last log entry included in the backup.
    pub fn term(&self) -> u64 {
        self.record.last_log_id.as_ref().map_or(0, |at| at.term)
    }

    /// Returns the names of the voters, ordered by node id.
    pub fn voters(&self) -> Vec<String> {
        self.members().filter(|(_, _, votes)| *votes).map(|(_, name, _)| name).collect()
    }

    /// Returns the names of the learners, ordered by node id.
    pub fn learners(&self) -> Vec<String> {
        self.members().filter(|(_, _, votes)| !*votes).map(|(_, name, _)| name).collect()
    }

    /// Returns `(id, name, is_voter)` for each member.
    fn members(&self) -> impl Iterator<Item = (u64, String, bool)> {
        self.record.membership.iter().flat_map(members)
    }

    /// Returns the number of node records.
    pub fn nodes(&self) -> u64 {
        self.record.nodes
    }

    /// Returns the number of device records.
    pub fn devices(&self) -> u64 {
        self.record.devices
    }

    /// Returns the number of devices that were connected.
    pub fn sessions(&self) -> u64 {
        self.record.sessions
    }

    /// Returns the creation time, according to the clock of the node that saved the backup.
    pub fn created_at(&self) -> Option<SystemTime> {
        self.record.created_at.and_then(|at| at.try_into().ok())
    }

    /// Returns the Rollcall version that saved the backup.
    pub fn version(&self) -> &str {
        &self.record.version
    }

    /// Returns the name of the node that saved the backup.
    pub fn saved_by(&self) -> &str {
        &self.record.saved_by
    }

    /// Returns the server's directory, if `rollcall setup` has created the cluster.
    pub fn setup(&self) -> Option<&storage::SetupDirectory> {
        self.record.setup.as_ref()
    }

    pub fn body_bytes(&self) -> u64 {
        self.record.body_bytes
    }

    /// Returns the SHA-256 of the body.
    pub fn sha256(&self) -> [u8; 32] {
        self.sha256
    }
}

/// Returns `(id, name, is_voter)` for each member, ordered by id.
pub(super) fn members(membership: &storage::Membership) -> Vec<(u64, String, bool)> {
    let votes = |id| membership.configs.iter().any(|voters| voters.ids.contains(&id));
    let mut members: Vec<_> =
        membership.members.iter().map(|(id, member)| (*id, member.name.clone(), votes(*id))).collect();
    members.sort_unstable();
    members
}
