//! Incrementally maintained counts of the calls on each group's local devices.

use std::sync::{
    Arc, OnceLock,
    atomic::{AtomicU32, AtomicU64, Ordering},
};

/// The number of calls on this node's devices in one group.
#[derive(Debug, Default)]
pub(crate) struct GroupLoad(AtomicU64);

impl GroupLoad {
    /// Records that a device's call count changed from `before` to `after`.
    pub(crate) fn change(&self, before: u32, after: u32) {
        // Adding the wrapped difference also handles a decrease.
        self.0.fetch_add(u64::from(after).wrapping_sub(u64::from(before)), Ordering::Relaxed);
    }

    pub(crate) fn calls(&self) -> u64 {
        // Concurrent updates can be applied out of order, so the sum may briefly be negative.
        u64::try_from(self.0.load(Ordering::Relaxed).cast_signed()).unwrap_or(0)
    }
}

/// One session's contribution to the loads of its groups. A clone starts with no groups and no
/// calls.
#[derive(Debug, Default)]
pub(crate) struct GroupCount {
    groups: OnceLock<Box<[Arc<GroupLoad>]>>,
    calls: AtomicU32,
}

impl Clone for GroupCount {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl GroupCount {
    /// Sets the groups to contribute to. Only the first call has an effect.
    pub(crate) fn join(&self, groups: Box<[Arc<GroupLoad>]>) {
        drop(self.groups.set(groups));
    }

    /// Sets the session's call count and updates the load of each of its groups.
    pub(crate) fn set(&self, calls: u32) {
        let Some(groups) = self.groups.get() else { return };
        let before = self.calls.swap(calls, Ordering::Relaxed);
        groups.iter().for_each(|load| load.change(before, calls));
    }
}
