//! Group lookups and listings.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
};

use compact_str::CompactString;

use super::{
    GroupHolder, GroupMatch, GroupView, Member, RegistryView, device_class::DeviceClass, group_index::Group,
    tables::Tables,
};
use crate::{
    limits::{GROUP_ACTIONS, MEMBERS_TRIES},
    model::ids::namespace_or_default,
    runtime,
};

impl RegistryView {
    /// Replaces the contents of `out` with the nodes that hold matching devices of a group, sorted
    /// by node id.
    ///
    /// The cost depends on the number of device classes in the group, not on the number of devices.
    pub fn group_holders(
        &self,
        namespace: &str,
        group: &str,
        action: &str,
        labels: &[(&str, &str)],
        out: &mut Vec<GroupHolder>,
    ) -> GroupMatch {
        out.clear();
        let tables = self.tables.load();
        let groups = tables.groups.read();
        let Some(group) = groups.group(namespace_or_default(namespace), group) else {
            return GroupMatch::NoDevice;
        };
        let mut result = GroupMatch::NoDevice;
        for class in group.classes().filter(|class| is_callable(class, labels)) {
            if !class.profile.offers(action) {
                result = result.or_action_unknown();
            } else if count(class, out) {
                result = GroupMatch::Found;
            }
        }
        out.sort_unstable_by_key(|holder| holder.node);
        result
    }

    /// Replaces the contents of `out` with the connected, enabled devices of a group that match
    /// `labels` and offer `action`, in arbitrary order.
    ///
    /// This reads one row per device. Most calls only need [`Self::group_holders`].
    pub fn members(
        &self,
        namespace: &str,
        group: &str,
        action: &str,
        labels: &[(&str, &str)],
        out: &mut Vec<Member>,
    ) {
        let tables = self.tables.load();
        for _ in 0..MEMBERS_TRIES {
            let moves = tables.moves();
            list_members(&tables, namespace_or_default(namespace), group, action, labels, out);
            if tables.moves() == moves {
                return;
            }
        }
    }

    /// Returns the sorted ids of all devices in a group that match `labels`, connected or not.
    ///
    /// For a small group, only the group's rows are read. Otherwise all rows are scanned without a
    /// lock, which takes about 10 ms per million.
    pub fn group_devices(&self, namespace: &str, group: &str, labels: &[(&str, &str)]) -> Vec<CompactString> {
        let (namespace, tables) = (namespace_or_default(namespace), self.tables.load());
        let has_labels = |class: &DeviceClass| class.profile.carries(labels.iter().copied());
        let mut devices = match tables.small_group(namespace, group, has_labels) {
            Some((_, devices)) => devices,
            None => runtime::blocking(|| {
                let chunks = tables.chunks();
                let rows = chunks.iter().flat_map(|chunk| chunk.iter().flatten()).filter(|row| {
                    let class = &*row.class;
                    class.namespace == namespace && class.profile.belongs_to(group) && has_labels(class)
                });
                rows.map(|row| row.device.clone()).collect()
            }),
        };
        devices.sort_unstable();
        devices
    }

    /// Returns up to `limit` groups with a name greater than `after`, sorted by name. A group
    /// exists while any device belongs to it, connected or not.
    pub fn groups_after(&self, namespace: &str, after: Option<&str>, limit: usize) -> Vec<GroupView> {
        let tables = self.tables.load();
        let index = tables.groups.read();
        let Some(groups) = index.groups(namespace_or_default(namespace)) else { return Vec::new() };
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let page = groups.range::<str, _>((from, Bound::Unbounded)).filter(|(_, group)| group.has_devices());
        page.take(limit).map(|(name, group)| view_of(name, group)).collect()
    }

    /// Returns whether any device belongs to the group, connected or not.
    pub fn has_group(&self, namespace: &str, group: &str) -> bool {
        let tables = self.tables.load();
        let groups = tables.groups.read();
        groups.group(namespace_or_default(namespace), group).is_some_and(Group::has_devices)
    }

    /// Returns the entries of `candidates` for the other groups that share a device with `group`, or
    /// did so recently. The cost depends on the smaller of the two sets of groups.
    pub fn overlapping_groups<'a, T>(
        &self,
        namespace: &str,
        group: &str,
        candidates: &'a BTreeMap<CompactString, T>,
    ) -> Vec<(&'a CompactString, &'a T)> {
        let tables = self.tables.load();
        let groups = tables.groups.read();
        let Some(Group { overlaps, .. }) = groups.group(namespace_or_default(namespace), group) else {
            return Vec::new();
        };
        if overlaps.len() < candidates.len() {
            overlaps.keys().filter_map(|name| candidates.get_key_value(name)).collect()
        } else {
            candidates.iter().filter(|(name, _)| overlaps.contains_key(*name)).collect()
        }
    }

    /// Returns the sorted names of all namespaces that have devices.
    pub fn namespaces(&self) -> Vec<CompactString> {
        let tables = self.tables.load();
        let groups = tables.groups.read();
        groups.namespaces().into_iter().cloned().collect()
    }
}

fn list_members(
    tables: &Tables,
    namespace: &str,
    group: &str,
    action: &str,
    labels: &[(&str, &str)],
    out: &mut Vec<Member>,
) {
    out.clear();
    let classes: Vec<Arc<DeviceClass>> = {
        let groups = tables.groups.read();
        let Some(group) = groups.group(namespace, group) else { return };
        let offer = |class: &&Arc<DeviceClass>| is_callable(class, labels) && class.profile.offers(action);
        group.classes().filter(offer).cloned().collect()
    };
    for class in &classes {
        for number in class.members() {
            let member = tables.read_number(number, |row| {
                // The row may have moved to another class since the member list was copied.
                let session = row.valid_session().filter(|_| Arc::ptr_eq(&row.class, class))?;
                let capacity = class.profile.capacity;
                Some(Member { device: row.device.clone(), session, capacity })
            });
            out.extend(member.flatten());
        }
    }
}

fn is_callable(class: &DeviceClass, labels: &[(&str, &str)]) -> bool {
    class.enabled
        && class.valid_holder().is_some()
        && class.count() > 0
        && class.profile.carries(labels.iter().copied())
}

/// Adds a class's devices to its holder's totals in `out`. Returns `false` if the class has no
/// devices or no holder.
fn count(class: &DeviceClass, out: &mut Vec<GroupHolder>) -> bool {
    let Some(holder) = &class.holder else { return false };
    let devices = class.count();
    if devices == 0 {
        return false;
    }
    let capacity = u64::from(devices) * u64::from(class.profile.capacity);
    match out.iter_mut().find(|found| found.node == holder.node) {
        Some(found) => {
            found.devices = found.devices.saturating_add(devices);
            found.capacity = found.capacity.saturating_add(capacity);
        }
        None => out.push(GroupHolder { node: holder.node, devices, capacity }),
    }
    true
}

fn view_of(name: &CompactString, group: &Group) -> GroupView {
    let (mut devices, mut connected, mut capacity) = (0, 0, 0_u64);
    let (mut actions, mut last): (BTreeSet<&CompactString>, &[CompactString]) = Default::default();
    for class in group.classes().filter(|class| class.count() > 0) {
        let count = u64::from(class.count());
        devices += count;
        if class.valid_holder().is_none() {
            continue;
        }
        connected += count;
        capacity = capacity.saturating_add(count * u64::from(class.profile.capacity));
        // Skip repeated action lists. Most classes of a group differ only in labels or holder.
        if class.profile.actions != last {
            last = &class.profile.actions;
            actions.extend(last);
        }
    }
    let actions = actions.into_iter().take(GROUP_ACTIONS).cloned().collect();
    GroupView { name: name.clone(), connected, capacity, devices, actions }
}

impl GroupMatch {
    /// Updates the result for a device that matches the labels but does not offer the action.
    fn or_action_unknown(self) -> Self {
        match self {
            Self::NoDevice | Self::ActionUnknown => Self::ActionUnknown,
            Self::Found => Self::Found,
        }
    }
}
