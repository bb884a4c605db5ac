//! The index from groups to their device classes, which lets a group lookup read class counts
//! instead of rows.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use compact_str::CompactString;
use indexmap::IndexMap;

use super::device_class::DeviceClass;

/// The device classes of a group, by class id. Includes disconnected, disabled and empty classes.
#[derive(Debug, Default)]
pub(super) struct Group {
    classes: IndexMap<u64, Arc<DeviceClass>>,
    /// The other groups of these classes, each with the number of classes that belong to it.
    pub(super) overlaps: BTreeMap<CompactString, u32>,
}

impl Group {
    /// Returns whether any device belongs to the group, connected or not.
    pub(super) fn has_devices(&self) -> bool {
        self.classes.values().any(|class| class.count() > 0)
    }

    /// Iterates over the classes in arbitrary order.
    pub(super) fn classes(&self) -> impl Iterator<Item = &Arc<DeviceClass>> {
        self.classes.values()
    }

    fn remove(&mut self, class: &DeviceClass) {
        if self.classes.swap_remove(&class.id).is_none() {
            return;
        }
        for name in &class.profile.groups {
            match self.overlaps.get_mut(name) {
                Some(1) => drop(self.overlaps.remove(name)),
                Some(classes) => *classes -= 1,
                None => {}
            }
        }
        if self.classes.capacity() > 64 && self.classes.len() * 8 < self.classes.capacity() {
            self.classes.shrink_to(self.classes.len() * 2);
        }
    }
}

/// All groups, by namespace and name. A group without devices remains until its empty classes are
/// evicted.
#[derive(Debug, Default)]
pub(super) struct GroupIndex {
    namespaces: BTreeMap<CompactString, BTreeMap<CompactString, Group>>,
    /// The classes that belong to no group, by namespace.
    ungrouped: BTreeMap<CompactString, Group>,
}

impl GroupIndex {
    pub(super) fn group(&self, namespace: &str, group: &str) -> Option<&Group> {
        self.namespaces.get(namespace)?.get(group)
    }

    /// Returns the groups of a namespace, sorted by name.
    pub(super) fn groups(&self, namespace: &str) -> Option<&BTreeMap<CompactString, Group>> {
        self.namespaces.get(namespace)
    }

    /// Iterates over the groups of all namespaces.
    pub(super) fn all(&self) -> impl Iterator<Item = (&CompactString, &Group)> {
        self.namespaces.values().flatten()
    }

    /// Returns the namespaces that have a device.
    pub(super) fn namespaces(&self) -> BTreeSet<&CompactString> {
        let grouped = self.namespaces.iter().filter(|(_, groups)| groups.values().any(Group::has_devices));
        let ungrouped = self.ungrouped.iter().filter(|(_, classes)| classes.has_devices());
        grouped.map(|(name, _)| name).chain(ungrouped.map(|(name, _)| name)).collect()
    }

    /// Adds a class to each group in its profile.
    pub(super) fn add(&mut self, class: &Arc<DeviceClass>) {
        if class.profile.groups.is_empty() {
            let ungrouped = self.ungrouped.entry(class.namespace.clone()).or_default();
            ungrouped.classes.insert(class.id, Arc::clone(class));
            return;
        }
        let groups = self.namespaces.entry(class.namespace.clone()).or_default();
        for name in &class.profile.groups {
            let group = groups.entry(name.clone()).or_default();
            group.classes.insert(class.id, Arc::clone(class));
            for other in class.profile.groups.iter().filter(|other| *other != name) {
                *group.overlaps.entry(other.clone()).or_default() += 1;
            }
        }
    }

    /// Removes a class from its groups, and drops the groups that become empty.
    pub(super) fn remove(&mut self, class: &DeviceClass) {
        if class.profile.groups.is_empty()
            && let Some(ungrouped) = self.ungrouped.get_mut(&class.namespace)
        {
            ungrouped.remove(class);
            if ungrouped.classes.is_empty() {
                self.ungrouped.remove(&class.namespace);
            }
        }
        let Some(groups) = self.namespaces.get_mut(&class.namespace) else { return };
        for name in &class.profile.groups {
            let Some(group) = groups.get_mut(name) else { continue };
            group.remove(class);
            if group.classes.is_empty() {
                groups.remove(name);
            }
        }
        if groups.is_empty() {
            self.namespaces.remove(&class.namespace);
        }
    }
}
