//! Divides a node's slots among namespaces, and within a namespace among its groups. Each delivery
//! attempt of a device command occupies one slot while it is in flight.
//!
//! A namespace is limited to its [`Share`]. Likewise, a group must leave a sixteenth of its
//! available slots free for other groups. A group's first attempt may also use a reserve of 20%
//! extra slots, so that every group makes progress even when slow commands occupy all regular
//! slots.

use std::{collections::HashMap, hash::Hash};

use compact_str::CompactString;
use rollcall_registry::model::{
    ids::GroupKey,
    policy::{FAIR_SHARE_FACTOR, Share},
};

#[derive(Debug)]
pub(super) struct Slots {
    capacity: u64,
    total_used: u64,
    namespaces: HashMap<CompactString, u64>,
    groups: HashMap<GroupKey, u64>,
}

impl Slots {
    pub(super) fn new(capacity: u64) -> Self {
        Self { capacity, total_used: 0, namespaces: HashMap::new(), groups: HashMap::new() }
    }

    /// Returns whether the group may take a slot. `quota` is its namespace's `commands_in_flight`
    /// quota.
    pub(super) fn allows(&self, group: &GroupKey, quota: Option<u64>) -> bool {
        let used = self.namespaces.get(&group.namespace).copied().unwrap_or_default();
        let used_by_group = self.groups.get(group).copied().unwrap_or_default();
        let reserve = if used_by_group == 0 { self.capacity / 5 } else { 0 };
        let share = Share { capacity: self.capacity + reserve, total_used: self.total_used, used, quota };
        let available = share.limit().saturating_sub(used - used_by_group);
        used_by_group < available - available / (FAIR_SHARE_FACTOR + 1)
    }

    pub(super) fn take(&mut self, group: &GroupKey) {
        self.total_used += 1;
        *self.namespaces.entry(group.namespace.clone()).or_default() += 1;
        *self.groups.entry(group.clone()).or_default() += 1;
    }

    pub(super) fn release(&mut self, group: &GroupKey) {
        self.total_used -= 1;
        decrement(&mut self.namespaces, &group.namespace);
        decrement(&mut self.groups, group);
    }

    pub(super) fn by_namespace(&self) -> Vec<(CompactString, u64)> {
        let mut usage: Vec<_> = self.namespaces.iter().map(|(name, used)| (name.clone(), *used)).collect();
        usage.sort_unstable();
        usage
    }
}

fn decrement<K: Eq + Hash>(counts: &mut HashMap<K, u64>, key: &K) {
    match counts.get_mut(key) {
        Some(count) if *count > 1 => *count -= 1,
        _ => drop(counts.remove(key)),
    }
}
