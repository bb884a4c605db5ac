//! Enrolment tokens, and the device keys registered with them.

use std::fmt;

use bytes::Bytes;
use compact_str::CompactString;
use rollcall_proto::storage::{EnrolmentRecord, Invitation, InvitationRecord};

use super::{
    ids::{DeviceKey, UnixMillis},
    sharded_map::ShardedMap,
};
use crate::codec::{CodecError, bytes_to_proto, device_key_from_proto, device_key_to_proto};

/// The SHA-256 of an enrolment token. The token itself is never stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TokenDigest(pub [u8; 32]);

/// Formats the first 16 hex digits, which identify the token to users.
impl fmt::Display for TokenDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0[..8].iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl TokenDigest {
    pub(crate) fn from_proto(bytes: &Bytes) -> Result<Self, CodecError> {
        let length = bytes.len();
        let digest = bytes.as_ref().try_into();
        digest.map(Self).map_err(|_| CodecError::BadLength { field: "a token's hash", length })
    }
}

/// A device's Ed25519 public key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PublicKey(pub [u8; 32]);

impl PublicKey {
    pub(crate) fn from_proto(bytes: &Bytes) -> Result<Self, CodecError> {
        let length = bytes.len();
        let key = bytes.as_ref().try_into();
        key.map(Self).map_err(|_| CodecError::BadLength { field: "a device's key", length })
    }
}

/// The scope and validity period of an enrolment token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EnrolmentToken {
    pub namespace: CompactString,
    /// A device id, or a prefix followed by `*`.
    pub device: CompactString,
    /// The groups that the device may join: names, or prefixes followed by `*`.
    pub groups: Vec<CompactString>,
    /// When the token expires.
    pub until: UnixMillis,
    /// When the token was created.
    pub since: UnixMillis,
}

impl EnrolmentToken {
    /// Returns whether this token allows `device` to enrol at time `at`. `bound` is the device's
    /// current enrolment, if any.
    ///
    /// Replacing an existing key requires a token that names the device exactly and is not older
    /// than the key. An older token was issued before the current key was registered, so it cannot
    /// have been meant to replace that key.
    pub fn admits(&self, device: &DeviceKey, bound: Option<&Enrolment>, at: UnixMillis) -> bool {
        let is_for_device = match self.device.strip_suffix('*') {
            Some(prefix) => device.device.starts_with(prefix) && bound.is_none(),
            None => device.device == self.device && bound.is_none_or(|bound| bound.since <= self.since),
        };
        is_for_device && device.namespace == self.namespace && at < self.until
    }

    pub(crate) fn to_proto(&self) -> Invitation {
        Invitation {
            namespace: self.namespace.to_string(),
            device_id: self.device.to_string(),
            groups: self.groups.iter().map(ToString::to_string).collect(),
            until_unix_ms: self.until.0,
            since_unix_ms: self.since.0,
        }
    }

    pub(crate) fn from_proto(message: Option<Invitation>) -> Result<Self, CodecError> {
        let message = message.ok_or(CodecError::Missing("the enrolment token's scope"))?;
        Ok(Self {
            namespace: message.namespace.into(),
            device: message.device_id.into(),
            groups: message.groups.into_iter().map(Into::into).collect(),
            until: UnixMillis(message.until_unix_ms),
            since: UnixMillis(message.since_unix_ms),
        })
    }

    pub(super) fn to_record(&self, digest: TokenDigest) -> InvitationRecord {
        InvitationRecord { token_sha256: bytes_to_proto(&digest.0), invitation: Some(self.to_proto()) }
    }

    pub(super) fn from_record(record: InvitationRecord) -> Result<(TokenDigest, Self), CodecError> {
        Ok((TokenDigest::from_proto(&record.token_sha256)?, Self::from_proto(record.invitation)?))
    }
}

/// A device's registered key. An enrolled device can attach only with this key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Enrolment {
    pub key: PublicKey,
    /// The groups that the device may join: names, or prefixes followed by `*`.
    pub groups: Vec<CompactString>,
    /// The token that was consumed.
    pub token: TokenDigest,
    /// When the device enrolled.
    pub since: UnixMillis,
}

impl Enrolment {
    pub(super) fn to_record(&self, device: &DeviceKey) -> EnrolmentRecord {
        EnrolmentRecord {
            device: Some(device_key_to_proto(device)),
            public_key: bytes_to_proto(&self.key.0),
            groups: self.groups.iter().map(ToString::to_string).collect(),
            token_sha256: bytes_to_proto(&self.token.0),
            since_unix_ms: self.since.0,
        }
    }

    pub(super) fn from_record(record: EnrolmentRecord) -> Result<(DeviceKey, Self), CodecError> {
        let enrolment = Self {
            key: PublicKey::from_proto(&record.public_key)?,
            groups: record.groups.into_iter().map(Into::into).collect(),
            token: TokenDigest::from_proto(&record.token_sha256)?,
            since: UnixMillis(record.since_unix_ms),
        };
        Ok((device_key_from_proto(record.device)?, enrolment))
    }
}

/// All unused enrolment tokens and all enrolled devices.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Enrolments {
    pub(crate) tokens: ShardedMap<TokenDigest, EnrolmentToken>,
    pub(crate) devices: ShardedMap<DeviceKey, Enrolment>,
    /// Counts revoked and replaced keys. When the count increases, each node revalidates the
    /// sessions that it holds.
    pub(crate) revocations: u64,
}

impl Enrolments {
    pub(crate) fn remove_expired_tokens(&mut self, at: UnixMillis) {
        let expired = self.tokens.iter().filter(|(_, token)| token.until <= at);
        let expired: Vec<_> = expired.map(|(digest, _)| *digest).collect();
        for digest in &expired {
            self.tokens.remove(digest);
        }
    }

    /// Sets the device's key, replacing any previous one.
    pub(crate) fn bind(&mut self, device: DeviceKey, enrolment: Enrolment) {
        if self.devices.insert(device, enrolment).is_some() {
            self.revocations += 1;
        }
    }

    /// Removes the device's key. Returns `false` if it had none.
    pub(crate) fn unbind(&mut self, device: &DeviceKey) -> bool {
        let existed = self.devices.remove(device).is_some();
        self.revocations += u64::from(existed);
        existed
    }
}
