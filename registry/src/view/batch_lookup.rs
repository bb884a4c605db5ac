//! Batched device lookups.
//!
//! A single lookup can miss the CPU cache twice: once on the hash tag in the slot index, and once
//! on the row. Prefetching a batch overlaps those cache misses.

use std::{array::from_fn, hint::black_box};

use parking_lot::RwLockReadGuard;

use super::{row::Row, shard::Shard, tables::Tables};
use crate::limits::LOOKUP_BATCH;

/// A batch of rows that have been prefetched into the CPU cache, and the read locks on their
/// shards.
pub(super) struct PrefetchedRows<'a> {
    hashes: [u64; LOOKUP_BATCH],
    shards: [Option<RwLockReadGuard<'a, Shard>>; LOOKUP_BATCH],
}

impl Tables {
    /// Prefetches the rows of the first [`LOOKUP_BATCH`] devices, given as `(namespace, id)`.
    ///
    /// The result holds read locks, so drop it as soon as the rows have been read. This cannot
    /// deadlock, because the writer locks one shard at a time and a recursive read lock does not
    /// queue behind a waiting writer.
    pub(super) fn prefetch<'k>(
        &self,
        devices: impl Iterator<Item = (&'k str, &'k str)>,
    ) -> PrefetchedRows<'_> {
        let mut hashes = devices.map(|(namespace, device)| self.hash_of(namespace, device));
        let asked: [Option<u64>; LOOKUP_BATCH] = from_fn(|_| hashes.next());
        let shards = asked.map(|hash| Some(self.shards[Self::shard_of(hash?)].0.read_recursive()));
        let hashes = asked.map(Option::unwrap_or_default);
        let slots: [Option<u32>; LOOKUP_BATCH] =
            from_fn(|at| shards[at].as_ref()?.first_candidate(hashes[at]));
        // The reads are independent, so the CPU issues all of them before the first completes.
        let row = |at: usize| shards[at].as_ref()?.row(slots[at]?);
        black_box((0..LOOKUP_BATCH).filter_map(row).fold(0, |sum: u64, row| sum.wrapping_add(row.epoch.0)));
        PrefetchedRows { hashes, shards }
    }
}

impl PrefetchedRows<'_> {
    /// Returns the row of the device at position `at` in the batch.
    pub(super) fn row(&self, at: usize, namespace: &str, device: &str) -> Option<&Row> {
        self.shards[at].as_ref()?.find(self.hashes[at], namespace, device).map(|(_, row)| row)
    }
}
