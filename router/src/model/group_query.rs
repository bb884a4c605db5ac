//! Borrowed types for looking up groups without allocating.

use std::hash::Hash;

use hashbrown::Equivalent;
use rollcall_registry::model::{ids::GroupKey, profile::Profile};

use super::call_filter::Measure;

/// The criteria that a device must meet to receive a group call.
#[derive(Debug, Clone, Copy)]
pub(crate) struct GroupQuery<'a> {
    pub(crate) namespace: &'a str,
    pub(crate) group: &'a str,
    /// The action that the device must offer.
    pub(crate) action: &'a str,
    /// The device must have all of these labels.
    pub(crate) labels: &'a [(&'a str, &'a str)],
    /// The IDs of devices that have already refused the call.
    pub(crate) avoided: &'a [&'a str],
    /// The call, whose size some connections limit.
    pub(crate) call: &'a dyn Measure,
}

impl GroupQuery<'_> {
    /// Returns whether `profile` has the action and the labels.
    pub(crate) fn matches(&self, profile: &Profile) -> bool {
        profile.offers(self.action) && profile.carries(self.labels.iter().copied())
    }
}

/// A borrowed [`GroupKey`], for map lookups.
#[derive(Hash)]
pub(crate) struct GroupRef<'a> {
    pub(crate) namespace: &'a str,
    pub(crate) group: &'a str,
}

impl Equivalent<GroupKey> for GroupRef<'_> {
    fn equivalent(&self, key: &GroupKey) -> bool {
        self.namespace == key.namespace && self.group == key.group
    }
}
