//! Cluster-wide settings stored by administrators. Each has its own module with its validation and
//! encoding.
//!
//! A new setting needs a module here, a field in `Settings`, a variant of `Setting`, a record in
//! `rollcall/storage/v1/snapshot.proto`, and a command. It also needs a feature level, because
//! older versions would drop it from their snapshots. The same applies to a new field of an
//! existing setting, except in group policies, which preserve unknown fields.

mod access_rules;
mod group;
mod group_fields;
mod quota;
mod registration;

use std::{collections::BTreeMap, sync::Arc};

use rollcall_proto::storage::{StoredToken, snapshot_record::Kind};

use super::{
    enrolment::{Enrolment, EnrolmentToken, Enrolments, Revocation, TokenDigest},
    ids::{DeviceKey, GroupKey},
    snapshot::RecordError,
};

pub use access_rules::AccessRules;
pub use group::{GroupPolicies, GroupPolicy, InvalidPolicy};
pub use group_fields::ReplacedFields;
pub use quota::{FAIR_SHARE_FACTOR, Share};
pub use registration::{RegistrationMode, RegistrationPolicy};

/// The static tokens that are stored in the cluster, by name. The server interprets their fields.
pub type StoredTokens = BTreeMap<String, Arc<StoredToken>>;

/// All stored settings. Cheap to clone; a clone is unaffected by later changes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Settings {
    /// Persisted in the cluster record rather than in a record of its own.
    pub(crate) registration_policy: RegistrationPolicy,
    pub(crate) access_rules: Option<Arc<AccessRules>>,
    pub(crate) tokens: Arc<StoredTokens>,
    pub(crate) groups: GroupPolicies,
    pub(crate) enrolments: Arc<Enrolments>,
}

impl Settings {
    /// Returns the snapshot records in a deterministic order, so that equal settings produce equal
    /// bytes.
    pub(crate) fn records(&self) -> impl Iterator<Item = Kind> {
        let rules = self.access_rules.iter().map(|rules| Kind::AccessRules(rules.to_record()));
        let groups = self.groups.iter().map(|(key, policy)| Kind::GroupPolicy(policy.to_record(&key)));
        let tokens = self.enrolments.tokens.sorted().into_iter();
        let tokens = tokens.map(|(digest, token)| Kind::Invitation(token.to_record(*digest)));
        let keys = self.enrolments.devices.sorted().into_iter();
        let keys = keys.map(|(device, enrolment)| Kind::Enrolment(enrolment.to_record(device)));
        let revoked = self.enrolments.revoked.sorted().into_iter();
        let revoked = revoked.map(|(device, revocation)| Kind::Revocation(revocation.to_record(device)));
        let stored = self.tokens.values().map(|token| Kind::StoredToken(StoredToken::clone(token)));
        rules.chain(groups).chain(tokens).chain(keys).chain(revoked).chain(stored)
    }

    /// Returns the number of records that [`Self::records`] yields.
    pub(crate) fn record_count(&self) -> usize {
        let Enrolments { tokens, devices, revoked, .. } = &*self.enrolments;
        let enrolments = tokens.len() + devices.len() + revoked.len();
        self.access_rules.iter().len() + self.tokens.len() + self.groups.len() + enrolments
    }

    /// Adds a setting read from a snapshot.
    ///
    /// # Errors
    /// Fails if the setting is a duplicate.
    pub(crate) fn restore(&mut self, setting: Setting) -> Result<(), RecordError> {
        let is_new = match setting {
            Setting::AccessRules(rules) => self.access_rules.replace(Arc::new(rules)).is_none(),
            Setting::StoredToken(token) => {
                Arc::make_mut(&mut self.tokens).insert(token.name.clone(), token).is_none()
            }
            Setting::Group(group, policy) => self.groups.restore(group, policy),
            Setting::Token(digest, token) => {
                Arc::make_mut(&mut self.enrolments).tokens.insert(digest, token).is_none()
            }
            Setting::Key(device, enrolment) => {
                Arc::make_mut(&mut self.enrolments).devices.insert(device, enrolment).is_none()
            }
            Setting::Revocation(device, revocation) => {
                Arc::make_mut(&mut self.enrolments).revoked.insert(device, revocation).is_none()
            }
        };
        if is_new { Ok(()) } else { Err(RecordError::Inconsistent("duplicate setting")) }
    }
}

/// A setting that is stored as a separate snapshot record.
pub(crate) enum Setting {
    AccessRules(AccessRules),
    StoredToken(Arc<StoredToken>),
    Group(GroupKey, GroupPolicy),
    Token(TokenDigest, EnrolmentToken),
    Key(DeviceKey, Enrolment),
    Revocation(DeviceKey, Revocation),
}

impl Setting {
    /// Decodes a snapshot record.
    ///
    /// # Errors
    /// Fails if the record is corrupt or is not a setting.
    pub(crate) fn from_record(record: Kind) -> Result<Self, RecordError> {
        Ok(match record {
            Kind::AccessRules(record) => Self::AccessRules(AccessRules::from_record(record)?),
            Kind::StoredToken(token) => Self::StoredToken(Arc::new(token)),
            Kind::GroupPolicy(record) => {
                let (group, policy) = GroupPolicy::from_record(record)?;
                Self::Group(group, policy)
            }
            Kind::Invitation(record) => {
                let (digest, token) = EnrolmentToken::from_record(record)?;
                Self::Token(digest, token)
            }
            Kind::Enrolment(record) => {
                let (device, enrolment) = Enrolment::from_record(record)?;
                Self::Key(device, enrolment)
            }
            Kind::Revocation(record) => {
                let (device, revocation) = Revocation::from_record(record)?;
                Self::Revocation(device, revocation)
            }
            Kind::Cluster(_)
            | Kind::Node(_)
            | Kind::Profile(_)
            | Kind::Device(_)
            | Kind::DeviceCommandRequest(_)
            | Kind::DeviceCommand(_)
            | Kind::Rollout(_)
            | Kind::SpentKey(_) => {
                return Err(RecordError::Inconsistent("expected a setting"));
            }
        })
    }
}
