//! Counts the resumable sessions of each group.

use hashbrown::HashMap;
use rollcall_registry::model::ids::GroupKey;

use crate::{model::group_query::GroupRef, sessions::live_device::LiveSession, sync::RwLock};

/// The groups that have resumable sessions on this node.
#[derive(Default)]
pub(crate) struct ResumableGroups {
    counts: RwLock<HashMap<GroupKey, usize>>,
}

impl ResumableGroups {
    pub(super) fn add(&self, session: &LiveSession) {
        let mut counts = self.counts.write();
        for group in &session.profile.groups {
            let key = GroupKey { namespace: session.key.namespace.clone(), group: group.clone() };
            *counts.entry(key).or_default() += 1;
        }
    }

    pub(super) fn remove(&self, session: &LiveSession) {
        let mut counts = self.counts.write();
        for group in &session.profile.groups {
            let key = GroupRef { namespace: &session.key.namespace, group };
            match counts.get_mut(&key) {
                Some(count @ 2..) => *count -= 1,
                Some(_) | None => drop(counts.remove(&key)),
            }
        }
    }

    pub(crate) fn contains(&self, namespace: &str, group: &str) -> bool {
        self.counts.read().contains_key(&GroupRef { namespace, group })
    }
}
