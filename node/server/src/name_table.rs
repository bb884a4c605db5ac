//! A bounded map keyed by untrusted names.

use std::{
    collections::HashMap,
    hash::{BuildHasher, RandomState},
    sync::Arc,
};

use compact_str::CompactString;
use parking_lot::RwLock;

const SHARDS: usize = 16;

type Shard<T> = RwLock<HashMap<CompactString, Arc<T>>>;

/// A bounded map from names to values, sharded to reduce lock contention.
///
/// When a shard is full, its idle entries are evicted. If none is idle, further names share one
/// overflow value, so a client that sends many distinct names can neither exhaust memory nor evade
/// a limit.
#[derive(Debug)]
pub(crate) struct NameTable<T> {
    shards: Box<[Shard<T>]>,
    max_per_shard: usize,
    hasher: RandomState,
    overflow: Arc<T>,
}

impl<T: Default> NameTable<T> {
    pub(crate) fn new(max_entries: usize) -> Self {
        Self {
            shards: (0..SHARDS).map(|_| RwLock::default()).collect(),
            max_per_shard: max_entries.div_ceil(SHARDS),
            hasher: RandomState::new(),
            overflow: Arc::default(),
        }
    }

    /// Returns the value for `name`, creating it if needed. `is_idle` selects the entries that may
    /// be evicted.
    pub(crate) fn get(&self, name: &str, is_idle: impl Fn(&T) -> bool) -> Arc<T> {
        let shard = &self.shards[self.hasher.hash_one(name) as usize % SHARDS];
        if let Some(known) = shard.read().get(name) {
            return Arc::clone(known);
        }
        let mut known = shard.write();
        if known.len() >= self.max_per_shard && !known.contains_key(name) {
            known.retain(|_, value| Arc::strong_count(value) > 1 || !is_idle(value));
            if known.len() >= self.max_per_shard {
                return Arc::clone(&self.overflow);
            }
        }
        Arc::clone(known.entry(name.into()).or_default())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

    use super::*;

    fn fill(table: &NameTable<AtomicBool>, is_busy: bool) {
        for number in 0..1_000 {
            table.get(&number.to_string(), |busy| !busy.load(Relaxed)).store(is_busy, Relaxed);
        }
    }

    fn known(table: &NameTable<AtomicBool>) -> usize {
        table.shards.iter().map(|shard| shard.read().len()).sum()
    }

    #[test]
    fn idle_names_are_evicted() {
        let table = NameTable::new(SHARDS);
        fill(&table, false);
        assert!(known(&table) <= SHARDS);
        let newcomer = table.get("one more", |busy| !busy.load(Relaxed));
        assert!(!Arc::ptr_eq(&newcomer, &table.overflow));
    }

    #[test]
    fn excess_names_share_one_value() {
        let table = NameTable::new(SHARDS);
        fill(&table, true);
        assert!(known(&table) <= SHARDS);
        assert!(Arc::ptr_eq(&table.get("one more", |busy| !busy.load(Relaxed)), &table.overflow));
    }

    #[test]
    fn referenced_value_is_not_evicted() {
        let table = NameTable::new(SHARDS);
        let held = table.get("held", |_| true);
        fill(&table, false);
        assert!(Arc::ptr_eq(&held, &table.get("held", |_| true)));
    }
}
