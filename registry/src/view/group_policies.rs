//! Group policy lookups.

use std::ops::Bound;

use compact_str::CompactString;
use rollcall_proto::api::Quotas;

use super::RegistryView;
use crate::model::policy::{GroupPolicies, GroupPolicy};

impl RegistryView {
    /// Returns a group's policy, or the default policy if none is stored. Lock-free.
    pub fn group_policy(&self, namespace: &str, group: &str) -> GroupPolicy {
        self.cluster(|cluster| cluster.settings.groups.get(namespace, group)).flatten().unwrap_or_default()
    }

    /// Returns a namespace's explicit quotas. Lock-free, but decodes the namespace's policy.
    pub fn quotas(&self, namespace: &str) -> Quotas {
        self.group_policy(namespace, "").quotas()
    }

    /// Returns the number of group policies across all namespaces.
    pub fn group_policies(&self) -> usize {
        self.cluster(|cluster| cluster.settings.groups.len()).unwrap_or_default()
    }

    /// Calls `read` with all group policies, or returns `None` before the cluster is founded.
    /// Lock-free.
    pub fn all_group_policies<T>(&self, read: impl FnOnce(&GroupPolicies) -> T) -> Option<T> {
        self.cluster(|cluster| read(&cluster.settings.groups))
    }

    /// Returns up to `limit` of a namespace's policies whose group name is greater than `after`,
    /// sorted by name.
    pub fn group_policies_after(
        &self,
        namespace: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Vec<(CompactString, GroupPolicy)> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let page = self.cluster(|cluster| {
            let groups = cluster.settings.groups.of(namespace)?.range::<str, _>((from, Bound::Unbounded));
            Some(groups.take(limit).map(|(group, policy)| (group.clone(), policy.clone())).collect())
        });
        page.flatten().unwrap_or_default()
    }
}
