//! This node's estimates of the load on one peer, by group.
//!
//! The locks are held only for a single lookup or update.

use std::sync::Arc;

use hashbrown::HashMap;
use parking_lot::{Mutex, RwLock};
use rollcall_registry::model::ids::GroupKey;
use tokio::time::Instant;

use crate::{limits, model::group_query::GroupRef, placement::load_hint::LoadHint};

/// The load estimates for one peer. Stores at most `limits::LOAD_HINTS` groups.
#[derive(Default)]
pub(crate) struct LoadHints {
    groups: RwLock<HashMap<GroupKey, Arc<Mutex<LoadHint>>>>,
}

/// Counts a forwarded call in its group's load estimate until dropped.
pub(crate) struct CountedCall(Arc<Mutex<LoadHint>>);

impl LoadHints {
    /// Returns the estimated number of calls on the peer's devices in `group`, or 0 if there is no
    /// estimate.
    pub(crate) fn load(&self, namespace: &str, group: &str) -> u64 {
        let groups = self.groups.read();
        let hint = groups.get(&GroupRef { namespace, group });
        hint.map_or(0, |hint| hint.lock().estimate(Instant::now()))
    }

    /// Records that a group call is being forwarded to the peer.
    pub(crate) fn sent(&self, namespace: &str, group: &str) -> CountedCall {
        let known = self.groups.read().get(&GroupRef { namespace, group }).cloned();
        let hint = known.unwrap_or_else(|| self.insert(namespace, group));
        hint.lock().sent();
        CountedCall(hint)
    }

    fn insert(&self, namespace: &str, group: &str) -> Arc<Mutex<LoadHint>> {
        let mut groups = self.groups.write();
        if groups.len() >= limits::LOAD_HINTS {
            let now = Instant::now();
            groups.retain(|_, hint| !hint.lock().is_idle(now));
        }
        if groups.len() >= limits::LOAD_HINTS {
            return Arc::default();
        }
        let key = GroupKey { namespace: namespace.into(), group: group.into() };
        Arc::clone(groups.entry(key).or_default())
    }
}

impl CountedCall {
    /// Records the peer's report that `calls` calls are in flight on its devices in the group.
    pub(crate) fn apply_report(&self, calls: u64, now: Instant) {
        self.0.lock().apply_report(calls, now);
    }
}

impl Drop for CountedCall {
    fn drop(&mut self) {
        self.0.lock().ended();
    }
}
