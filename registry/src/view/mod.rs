//! The in-memory tables of the local replica, and the read API on top of them.
//!
//! The tables are designed for millions of devices, with lookups on every call that run
//! concurrently with the apply loop:
//!
//! - Each device has one 64-byte `row`. Rows are stored in a hash table that is split into
//!   independently locked shards (`shard`, `slot_index`).
//! - Attributes that many devices share are interned in a `device_class`. The `group_index` maps
//!   groups to classes, so choosing a node for a group call reads no rows.
//! - All sessions of a node's incarnation refer to one `holder`, so a node failure invalidates them
//!   without touching any row.
//! - Rows live in copy-on-write chunks, so snapshots and listings can scan them without a lock.
//! - Cluster settings and node records are immutable and swapped atomically (`cluster_view`).
//!
//! Only the state machine modifies the tables, through `writer`. Everything else reads through
//! [`RegistryView`].

mod access_rules;
mod batch_lookup;
pub(crate) mod cluster_view;
mod consistent_view;
pub(crate) mod device_class;
mod device_classes;
mod device_commands;
mod devices;
mod enrolments;
mod expired;
mod fleet;
mod group_index;
mod group_policies;
mod groups;
pub(crate) mod holder;
mod list_ahead;
mod missing;
pub(crate) mod node_sessions;
mod rollout_survey;
pub(crate) mod row;
pub(crate) mod shard;
mod slot_index;
mod small_group;
pub(crate) mod tables;
mod views;
pub(crate) mod writer;

use std::sync::{Arc, atomic::Ordering};

use arc_swap::ArcSwap;
use compact_str::CompactString;
use rollcall_proto::storage;

use crate::model::{
    admission::Admissions,
    feature_level::FeatureLevel,
    ids::{ClusterId, LogIndex, NodeId},
    policy::RegistrationPolicy,
    state::Cluster,
};
pub use consistent_view::DeviceSelector;
pub use device_commands::{DeviceCommandCounts, DeviceCommandFilter};
pub use enrolments::EnrolmentEntry;
pub use expired::ExpiredRows;
pub use fleet::Cohort;
pub use rollout_survey::SurveyDraft;
use tables::Tables;
pub use views::{
    Counts, DeviceFilter, DeviceView, GroupHolder, GroupMatch, GroupView, Member, NodeView, Route,
    SessionView,
};

/// A handle for reading the local replica from any thread. Cheap to clone.
///
/// Each row is read atomically, but a lookup that spans several rows (listings, groups) may observe
/// a partially applied entry. [`Self::applied_index`] advances only after all effects of an entry
/// are visible. No lock is held between calls.
#[derive(Debug, Clone)]
pub struct RegistryView {
    tables: Arc<ArcSwap<Tables>>,
}

impl RegistryView {
    pub(crate) fn over(tables: Arc<Tables>) -> Self {
        Self { tables: Arc::new(ArcSwap::new(tables)) }
    }

    /// Atomically switches all clones of this handle to `tables`.
    pub(crate) fn replace(&self, tables: Arc<Tables>) {
        self.tables.store(tables);
    }

    /// Calls `read` with the cluster record, or returns `None` before the cluster is founded.
    /// Lock-free.
    fn cluster<T>(&self, read: impl FnOnce(&Cluster) -> T) -> Option<T> {
        self.tables.load().cluster.load().cluster.as_ref().map(read)
    }

    /// Returns the cluster's id, or `None` before it is founded.
    pub fn cluster_id(&self) -> Option<ClusterId> {
        self.cluster(|cluster| cluster.id)
    }

    /// Returns the key that signs resume tokens, or `None` before the cluster is founded.
    pub fn token_key(&self) -> Option<[u8; 32]> {
        self.cluster(|cluster| cluster.token_key)
    }

    /// Returns the offset that the cluster adds to every epoch.
    pub fn epoch_base(&self) -> u64 {
        self.cluster(|cluster| cluster.epoch_base).unwrap_or_default()
    }

    pub fn feature_level(&self) -> FeatureLevel {
        self.cluster(|cluster| cluster.feature_level).unwrap_or_default()
    }

    pub fn admissions(&self) -> Admissions {
        self.cluster(|cluster| cluster.admissions.clone()).unwrap_or_default()
    }

    pub fn registration_policy(&self) -> RegistrationPolicy {
        self.cluster(|cluster| cluster.settings.registration_policy).unwrap_or_default()
    }

    /// Returns the index of the last fully applied entry.
    pub fn applied_index(&self) -> LogIndex {
        self.tables.load().applied()
    }

    pub fn node(&self, id: NodeId) -> Option<Arc<NodeView>> {
        self.tables.load().cluster.load().nodes.get(&id).map(|node| Arc::clone(&node.view))
    }

    pub fn node_by_name(&self, name: &str) -> Option<Arc<NodeView>> {
        let tables = self.tables.load();
        let cluster = tables.cluster.load();
        let id = cluster.names.get(name)?;
        cluster.nodes.get(id).map(|node| Arc::clone(&node.view))
    }

    /// Returns a node's zone, which is empty if it has none or it has not been recorded yet.
    pub fn zone_of(&self, id: NodeId) -> CompactString {
        let tables = self.tables.load();
        let cluster = tables.cluster.load();
        cluster.nodes.get(&id).map(|node| node.zone.clone()).unwrap_or_default()
    }

    /// Returns whether the node with this id has been removed.
    ///
    /// Ids are assigned sequentially and never reused, so this needs no list of removed nodes. A
    /// replica that has not applied a node's admission yet does not report it as removed.
    pub fn was_removed(&self, id: NodeId) -> bool {
        let tables = self.tables.load();
        let cluster = tables.cluster.load();
        let next = cluster.cluster.as_ref().map_or(NodeId(0), |cluster| cluster.next_node);
        id != NodeId(0) && id < next && !cluster.nodes.contains_key(&id)
    }

    /// Returns whether the node is up and draining.
    pub fn is_draining(&self, id: NodeId) -> bool {
        let tables = self.tables.load();
        let cluster = tables.cluster.load();
        cluster.draining && cluster.nodes.get(&id).is_some_and(|node| node.view.up && node.view.draining)
    }

    /// Returns all nodes, sorted by name.
    pub fn nodes(&self) -> Vec<Arc<NodeView>> {
        let tables = self.tables.load();
        let cluster = tables.cluster.load();
        let by_name = cluster.names.values().filter_map(|id| cluster.nodes.get(id));
        by_name.map(|node| Arc::clone(&node.view)).collect()
    }

    /// Returns the name and peer address of each node, by id.
    pub(crate) fn peer_addresses(&self) -> impl Iterator<Item = (u64, storage::Member)> {
        self.nodes().into_iter().map(|node| {
            (
                node.id.0,
                storage::Member { name: node.name.to_string(), peer_addr: node.addresses.peer.clone() },
            )
        })
    }

    /// Returns the total numbers of devices and valid sessions.
    pub fn counts(&self) -> Counts {
        let tables = self.tables.load();
        let cluster = tables.cluster.load();
        let holders = cluster.nodes.values().filter_map(|node| node.holder.as_ref());
        Counts {
            devices: tables.devices.load(Ordering::Relaxed),
            sessions: holders.map(|holder| holder.sessions()).sum(),
        }
    }

    /// Returns the number of valid sessions that `node` holds.
    pub fn sessions_of(&self, node: NodeId) -> u64 {
        let tables = self.tables.load();
        let cluster = tables.cluster.load();
        let holder = cluster.nodes.get(&node).and_then(|node| node.holder.as_ref());
        holder.map_or(0, |holder| holder.sessions())
    }
}
