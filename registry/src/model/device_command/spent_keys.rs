//! The keys of evicted device commands. Each is kept until its command would have expired, so that a
//! repeated request cannot run the command again.

use compact_str::CompactString;
use rollcall_proto::storage::SpentKeyRecord;
use sha2::{Digest, Sha256};

use super::{DeviceCommand, DeviceCommandState};
use crate::{
    codec::CodecError,
    model::ids::{DeviceCommandId, DeviceKey, UnixMillis},
};

/// What remains of an evicted command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SpentKey {
    /// See [`Self::digest_of`].
    pub(super) digest: [u8; 16],
    pub(super) namespace: CompactString,
    pub command: DeviceCommandId,
    /// See [`super::DeviceCommandRequest::content_digest`].
    pub content_digest: u64,
    pub state: DeviceCommandState,
    pub expires_at: UnixMillis,
}

impl SpentKey {
    /// Returns `None` if the command's key need not outlive it.
    pub(super) fn of(command: &DeviceCommand) -> Option<Self> {
        let request = &command.request;
        Some(Self {
            content_digest: request.content_digest()?,
            digest: Self::digest_of(&command.device_key(), &request.key),
            namespace: request.namespace.clone(),
            command: command.id,
            state: command.state,
            expires_at: request.expires_at,
        })
    }

    /// Hashes a device's key. The result is stored, so it must be identical in all versions.
    pub(super) fn digest_of(device: &DeviceKey, key: &str) -> [u8; 16] {
        let mut hash = Sha256::new();
        for part in [device.namespace.as_str(), device.device.as_str(), key] {
            hash.update((part.len() as u64).to_be_bytes());
            hash.update(part);
        }
        let hash = hash.finalize();
        std::array::from_fn(|at| hash[at])
    }

    pub(crate) fn to_record(&self) -> SpentKeyRecord {
        SpentKeyRecord {
            digest: self.digest.to_vec().into(),
            namespace: self.namespace.to_string(),
            command_id: self.command.0,
            content_digest: self.content_digest,
            state: self.state.to_proto().into(),
            expire_time_unix_ms: self.expires_at.0,
        }
    }

    pub(crate) fn from_record(record: SpentKeyRecord) -> Result<Self, CodecError> {
        Ok(Self {
            digest: record.digest[..].try_into().map_err(|_| CodecError::Missing("the digest of a key"))?,
            namespace: record.namespace.into(),
            command: DeviceCommandId(record.command_id),
            content_digest: record.content_digest,
            state: DeviceCommandState::from_proto(record.state)?,
            expires_at: UnixMillis(record.expire_time_unix_ms),
        })
    }
}
