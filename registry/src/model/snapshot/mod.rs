//! Copy-on-write snapshots of the state, which are serialized while entries continue to be applied.
//!
//! Rows are stored in reference-counted chunks of [`crate::limits::ROW_CHUNK`]. Taking a snapshot
//! clones the chunk pointers (8,000 per million rows) and the node records, and only this step
//! blocks the apply loop. While the snapshot is alive, the first write to a chunk copies its 8 KB.
//! In the worst case every chunk is modified and all rows are in memory twice. Data shared between
//! rows (profile, holder) is never replaced in place.
//!
//! # Format
//! The body is a sequence of length-delimited `SnapshotRecord` messages:
//!
//! 1. the cluster;
//! 2. its settings;
//! 3. the nodes, by id;
//! 4. the devices, by namespace and id, with each profile directly before the first device that
//!    uses it;
//! 5. the device commands, by id, with each request directly before the first command that uses it;
//! 6. the rollouts, by id;
//! 7. the keys of evicted commands, by digest.
//!
//! Equal states therefore produce identical bytes, regardless of their history.

mod digest;
mod restore;
mod write;

use std::{collections::HashSet, sync::Arc};

pub use restore::RestoreError;
pub(crate) use restore::{RecordError, next as next_record};

use super::{
    device_command::{DeviceCommand, SpentKey, rollout::Rollout},
    ids::{DeviceCommandId, LogIndex},
    sharded_map::ShardedMap,
    state::{Cluster, Node, State},
};
use crate::view::{row::Row, shard::Chunk};

/// The state as of one log entry. Cheap to create and hold, and can be serialized on another
/// thread.
#[derive(Debug)]
pub struct SnapshotView {
    cluster: Option<Cluster>,
    nodes: Vec<Node>,
    chunks: Vec<Arc<Chunk>>,
    device_commands: ShardedMap<DeviceCommandId, DeviceCommand>,
    rollouts: Vec<Arc<Rollout>>,
    spent_keys: ShardedMap<[u8; 16], SpentKey>,
    applied: LogIndex,
}

impl State {
    /// Takes a snapshot of the current state. Performs no I/O and takes less than a millisecond per
    /// million rows.
    pub fn snapshot(&self) -> SnapshotView {
        let commands = self.writer.tables().device_commands.read();
        SnapshotView {
            cluster: self.cluster.clone(),
            nodes: self.nodes.values().cloned().collect(),
            chunks: self.writer.tables().chunks(),
            device_commands: commands.all().clone(),
            rollouts: commands.rollouts.values().cloned().collect(),
            spent_keys: commands.spent_keys().clone(),
            applied: self.applied_index(),
        }
    }

    /// Returns a hash of the state, excluding the applied index. Replicas that have applied the
    /// same entries have the same digest, in any process.
    ///
    /// This is as expensive as writing a snapshot, and is intended for tests and checks.
    pub fn digest(&self) -> u64 {
        self.snapshot().digest()
    }
}

impl SnapshotView {
    /// Returns the index of the last entry included in the snapshot.
    pub fn applied_index(&self) -> LogIndex {
        self.applied
    }

    /// Returns the number of devices.
    pub fn devices(&self) -> u64 {
        self.rows().count() as u64
    }

    /// Returns the number of records that [`Self::write`] produces.
    pub fn records(&self) -> u64 {
        let mut profiles = HashSet::new();
        let mut rows = 0;
        for row in self.rows() {
            rows += 1;
            profiles.insert(Arc::as_ptr(&row.class.own));
        }
        let settings = self.cluster.as_ref().map_or(0, |cluster| cluster.settings.record_count());
        let requests: HashSet<_> =
            self.device_commands.iter().map(|(_, command)| Arc::as_ptr(&command.request)).collect();
        let commands =
            requests.len() + self.device_commands.len() + self.rollouts.len() + self.spent_keys.len();
        1 + settings as u64 + self.nodes.len() as u64 + profiles.len() as u64 + rows + commands as u64
    }

    fn rows(&self) -> impl Iterator<Item = &Row> {
        self.chunks.iter().flat_map(|chunk| chunk.iter().flatten())
    }
}
