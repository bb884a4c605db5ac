//! Tracks each namespace's usage of a bounded resource and limits it to its [`Share`].

use std::collections::HashMap;

use compact_str::CompactString;
use rollcall_registry::model::policy::Share;

/// The usage of one resource on this node, by namespace.
#[derive(Debug)]
pub(super) struct Shares {
    capacity: u64,
    total_used: u64,
    /// Has no entry for a namespace that uses nothing.
    used: HashMap<CompactString, u64>,
}

impl Shares {
    pub(super) fn new(capacity: usize) -> Self {
        Self { capacity: capacity as u64, total_used: 0, used: HashMap::new() }
    }

    /// Returns the share of a namespace. A `quota` of `None` selects the fair share.
    pub(super) fn of(&self, namespace: &str, quota: Option<u64>) -> Share {
        let used = self.used.get(namespace).copied().unwrap_or_default();
        Share { capacity: self.capacity, total_used: self.total_used, used, quota }
    }

    /// Takes one unit if the namespace's fair share allows it.
    pub(super) fn try_take(&mut self, namespace: &str) -> bool {
        let is_allowed = self.of(namespace, None).allows(1);
        if is_allowed {
            self.take(namespace, 1);
        }
        is_allowed
    }

    /// Takes `amount` without checking the share.
    pub(super) fn take(&mut self, namespace: &str, amount: u64) {
        self.total_used += amount;
        *self.used.entry(namespace.into()).or_default() += amount;
    }

    pub(super) fn release(&mut self, namespace: &str, amount: u64) {
        let Some(used) = self.used.get_mut(namespace) else { return };
        *used -= amount;
        self.total_used -= amount;
        if *used == 0 {
            self.used.remove(namespace);
        }
    }

    /// Returns each namespace's usage, sorted by name.
    pub(super) fn usage(&self) -> Vec<(CompactString, u64)> {
        let mut usage: Vec<_> = self.used.iter().map(|(name, used)| (name.clone(), *used)).collect();
        usage.sort_unstable();
        usage
    }
}
