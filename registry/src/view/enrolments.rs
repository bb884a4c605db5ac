//! Lookups of enrolled devices and enrolment tokens.

use std::sync::Arc;

use compact_str::CompactString;

use super::RegistryView;
use crate::model::{
    enrolment::{Enrolment, EnrolmentToken, Enrolments, TokenDigest, TokenRefusal},
    ids::{DeviceKey, UnixMillis},
};

/// An entry in a listing of enrolments.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EnrolmentEntry {
    /// An enrolled device.
    Device(DeviceKey, Arc<Enrolment>),
    /// An enrolment token.
    Token(TokenDigest, Arc<EnrolmentToken>),
}

impl EnrolmentEntry {
    /// Returns the sort key for listings: the device id, followed by the token id.
    pub fn name(&self) -> String {
        match self {
            Self::Device(device, enrolment) => format!("{}\0{}", device.device, enrolment.token),
            Self::Token(digest, token) => format!("{}\0{digest}", token.device),
        }
    }
}

impl RegistryView {
    /// Returns the device's enrolment, if it has one. Lock-free.
    pub fn enrolment(&self, device: &DeviceKey) -> Option<Arc<Enrolment>> {
        self.enrolments().devices.get(device).cloned()
    }

    /// Checks whether `token` allows `device` to enrol at time `at`. Lock-free.
    ///
    /// # Errors
    /// See [`TokenRefusal`].
    pub fn check_token(
        &self,
        token: &TokenDigest,
        device: &DeviceKey,
        at: UnixMillis,
    ) -> Result<(), TokenRefusal> {
        self.enrolments().check(token, device, at).map(drop)
    }

    /// Returns whether the groups of `token` cover those of `device`; see [`Self::may_claim`].
    /// An unknown token passes, because [`Self::check_token`] refuses it.
    pub fn token_may_claim(&self, token: &TokenDigest, device: &DeviceKey) -> bool {
        let all = self.enrolments();
        all.tokens.get(token).is_none_or(|token| self.may_claim(device, |group| token.allows_group(group)))
    }

    /// Returns a counter that increases whenever a device's key is revoked or replaced.
    pub fn revocations(&self) -> u64 {
        self.enrolments().revocations
    }

    /// Returns up to `limit` entries of a namespace whose name is greater than `after`, and whose
    /// groups are `selected`, sorted by name. Reads all tokens, but only one page of devices.
    pub fn enrolled_after(
        &self,
        namespace: &str,
        after: Option<&str>,
        limit: usize,
        selected: impl Fn(&[CompactString]) -> bool,
    ) -> Vec<EnrolmentEntry> {
        let all = self.enrolments();
        // `after` is an entry name, which starts with the device id. Resume the scan at that
        // device.
        let first = after.and_then(|after| after.split('\0').next()).unwrap_or_default();
        let first = DeviceKey { namespace: namespace.into(), device: first.into() };
        let named = |entry: EnrolmentEntry| {
            let name = entry.name();
            after.is_none_or(|after| name.as_str() > after).then_some((name, entry))
        };
        let devices = all.devices.range_from(&first).take_while(|(device, _)| device.namespace == namespace);
        let devices = devices.filter(|(_, it)| selected(&it.groups));
        let devices = devices.map(|(device, it)| EnrolmentEntry::Device(device.clone(), Arc::clone(it)));
        let tokens = all.tokens.iter().filter(|(_, it)| it.namespace == namespace && selected(&it.groups));
        let tokens = tokens.map(|(token, it)| EnrolmentEntry::Token(*token, Arc::clone(it)));
        let mut page: Vec<_> =
            devices.filter_map(named).take(limit).chain(tokens.filter_map(named)).collect();
        page.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        page.into_iter().take(limit).map(|(_, entry)| entry).collect()
    }

    /// Finds an enrolment token by the short id that is shown to users.
    pub fn token_named(&self, namespace: &str, name: &str) -> Option<(TokenDigest, Arc<EnrolmentToken>)> {
        let all = self.enrolments();
        let mut tokens = all.tokens.iter().filter(|(_, token)| token.namespace == namespace);
        tokens
            .find(|(digest, _)| digest.to_string() == name)
            .map(|(digest, token)| (*digest, Arc::clone(token)))
    }

    pub(super) fn enrolments(&self) -> Arc<Enrolments> {
        self.cluster(|cluster| Arc::clone(&cluster.settings.enrolments)).unwrap_or_default()
    }
}
