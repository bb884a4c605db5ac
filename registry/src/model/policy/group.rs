//! Group policies: their storage encoding and the validation of their timeouts. Policy rules are
//! validated and enforced by the server.
//!
//! The log and snapshots store the API's `GroupPolicy` message in encoded form, so that an older
//! node preserves the fields that it does not recognize. Such a node enforces only the fields that
//! it supports. If that would be harmful for a new field, gate the field with a
//! `level_of` for the `SetGroupPolicy` command.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use compact_str::CompactString;
use prost::Message;
use rollcall_proto::{
    api,
    duration::from_proto,
    storage::{GroupPolicyRecord, SetGroupPolicy},
};
use sha2::{Digest, Sha256};
use thiserror::Error;

use crate::{
    codec::CodecError,
    compact_bytes::compact_bytes,
    limits::{GROUP_POLICIES, MAX_GROUP_TIMEOUT, MIN_GROUP_TIMEOUT},
    model::{
        ids::{Etag, GroupKey},
        refusal::CommandRefusal,
    },
};

/// The policy of a group. Where a timeout is `None`, the node's own setting applies. Cheap to
/// clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GroupPolicy {
    /// The timeout of calls that do not specify one. A non-zero whole number of milliseconds.
    pub default_timeout: Option<Duration>,
    /// The maximum timeout of any call. A non-zero whole number of milliseconds.
    pub max_timeout: Option<Duration>,
    /// The remaining fields of the API message, encoded. May include fields from a newer version.
    pub(super) other_fields: Bytes,
}

/// Error returned when a policy field has an invalid value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("{field} {problem}")]
pub struct InvalidPolicy {
    /// The field's name in the API.
    pub field: &'static str,
    /// The problem, phrased to follow the field name.
    pub problem: &'static str,
}

impl GroupPolicy {
    /// Creates a policy that only sets timeouts.
    pub fn with_timeouts(default_timeout: Option<Duration>, max_timeout: Option<Duration>) -> Self {
        Self { default_timeout, max_timeout, other_fields: Bytes::new() }
    }

    /// Converts the API message and validates its timeouts. The caller must validate the other
    /// fields.
    ///
    /// The state machine does not repeat this validation, because older versions do not and all
    /// replicas must agree.
    ///
    /// # Errors
    /// Fails if a timeout is out of range or the default exceeds the maximum.
    pub fn from_api(message: &api::GroupPolicy) -> Result<Self, InvalidPolicy> {
        let default_timeout = timeout("default_timeout", message.default_timeout)?;
        let max_timeout = timeout("max_timeout", message.max_timeout)?;
        Self::with_timeouts(default_timeout, max_timeout).check_timeouts()?;
        let mut others = message.clone();
        others.namespace.clear();
        others.group.clear();
        others.etag.clear();
        (others.default_timeout, others.max_timeout) = (None, None);
        Ok(Self { default_timeout, max_timeout, other_fields: others.encode_to_vec().into() })
    }

    /// # Errors
    /// Fails if the default timeout exceeds the maximum.
    pub(super) fn check_timeouts(&self) -> Result<(), InvalidPolicy> {
        if self.default_timeout.zip(self.max_timeout).is_some_and(|(default, max)| default > max) {
            return Err(InvalidPolicy { field: "default_timeout", problem: "must not be above the maximum" });
        }
        Ok(())
    }

    /// Returns the policy's etag, which is a hash of its contents, or 0 for the default policy.
    pub fn etag(&self) -> Etag {
        if *self == Self::default() {
            return Etag(0);
        }
        let mut hash = Sha256::new();
        hash.update(millis(self.default_timeout).to_be_bytes());
        hash.update(millis(self.max_timeout).to_be_bytes());
        hash.update(&self.other_fields);
        let checksum = hash.finalize().into_iter().take(8).fold(0, |sum, byte| sum << 8 | u64::from(byte));
        Etag(checksum.max(1))
    }

    /// Converts to the API message, leaving the etag unset.
    pub fn to_api(&self, namespace: &str, group: &str) -> api::GroupPolicy {
        let duration = |timeout: Option<Duration>| timeout.and_then(|timeout| timeout.try_into().ok());
        // The bytes were validated when the policy was created, so decoding cannot fail.
        let mut message = api::GroupPolicy::decode(self.other_fields.clone()).unwrap_or_default();
        message.namespace = namespace.to_owned();
        message.group = group.to_owned();
        message.default_timeout = duration(self.default_timeout);
        message.max_timeout = duration(self.max_timeout);
        message
    }

    /// Returns the quotas in a namespace's policy. This decodes the policy, so callers on a hot
    /// path should cache the result.
    pub fn quotas(&self) -> api::Quotas {
        self.to_api("", "").quotas.unwrap_or_default()
    }

    pub(crate) fn to_command(&self, namespace: &str, group: &str) -> SetGroupPolicy {
        SetGroupPolicy {
            namespace: namespace.to_owned(),
            group: group.to_owned(),
            default_timeout_ms: millis(self.default_timeout),
            max_timeout_ms: millis(self.max_timeout),
            other_fields: self.other_fields.clone(),
            etag: None,
        }
    }

    /// # Errors
    /// Fails if `other_fields` is not a valid `GroupPolicy` message.
    pub(crate) fn from_command(message: &SetGroupPolicy) -> Result<Self, CodecError> {
        api::GroupPolicy::decode(message.other_fields.clone())?;
        Ok(Self {
            default_timeout: duration(message.default_timeout_ms),
            max_timeout: duration(message.max_timeout_ms),
            other_fields: compact_bytes(message.other_fields.clone()),
        })
    }

    pub(super) fn to_record(&self, key: &GroupKey) -> GroupPolicyRecord {
        // The record has the same fields as the command, except for the etag.
        let SetGroupPolicy { namespace, group, default_timeout_ms, max_timeout_ms, other_fields, etag: _ } =
            self.to_command(&key.namespace, &key.group);
        GroupPolicyRecord { namespace, group, default_timeout_ms, max_timeout_ms, other_fields }
    }

    /// # Errors
    /// Fails if the record is invalid or contains the default policy, which is never written.
    pub(super) fn from_record(record: GroupPolicyRecord) -> Result<(GroupKey, Self), CodecError> {
        let GroupPolicyRecord { namespace, group, default_timeout_ms, max_timeout_ms, other_fields } = record;
        let command =
            SetGroupPolicy { namespace, group, default_timeout_ms, max_timeout_ms, other_fields, etag: None };
        let policy = Self::from_command(&command)?;
        if policy == Self::default() {
            return Err(CodecError::Missing("the policy of a group"));
        }
        Ok((GroupKey { namespace: command.namespace.into(), group: command.group.into() }, policy))
    }
}

fn timeout(
    field: &'static str,
    given: Option<prost_types::Duration>,
) -> Result<Option<Duration>, InvalidPolicy> {
    let Some(given) = given else { return Ok(None) };
    let valid = MIN_GROUP_TIMEOUT..=MAX_GROUP_TIMEOUT;
    let timeout = from_proto(given).filter(|timeout| valid.contains(timeout));
    let timeout = timeout.ok_or(InvalidPolicy { field, problem: "must be 1 ms to 24 h" })?;
    Ok(duration(millis(Some(timeout))))
}

/// Encodes a timeout as whole milliseconds, at least 1. `None` is encoded as 0.
fn millis(timeout: Option<Duration>) -> u64 {
    timeout.map_or(0, |timeout| u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX).max(1))
}

fn duration(millis: u64) -> Option<Duration> {
    (millis != 0).then(|| Duration::from_millis(millis))
}

/// The policies of a namespace, by group.
type Groups = BTreeMap<CompactString, GroupPolicy>;

/// All group policies, by namespace and group, up to [`GROUP_POLICIES`]. The empty group name holds
/// the namespace-wide policy. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GroupPolicies {
    namespaces: Arc<BTreeMap<CompactString, Groups>>,
}

impl GroupPolicies {
    /// Returns whether both values share the same table. This is a pointer comparison for cheap
    /// change detection.
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.namespaces, &other.namespaces)
    }

    pub fn is_empty(&self) -> bool {
        self.namespaces.is_empty()
    }

    /// Returns the total number of policies.
    pub fn len(&self) -> usize {
        self.namespaces.values().map(BTreeMap::len).sum()
    }

    /// Returns the number of policies in `namespace`.
    pub fn len_of(&self, namespace: &str) -> usize {
        self.of(namespace).map_or(0, BTreeMap::len)
    }

    /// Returns the number of policies in each namespace that has any.
    pub fn usage(&self) -> Vec<(CompactString, u64)> {
        self.namespaces.iter().map(|(namespace, groups)| (namespace.clone(), groups.len() as u64)).collect()
    }

    pub(crate) fn get(&self, namespace: &str, group: &str) -> Option<GroupPolicy> {
        self.namespaces.get(namespace)?.get(group).cloned()
    }

    /// Returns the policies in `namespace`, sorted by group.
    pub(crate) fn of(&self, namespace: &str) -> Option<&Groups> {
        self.namespaces.get(namespace)
    }

    /// Iterates over all policies, sorted by namespace and group.
    pub fn iter(&self) -> impl Iterator<Item = (GroupKey, GroupPolicy)> {
        self.namespaces.iter().flat_map(|(namespace, groups)| {
            let key = |group: &CompactString| GroupKey { namespace: namespace.clone(), group: group.clone() };
            groups.iter().map(move |(group, policy)| (key(group), policy.clone()))
        })
    }

    /// Replaces a group's policy, copying the table if readers still share it. Setting the default
    /// policy removes the group.
    ///
    /// # Errors
    /// Fails if adding the policy would exceed [`GROUP_POLICIES`].
    pub(crate) fn set(
        &mut self,
        namespace: &CompactString,
        group: &CompactString,
        policy: &GroupPolicy,
    ) -> Result<(), CommandRefusal> {
        let is_set = *policy != GroupPolicy::default();
        if is_set && self.get(namespace, group).is_none() && self.len() >= GROUP_POLICIES {
            return Err(CommandRefusal::TooManyGroupPolicies);
        }
        let namespaces = Arc::make_mut(&mut self.namespaces);
        if is_set {
            namespaces.entry(namespace.clone()).or_default().insert(group.clone(), policy.clone());
        } else if let Some(groups) = namespaces.get_mut(namespace) {
            groups.remove(group);
            if groups.is_empty() {
                namespaces.remove(namespace);
            }
        }
        Ok(())
    }

    /// Adds a policy from a snapshot. Returns `false` if the group already had one.
    pub(super) fn restore(&mut self, key: GroupKey, policy: GroupPolicy) -> bool {
        let groups = Arc::make_mut(&mut self.namespaces).entry(key.namespace).or_default();
        groups.insert(key.group, policy).is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Converts an API message with these timeouts, returning the name of the invalid field on
    /// error.
    fn read(default: Option<(i64, i32)>, max: Option<(i64, i32)>) -> Result<GroupPolicy, &'static str> {
        let duration = |given: Option<(i64, i32)>| {
            given.map(|(seconds, nanos)| prost_types::Duration { seconds, nanos })
        };
        let message = api::GroupPolicy {
            default_timeout: duration(default),
            max_timeout: duration(max),
            ..api::GroupPolicy::default()
        };
        GroupPolicy::from_api(&message).map_err(|invalid| invalid.field)
    }

    #[test]
    fn policy_with_invalid_timeouts_is_rejected() {
        let policy = GroupPolicy::with_timeouts(Some(SECOND), Some(2 * SECOND));
        assert_eq!(read(Some((1, 999_999)), Some((2, 0))), Ok(policy));
        assert_eq!(read(None, None), Ok(GroupPolicy::default()));
        assert_eq!(read(Some((0, 0)), None), Err("default_timeout"));
        assert_eq!(read(None, Some((-1, 0))), Err("max_timeout"));
        assert_eq!(read(None, Some((86_401, 0))), Err("max_timeout"));
        assert_eq!(read(Some((3, 0)), Some((2, 0))), Err("default_timeout"));
    }

    #[test]
    fn policy_round_trips_through_each_encoding() {
        let policy = GroupPolicy::with_timeouts(Some(SECOND), Some(2 * SECOND));
        let key = GroupKey::new("", "sign");
        assert_eq!(GroupPolicy::from_api(&policy.to_api(&key.namespace, &key.group)), Ok(policy.clone()));
        let command = policy.to_command(&key.namespace, &key.group);
        assert_eq!(GroupPolicy::from_command(&command), Ok(policy.clone()));
        assert_eq!(GroupPolicy::from_record(policy.to_record(&key)), Ok((key, policy)));
    }

    #[test]
    fn etag_depends_only_on_policy_content() {
        let one = GroupPolicy::with_timeouts(Some(SECOND), None);
        let other = GroupPolicy::with_timeouts(None, Some(SECOND));
        assert_eq!(GroupPolicy::default().etag(), Etag(0));
        assert_ne!(one.etag(), other.etag());
        let named = api::GroupPolicy { etag: "00000000000000a1".to_owned(), ..one.to_api("", "sign") };
        assert_eq!(GroupPolicy::from_api(&named).map(|policy| policy.etag()), Ok(one.etag()));
    }

    #[test]
    fn unknown_field_is_preserved() {
        let key = GroupKey::new("", "sign");
        // An unknown varint field with number 1000.
        let newer = Bytes::from_static(&[0xc0, 0x3e, 7]);
        let command = SetGroupPolicy { other_fields: newer.clone(), ..SetGroupPolicy::default() };
        let policy = GroupPolicy::from_command(&command).unwrap();
        assert_ne!(policy, GroupPolicy::default());
        assert_eq!(policy.to_record(&key).other_fields, newer);
        let damaged = SetGroupPolicy { other_fields: newer.slice(..2), ..SetGroupPolicy::default() };
        assert!(GroupPolicy::from_command(&damaged).is_err());
    }
}
