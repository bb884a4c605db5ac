//! The writer's intern table for device classes and profiles. It finds or creates the class for a
//! row, and drops classes that stay empty.

use std::{collections::VecDeque, hash::BuildHasher, sync::Arc};

use compact_str::CompactString;
use hashbrown::{DefaultHashBuilder, HashMap, HashSet, HashTable};

use super::{device_class::DeviceClass, holder::Holder};
use crate::{
    limits::EMPTY_CLASSES,
    model::{
        ids::{Incarnation, NodeId},
        profile::Profile,
        record::Assignment,
    },
};

/// All classes with members, a bounded number of empty ones, and their interned profiles.
#[derive(Debug, Default)]
pub(super) struct DeviceClasses {
    table: HashTable<Arc<DeviceClass>>,
    /// The interned profiles.
    profiles: HashSet<Arc<Profile>>,
    /// The number of uses of each interned profile, keyed by address. Also identifies an interned
    /// profile without hashing its contents.
    users: HashMap<usize, u32>,
    /// Classes that have lost their last member. They are retained for a while, because
    /// reconnecting devices need them again and creating a class is expensive.
    empty: VecDeque<Arc<DeviceClass>>,
    hasher: DefaultHashBuilder,
    next_id: u64,
}

impl DeviceClasses {
    /// Returns the interned profile equal to `profile`, or `profile` itself if there is none.
    pub(super) fn shared(&self, profile: &Arc<Profile>) -> Arc<Profile> {
        if self.users.contains_key(&address(profile)) {
            return Arc::clone(profile);
        }
        Arc::clone(self.profiles.get(profile).unwrap_or(profile))
    }

    /// Returns the class with these attributes, creating it if necessary.
    pub(super) fn get_or_create(
        &mut self,
        namespace: &CompactString,
        own: &Arc<Profile>,
        assigned: Option<&Arc<Assignment>>,
        holder: Option<&Arc<Holder>>,
        is_dismissed: bool,
    ) -> Arc<DeviceClass> {
        let (own, holder_key) = (self.shared(own), holder_key(holder));
        let hash = hash(&self.hasher, namespace, &own, assigned, holder_key);
        let matches = |class: &Arc<DeviceClass>| {
            Arc::ptr_eq(&class.own, &own)
                && self::holder_key(class.holder.as_ref()) == holder_key
                && class.namespace == *namespace
                && class.assigned.as_ref() == assigned
                && class.is_dismissed == is_dismissed
        };
        if let Some(class) = self.table.find(hash, matches) {
            return Arc::clone(class);
        }
        let profile = assigned.map_or_else(|| Arc::clone(&own), |assigned| assigned.over(&own));
        let (own, profile) = (self.use_profile(&own), self.use_profile(&profile));
        self.next_id += 1;
        let (id, namespace) = (self.next_id, namespace.clone());
        let class =
            DeviceClass::new(id, namespace, (own, profile), assigned.cloned(), holder.cloned(), is_dismissed);
        let class = Arc::new(class);
        let hasher = &self.hasher;
        self.table.insert_unique(hash, Arc::clone(&class), |class| hash_of(hasher, class));
        class
    }

    /// Queues a class that has lost its last member. Returns the class that was evicted to make
    /// room, if any.
    pub(super) fn add_empty(&mut self, class: &Arc<DeviceClass>) -> Option<Arc<DeviceClass>> {
        if class.enqueue() {
            self.empty.push_back(Arc::clone(class));
        }
        if self.empty.len() <= EMPTY_CLASSES {
            return None;
        }
        let oldest = self.empty.pop_front()?;
        oldest.dequeue();
        if oldest.count() > 0 {
            return None;
        }
        self.drop_class(&oldest);
        Some(oldest)
    }

    /// Drops an empty class, along with any profiles that no other class uses.
    fn drop_class(&mut self, class: &DeviceClass) {
        let hash = hash_of(&self.hasher, class);
        if let Ok(entry) = self.table.find_entry(hash, |probe| probe.id == class.id) {
            entry.remove();
        }
        for profile in [&class.own, &class.profile] {
            if let Some(users) = self.users.get_mut(&address(profile)) {
                *users -= 1;
                if *users == 0 {
                    self.users.remove(&address(profile));
                    self.profiles.remove(profile);
                }
            }
        }
        // Hash tables never shrink automatically, so release the memory left over from many
        // short-lived profiles.
        if is_sparse(self.table.len(), self.table.capacity()) {
            let (keep, hasher) = (self.table.len() * 2, &self.hasher);
            self.table.shrink_to(keep, |class| hash_of(hasher, class));
        }
        if is_sparse(self.profiles.len(), self.profiles.capacity()) {
            self.profiles.shrink_to(self.profiles.len() * 2);
            self.users.shrink_to(self.profiles.len() * 2);
        }
    }

    /// Iterates over all classes in arbitrary order.
    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<DeviceClass>> {
        self.table.iter()
    }

    /// Returns the number of interned profiles.
    pub(super) fn profiles(&self) -> usize {
        self.profiles.len()
    }

    fn use_profile(&mut self, profile: &Arc<Profile>) -> Arc<Profile> {
        let shared = self.shared(profile);
        let users = self.users.entry(address(&shared)).or_insert(0);
        *users += 1;
        if *users == 1 {
            self.profiles.insert(Arc::clone(&shared));
        }
        shared
    }
}

/// Returns a profile's memory address. No replicated state or ordering may depend on it.
fn address(profile: &Arc<Profile>) -> usize {
    Arc::as_ptr(profile).addr()
}

fn is_sparse(used: usize, capacity: usize) -> bool {
    capacity > 64 && used * 8 < capacity
}

/// Identifies a holder, or `None` for closed sessions.
type HolderKey = Option<(NodeId, Incarnation)>;

fn holder_key(holder: Option<&Arc<Holder>>) -> HolderKey {
    holder.map(|holder| (holder.node, holder.incarnation))
}

fn hash_of(hasher: &DefaultHashBuilder, class: &DeviceClass) -> u64 {
    let holder = holder_key(class.holder.as_ref());
    hash(hasher, &class.namespace, &class.own, class.assigned.as_ref(), holder)
}

fn hash(
    hasher: &DefaultHashBuilder,
    namespace: &str,
    profile: &Arc<Profile>,
    assigned: Option<&Arc<Assignment>>,
    holder: HolderKey,
) -> u64 {
    hasher.hash_one((namespace, address(profile), assigned, holder))
}
