//! A bounded map that evicts the least recently written entries.

use std::{borrow::Borrow, hash::Hash};

use hashbrown::HashMap;

/// Approximates LRU eviction with two generations. Writes go to the younger generation. When it is
/// full, it replaces the older generation, whose entries are dropped.
#[derive(Debug)]
pub(crate) struct RecentMap<K, V> {
    younger: HashMap<K, V>,
    older: HashMap<K, V>,
    /// Maximum number of entries per generation.
    generation: usize,
}

impl<K: Eq + Hash, V: Default> RecentMap<K, V> {
    /// Creates an empty map that holds at most `entries` entries.
    pub(crate) fn new(entries: usize) -> Self {
        Self { younger: HashMap::new(), older: HashMap::new(), generation: entries / 2 }
    }

    /// Returns the value for `key` without refreshing it.
    pub(crate) fn get<Q: Eq + Hash + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.younger.get(key).or_else(|| self.older.get(key))
    }

    /// Returns a mutable reference to the value for `key`, inserting a default if necessary, and
    /// moves the entry to the younger generation.
    pub(crate) fn write(&mut self, key: K) -> &mut V {
        let previous = self.older.remove(&key);
        if self.younger.len() >= self.generation && !self.younger.contains_key(&key) {
            self.older = std::mem::take(&mut self.younger);
        }
        self.younger.entry(key).or_insert_with(|| previous.unwrap_or_default())
    }

    /// Iterates over all entries, in arbitrary order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.younger.iter().chain(&self.older)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rewritten_entries_survive_eviction() {
        let mut map = RecentMap::new(8);
        for number in 0..100 {
            *map.write(number) = number;
            *map.write(1_000) += 1;
            assert!(map.younger.len() + map.older.len() <= 8);
        }
        assert_eq!(map.get(&1_000), Some(&100));
        assert_eq!((map.get(&99), map.get(&3)), (Some(&99), None));
    }
}
