//! Per-namespace memory accounting for device commands. Derived from the commands and never
//! persisted.

use std::collections::{BTreeMap, BTreeSet};

use compact_str::CompactString;

use crate::model::ids::{DeviceCommandId, UnixMillis};

/// An amount of memory, split by whether it can be evicted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Footprint {
    /// Bytes of commands that have not ended.
    pub(super) open: u64,
    /// Bytes that would be freed by evicting all ended commands.
    pub(super) ended: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Namespace {
    footprint: Footprint,
    /// Ended commands, by end time.
    ended: BTreeSet<(UnixMillis, DeviceCommandId)>,
}

/// The footprint of each namespace that has commands.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Usage {
    total: Footprint,
    namespaces: BTreeMap<CompactString, Namespace>,
    /// The namespaces that have ended commands, ordered by [`Footprint::ended`].
    by_ended_bytes: BTreeSet<(u64, CompactString)>,
}

impl Usage {
    pub(super) fn total(&self) -> Footprint {
        self.total
    }

    pub(super) fn of(&self, namespace: &str) -> Footprint {
        self.namespaces.get(namespace).map(|usage| usage.footprint).unwrap_or_default()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&CompactString, Footprint)> {
        self.namespaces.iter().map(|(namespace, usage)| (namespace, usage.footprint))
    }

    /// Returns all ended commands in eviction order: namespaces by descending ended bytes, and
    /// oldest first within each.
    pub(super) fn eviction_order(&self) -> impl Iterator<Item = DeviceCommandId> {
        let namespaces = self.by_ended_bytes.iter().rev().filter_map(|(_, name)| self.namespaces.get(name));
        namespaces.flat_map(|usage| usage.ended.iter().map(|(_, id)| *id))
    }

    /// Replaces `old` with `new` in the namespace's footprint, and calls `update_ended` on its set
    /// of ended commands.
    pub(super) fn replace(
        &mut self,
        namespace: &CompactString,
        old: Footprint,
        new: Footprint,
        update_ended: impl FnOnce(&mut BTreeSet<(UnixMillis, DeviceCommandId)>),
    ) {
        let replaced = |sum: Footprint| Footprint {
            open: sum.open + new.open - old.open,
            ended: sum.ended + new.ended - old.ended,
        };
        self.total = replaced(self.total);
        let usage = self.namespaces.entry(namespace.clone()).or_default();
        update_ended(&mut usage.ended);
        let before = usage.footprint;
        let after = replaced(before);
        usage.footprint = after;
        if before.ended != after.ended {
            self.by_ended_bytes.remove(&(before.ended, namespace.clone()));
            if after.ended > 0 {
                self.by_ended_bytes.insert((after.ended, namespace.clone()));
            }
        }
        if after == Footprint::default() {
            self.namespaces.remove(namespace);
        }
    }
}
