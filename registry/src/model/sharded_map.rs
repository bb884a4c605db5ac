//! A sharded copy-on-write map. Cloning it copies one pointer per shard, and a write to a shared
//! map copies one shard.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap, btree_map::Entry},
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
};

use crate::limits::MAP_SHARDS;

/// A copy-on-write map. Maps with the same entries compare equal, regardless of insertion order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ShardedMap<K, V> {
    shards: Vec<Arc<BTreeMap<K, Arc<V>>>>,
    len: usize,
}

impl<K, V> Default for ShardedMap<K, V> {
    fn default() -> Self {
        Self { shards: vec![Arc::default(); MAP_SHARDS], len: 0 }
    }
}

impl<K: Ord + Hash + Clone, V> ShardedMap<K, V> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn get(&self, key: &K) -> Option<&Arc<V>> {
        self.shards[shard_of(key)].get(key)
    }

    /// Inserts a value and returns the previous one.
    pub(crate) fn insert(&mut self, key: K, value: V) -> Option<Arc<V>> {
        self.insert_shared(key, Arc::new(value))
    }

    /// Like [`Self::insert`], for a value that is already in an `Arc`.
    pub(crate) fn insert_shared(&mut self, key: K, value: Arc<V>) -> Option<Arc<V>> {
        match Arc::make_mut(&mut self.shards[shard_of(&key)]).entry(key) {
            Entry::Occupied(mut entry) => Some(entry.insert(value)),
            Entry::Vacant(entry) => {
                entry.insert(value);
                self.len += 1;
                None
            }
        }
    }

    pub(crate) fn remove(&mut self, key: &K) -> Option<Arc<V>> {
        self.get(key)?;
        self.len -= 1;
        Arc::make_mut(&mut self.shards[shard_of(key)]).remove(key)
    }

    /// Iterates over all entries in arbitrary order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&K, &Arc<V>)> {
        self.shards.iter().flat_map(|shard| shard.iter())
    }

    /// Iterates in key order, starting at `first`. Merges the shards lazily, reading one entry
    /// ahead in each.
    pub(crate) fn range_from(&self, first: &K) -> impl Iterator<Item = (&K, &Arc<V>)> {
        let mut shards: Vec<_> =
            self.shards.iter().map(|shard| shard.range::<K, _>(first..).peekable()).collect();
        let mut next: BinaryHeap<_> =
            (0..).zip(&mut shards).filter_map(|(at, shard)| Some(Reverse((shard.peek()?.0, at)))).collect();
        std::iter::from_fn(move || {
            let Reverse((_, at)) = next.pop()?;
            let shard = &mut shards[at];
            let entry = shard.next();
            next.extend(shard.peek().map(|(key, _)| Reverse((*key, at))));
            entry
        })
    }

    /// Returns all entries sorted by key.
    pub(crate) fn sorted(&self) -> Vec<(&K, &Arc<V>)> {
        let mut all: Vec<_> = self.iter().collect();
        all.sort_unstable_by_key(|(key, _)| *key);
        all
    }
}

/// Returns the shard for `key`. The result is the same in every process, although no persisted data
/// depends on that.
fn shard_of(key: &impl Hash) -> usize {
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    (hasher.finish() % MAP_SHARDS as u64) as usize
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn matches_btree_map_and_clones_are_isolated(
            steps in prop::collection::vec((0..20_u8, prop::option::of(any::<u16>())), 0..100)
        ) {
            let (mut sharded, mut plain) = (ShardedMap::default(), BTreeMap::new());
            let mut copies = Vec::new();
            for (key, value) in steps {
                copies.push((sharded.clone(), plain.clone()));
                let (previous, expected) = match value {
                    Some(value) => (sharded.insert(key, value), plain.insert(key, value)),
                    None => (sharded.remove(&key), plain.remove(&key)),
                };
                prop_assert_eq!(previous.as_deref().copied(), expected);
                prop_assert_eq!(sharded.get(&key).map(|value| **value), value);
            }
            copies.push((sharded, plain));
            for (sharded, plain) in copies {
                prop_assert_eq!(sharded.len(), plain.len());
                let behind = sharded.range_from(&10).map(|(key, value)| (*key, **value));
                prop_assert!(behind.eq(plain.range(10_u8..).map(|(key, value)| (*key, *value))));
                let entries = sharded.sorted().into_iter().map(|(key, value)| (*key, **value));
                prop_assert!(entries.eq(plain));
            }
        }
    }
}
