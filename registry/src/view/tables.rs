//! The tables of a replica. Readers lock one shard per lookup, and only [`super::writer`] modifies
//! the rows.

use std::{
    hash::{BuildHasher, Hash, Hasher},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use arc_swap::ArcSwap;
use parking_lot::{Mutex, MutexGuard, RwLock};

use super::{
    cluster_view::ClusterView,
    group_index::GroupIndex,
    holder::Holder,
    list_ahead::ReadAhead,
    row::Row,
    shard::{Chunk, RowNumber, Shard},
};
use crate::{
    limits::ROW_SHARDS,
    model::{device_command::DeviceCommandTable, ids::LogIndex},
    rng::RandomState,
};

/// A shard aligned to its own cache lines, to avoid false sharing with other shards.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(super) struct PaddedShard(pub(super) RwLock<Shard>);

/// All rows and nodes as of one log index.
pub(super) struct ConsistentRows {
    pub(super) index: LogIndex,
    pub(super) chunks: Vec<Arc<Chunk>>,
    cluster: Arc<ClusterView>,
}

impl ConsistentRows {
    /// Returns whether `holder` was up at `index`. It may have gone down since.
    pub(super) fn was_up(&self, holder: &Holder) -> bool {
        let node = self.cluster.nodes.get(&holder.node);
        node.is_some_and(|node| node.view.up && node.view.incarnation == holder.incarnation)
    }
}

#[derive(Debug)]
pub(crate) struct Tables {
    pub(super) shards: Box<[PaddedShard]>,
    /// Seeded per process, so that clients cannot choose colliding ids. No replicated state depends
    /// on it.
    hasher: RandomState,
    pub(super) groups: RwLock<GroupIndex>,
    pub(super) cluster: ArcSwap<ClusterView>,
    /// Write-locked while an entry of device command changes is applied, which takes a few
    /// milliseconds.
    pub(crate) device_commands: RwLock<DeviceCommandTable>,
    pub(super) devices: AtomicU64,
    pub(super) ahead: ReadAhead,
    applied: AtomicU64,
    moves: AtomicU64,
    /// Held while an entry is applied, and while [`Self::consistent_rows`] clones the chunk
    /// pointers.
    entry: Mutex<()>,
}

impl Tables {
    pub(crate) fn new() -> Self {
        Self {
            shards: (0..ROW_SHARDS).map(|_| PaddedShard::default()).collect(),
            hasher: RandomState::default(),
            groups: RwLock::default(),
            cluster: ArcSwap::default(),
            device_commands: RwLock::default(),
            devices: AtomicU64::new(0),
            ahead: ReadAhead::default(),
            applied: AtomicU64::new(0),
            moves: AtomicU64::new(0),
            entry: Mutex::new(()),
        }
    }

    /// Takes the lock that must be held while applying an entry. A reader that holds it sees the
    /// state between two entries and blocks the next one.
    pub(crate) fn begin_entry(&self) -> MutexGuard<'_, ()> {
        self.entry.lock()
    }

    /// Captures the rows and nodes between two entries, waiting for the current entry and briefly
    /// blocking the next.
    pub(super) fn consistent_rows(&self) -> ConsistentRows {
        let _entry = self.entry.lock();
        ConsistentRows { index: self.applied(), chunks: self.chunks(), cluster: self.cluster.load_full() }
    }

    /// Returns the index of the last entry whose changes are fully visible.
    pub(crate) fn applied(&self) -> LogIndex {
        LogIndex(self.applied.load(Ordering::Acquire))
    }

    /// Marks the entries up to `index` as fully visible.
    pub(crate) fn publish_applied(&self, index: LogIndex) {
        self.applied.store(index.0, Ordering::Release);
    }

    /// Returns a counter that increases when rows move, which invalidates previously read row
    /// numbers.
    pub(crate) fn moves(&self) -> u64 {
        self.moves.load(Ordering::Acquire)
    }

    /// Records that rows have moved. Must be called with their shard locked.
    pub(super) fn note_moves(&self) {
        self.moves.fetch_add(1, Ordering::Release);
    }

    /// Publishes new cluster and node records to readers.
    pub(crate) fn publish_cluster(&self, cluster: ClusterView) {
        self.cluster.store(Arc::new(cluster));
    }

    pub(super) fn hash_of(&self, namespace: &str, device: &str) -> u64 {
        let mut hasher = self.hasher.build_hasher();
        namespace.hash(&mut hasher);
        device.hash(&mut hasher);
        hasher.finish()
    }

    pub(super) fn hash_of_row(&self, row: &Row) -> u64 {
        self.hash_of(&row.class.namespace, &row.device)
    }

    /// Selects the shard from bits 32 to 39 of the hash, which the slot index does not use.
    pub(super) fn shard_of(hash: u64) -> usize {
        (hash >> 32) as usize % ROW_SHARDS
    }

    /// Calls `read` with a device's row while its shard is locked.
    pub(crate) fn read<T>(&self, namespace: &str, device: &str, read: impl FnOnce(&Row) -> T) -> Option<T> {
        let hash = self.hash_of(namespace, device);
        let shard = self.shards[Self::shard_of(hash)].0.read();
        shard.find(hash, namespace, device).map(|(_, row)| read(row))
    }

    /// Calls `read` with the row at `number` while its shard is locked.
    pub(crate) fn read_number<T>(&self, number: RowNumber, read: impl FnOnce(&Row) -> T) -> Option<T> {
        self.shards[number.shard()].0.read().row(number.slot()).map(read)
    }

    /// Returns whether every row is reachable and no shard is larger than necessary. Scans all
    /// rows.
    pub(crate) fn are_dense(&self) -> bool {
        self.shards.iter().all(|shard| shard.0.read().is_dense(|row| self.hash_of_row(row)))
    }

    /// Returns the chunks of all shards. Shards are locked one at a time, so the result is
    /// consistent only if no entry is applied meanwhile.
    pub(crate) fn chunks(&self) -> Vec<Arc<Chunk>> {
        let rows = self.devices.load(Ordering::Relaxed) as usize;
        let mut chunks = Vec::with_capacity(rows / crate::limits::ROW_CHUNK + ROW_SHARDS);
        for shard in &self.shards {
            chunks.extend_from_slice(shard.0.read().chunks());
        }
        chunks
    }
}
