//! Enrolment tokens, and the device keys registered with them.

use std::fmt;

use bytes::Bytes;
use compact_str::CompactString;
use rollcall_proto::storage::{EnrolmentRecord, Invitation, InvitationRecord, RevocationRecord};
use thiserror::Error;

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

/// A device's public key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PublicKey {
    Ed25519([u8; 32]),
    /// An uncompressed SEC 1 point. Android's keystore and Java 8 have no Ed25519.
    P256([u8; 65]),
}

impl PublicKey {
    /// The first byte of an uncompressed SEC 1 point.
    const UNCOMPRESSED: u8 = 4;

    /// Parses a raw key, whose length determines the algorithm.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let p256 = || bytes.try_into().ok().filter(|point: &[u8; 65]| point[0] == Self::UNCOMPRESSED);
        bytes.try_into().ok().map(Self::Ed25519).or_else(|| p256().map(Self::P256))
    }

    pub fn as_bytes(&self) -> &[u8] {
        match self {
            Self::Ed25519(key) => key,
            Self::P256(point) => point,
        }
    }

    pub(crate) fn from_proto(bytes: &Bytes) -> Result<Self, CodecError> {
        Self::from_bytes(bytes).ok_or(CodecError::BadLength { field: "a device's key", length: bytes.len() })
    }
}

/// Why an enrolment token does not admit a device. The messages are shown only to clients that
/// hold the token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum TokenRefusal {
    #[error("it is unknown, expired, revoked or already used")]
    Unknown,
    #[error("it has expired")]
    Expired,
    #[error("it was issued for another namespace")]
    OtherNamespace,
    #[error("it was issued for another device id")]
    OtherDevice,
    #[error("all of its uses are consumed")]
    UsedUp,
    #[error(
        "a device with this id already has a key; use another id, or issue a new token for this exact \
         id to replace the key"
    )]
    HasKey,
    #[error("the device's key was revoked after the token was issued; issue a new token")]
    Revoked,
    #[error(
        "a device with this id belongs to other groups; use another id, or issue a new token for this \
         exact id to move the device"
    )]
    OtherGroups,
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
    /// `None` for a single-use token, which is deleted when it is used.
    pub reuse: Option<Reuse>,
}

/// The state of a reusable token. The token is kept until it expires or is revoked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Reuse {
    pub max_uses: u32,
    pub uses: u32,
    /// The value of [`Enrolments::revocations`] when the token was stored.
    pub(crate) revocations: u64,
}

impl Reuse {
    /// Returns the state of an unused token.
    pub fn new(max_uses: u32) -> Self {
        Self { max_uses, uses: 0, revocations: 0 }
    }
}

fn matches(pattern: &str, name: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == name, |prefix| name.starts_with(prefix))
}

impl EnrolmentToken {
    fn matches_id(&self, id: &str) -> bool {
        matches(&self.device, id)
    }

    /// Returns whether a device that enrols with this token may join `group`.
    pub fn allows_group(&self, group: &str) -> bool {
        self.groups.iter().any(|pattern| matches(pattern, group))
    }

    /// Replacing a key requires a single-use token that names the device exactly and is not older
    /// than the key. An older token was issued before the current key was registered, so it cannot
    /// have been meant to replace that key.
    fn may_replace(&self, current: &Enrolment) -> bool {
        self.reuse.is_none() && !self.device.ends_with('*') && current.since <= self.since
    }

    pub(crate) fn to_proto(&self) -> Invitation {
        Invitation {
            namespace: self.namespace.to_string(),
            device_id: self.device.to_string(),
            groups: self.groups.iter().map(ToString::to_string).collect(),
            until_unix_ms: self.until.0,
            since_unix_ms: self.since.0,
            max_uses: self.reuse.map_or(0, |reuse| reuse.max_uses),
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
            reuse: (message.max_uses > 0).then(|| Reuse::new(message.max_uses)),
        })
    }

    pub(super) fn to_record(&self, digest: TokenDigest) -> InvitationRecord {
        InvitationRecord {
            token_sha256: bytes_to_proto(&digest.0),
            invitation: Some(self.to_proto()),
            uses: self.reuse.map_or(0, |reuse| reuse.uses),
            revocations: self.reuse.map_or(0, |reuse| reuse.revocations),
        }
    }

    pub(super) fn from_record(record: InvitationRecord) -> Result<(TokenDigest, Self), CodecError> {
        let mut token = Self::from_proto(record.invitation)?;
        token.reuse =
            token.reuse.map(|reuse| Reuse { uses: record.uses, revocations: record.revocations, ..reuse });
        Ok((TokenDigest::from_proto(&record.token_sha256)?, token))
    }
}

/// A device's registered key. An enrolled device can attach only with this key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Enrolment {
    pub key: PublicKey,
    /// The groups that the device may join: names, or prefixes followed by `*`.
    pub groups: Vec<CompactString>,
    /// The token with which the device enrolled.
    pub token: TokenDigest,
    /// When the device enrolled.
    pub since: UnixMillis,
}

impl Enrolment {
    pub(super) fn to_record(&self, device: &DeviceKey) -> EnrolmentRecord {
        EnrolmentRecord {
            device: Some(device_key_to_proto(device)),
            public_key: bytes_to_proto(self.key.as_bytes()),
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

/// Records that a device's key was revoked. Holds the value of [`Enrolments::revocations`] after
/// the revocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Revocation(u64);

impl Revocation {
    pub(super) fn to_record(self, device: &DeviceKey) -> RevocationRecord {
        RevocationRecord { device: Some(device_key_to_proto(device)), revocations: self.0 }
    }

    pub(super) fn from_record(record: RevocationRecord) -> Result<(DeviceKey, Self), CodecError> {
        Ok((device_key_from_proto(record.device)?, Self(record.revocations)))
    }
}

/// All enrolment tokens and all enrolled devices.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Enrolments {
    pub(crate) tokens: ShardedMap<TokenDigest, EnrolmentToken>,
    pub(crate) devices: ShardedMap<DeviceKey, Enrolment>,
    /// Devices whose key was revoked while a reusable token for their id existed. A device usually
    /// still has that token, and would otherwise undo the revocation by enrolling again. An entry
    /// is kept until every older reusable token is gone.
    pub(crate) revoked: ShardedMap<DeviceKey, Revocation>,
    /// Counts revoked and replaced keys. When the count increases, each node revalidates the
    /// sessions that it holds.
    pub(crate) revocations: u64,
}

impl Enrolments {
    /// Returns the token `digest` if it allows `device` to enrol at time `at`.
    pub(crate) fn check(
        &self,
        digest: &TokenDigest,
        device: &DeviceKey,
        at: UnixMillis,
    ) -> Result<&EnrolmentToken, TokenRefusal> {
        let token = self.tokens.get(digest).ok_or(TokenRefusal::Unknown)?;
        let is_revoked = |reuse: Reuse| self.revoked.get(device).is_some_and(|it| it.0 > reuse.revocations);
        if at >= token.until {
            Err(TokenRefusal::Expired)
        } else if device.namespace != token.namespace {
            Err(TokenRefusal::OtherNamespace)
        } else if !token.matches_id(&device.device) {
            Err(TokenRefusal::OtherDevice)
        } else if token.reuse.is_some_and(|reuse| reuse.uses >= reuse.max_uses) {
            Err(TokenRefusal::UsedUp)
        } else if self.devices.get(device).is_some_and(|current| !token.may_replace(current)) {
            Err(TokenRefusal::HasKey)
        } else if token.reuse.is_some_and(is_revoked) {
            Err(TokenRefusal::Revoked)
        } else {
            Ok(token)
        }
    }

    /// Stores a new token.
    pub(crate) fn add_token(&mut self, digest: TokenDigest, mut token: EnrolmentToken) {
        token.reuse = token.reuse.map(|reuse| Reuse { revocations: self.revocations, ..reuse });
        self.tokens.insert(digest, token);
    }

    /// Consumes one use of a token.
    pub(crate) fn use_token(&mut self, digest: TokenDigest) {
        if let Some(token) = self.tokens.remove(&digest)
            && let Some(reuse) = token.reuse
        {
            let reuse = Some(Reuse { uses: reuse.uses + 1, ..reuse });
            self.tokens.insert(digest, EnrolmentToken { reuse, ..(*token).clone() });
        }
    }

    /// Removes the tokens for which `is_obsolete` is true, and returns whether there were any.
    pub(crate) fn remove_tokens(
        &mut self,
        is_obsolete: impl Fn(&TokenDigest, &EnrolmentToken) -> bool,
    ) -> bool {
        let obsolete = self.tokens.iter().filter(|(digest, token)| is_obsolete(digest, token));
        let obsolete: Vec<_> = obsolete.map(|(digest, token)| (*digest, token.reuse.is_some())).collect();
        for (digest, _) in &obsolete {
            self.tokens.remove(digest);
        }
        if obsolete.iter().any(|(_, is_reusable)| *is_reusable) {
            self.forget_old_revocations();
        }
        !obsolete.is_empty()
    }

    /// Removes the revocations that precede every reusable token.
    fn forget_old_revocations(&mut self) {
        let oldest = self.tokens.iter().filter_map(|(_, token)| Some(token.reuse?.revocations)).min();
        let old = self.revoked.iter().filter(|(_, revocation)| oldest.is_none_or(|it| revocation.0 <= it));
        for device in old.map(|(device, _)| device.clone()).collect::<Vec<_>>() {
            self.revoked.remove(&device);
        }
    }

    /// Returns how many entries count towards the limit on keys once `device` has a key.
    pub(crate) fn len_with(&self, device: &DeviceKey) -> usize {
        let is_new = self.devices.get(device).is_none() && self.revoked.get(device).is_none();
        self.devices.len() + self.revoked.len() + usize::from(is_new)
    }

    /// Sets the device's key, replacing any previous one.
    pub(crate) fn bind(&mut self, device: DeviceKey, enrolment: Enrolment) {
        self.revoked.remove(&device);
        if self.devices.insert(device, enrolment).is_some() {
            self.revocations += 1;
        }
    }

    /// Removes the device's key. Returns `false` if it had none.
    pub(crate) fn unbind(&mut self, device: &DeviceKey) -> bool {
        if self.devices.remove(device).is_none() {
            return false;
        }
        self.revocations += 1;
        let could_enrol_again = self.tokens.iter().any(|(_, token)| {
            token.reuse.is_some() && token.namespace == device.namespace && token.matches_id(&device.device)
        });
        if could_enrol_again {
            self.revoked.insert(device.clone(), Revocation(self.revocations));
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(reuse: Option<Reuse>) -> EnrolmentToken {
        let (since, until) = (UnixMillis(0), UnixMillis(100));
        EnrolmentToken {
            namespace: "default".into(),
            device: "d*".into(),
            groups: vec![],
            until,
            since,
            reuse,
        }
    }

    fn enrol_and_revoke(all: &mut Enrolments, id: &str) {
        let (key, token) = (PublicKey::Ed25519([1; 32]), TokenDigest([0; 32]));
        all.bind(DeviceKey::new("", id), Enrolment { key, groups: vec![], token, since: UnixMillis(1) });
        assert!(all.unbind(&DeviceKey::new("", id)));
    }

    #[test]
    fn revocations_are_kept_only_while_an_older_reusable_token_exists() {
        let [single, old, new] = [1, 2, 3].map(|byte| TokenDigest([byte; 32]));
        let mut all = Enrolments::default();
        all.add_token(single, token(None));
        enrol_and_revoke(&mut all, "d0");
        all.add_token(old, token(Some(Reuse::new(9))));
        enrol_and_revoke(&mut all, "other");
        assert_eq!(all.revoked.len(), 0);

        enrol_and_revoke(&mut all, "d1");
        all.add_token(new, token(Some(Reuse::new(9))));
        enrol_and_revoke(&mut all, "d2");
        assert_eq!(all.revoked.len(), 2);
        all.remove_tokens(|digest, _| *digest == old);
        assert_eq!(all.revoked.len(), 1);
        assert_eq!(all.check(&new, &DeviceKey::new("", "d2"), UnixMillis(2)), Err(TokenRefusal::Revoked));
        all.remove_tokens(|digest, _| *digest == new);
        assert_eq!(all.revoked.len(), 0);
    }

    #[test]
    fn key_length_determines_algorithm() {
        assert_eq!(PublicKey::from_bytes(&[7; 32]), Some(PublicKey::Ed25519([7; 32])));
        assert_eq!(PublicKey::from_bytes(&[4; 65]), Some(PublicKey::P256([4; 65])));
        for invalid in [&[][..], &[2; 33], &[4; 64], &[7; 65]] {
            assert_eq!(PublicKey::from_bytes(invalid), None);
        }
    }
}
