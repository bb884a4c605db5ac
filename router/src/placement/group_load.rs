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
    /// Adds the session's calls to the loads of `groups`. Only the first call has an effect. The
    /// caller must hold the lock of the session's connection, as for [`Self::set`].
    pub(crate) fn join(&self, groups: Box<[Arc<GroupLoad>]>) {
        self.groups.get_or_init(|| {
            groups.iter().for_each(|load| load.change(0, self.calls.load(Ordering::Relaxed)));
            groups
        });
    }

    /// Sets the session's call count and updates the load of each of its groups.
    pub(crate) fn set(&self, calls: u32) {
        let before = self.calls.swap(calls, Ordering::Relaxed);
        let Some(groups) = self.groups.get() else { return };
        groups.iter().for_each(|load| load.change(before, calls));
    }
}
