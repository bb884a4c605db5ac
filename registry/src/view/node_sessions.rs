//! Collects the sessions that a node held in one incarnation.

use std::sync::Arc;

use compact_str::CompactString;

use super::{RegistryView, device_class::DeviceClass, row::Row, shard::Chunk};
use crate::model::{
    event::{CloseCause, Event, SessionRef},
    ids::{DeviceKey, Epoch, Incarnation, InstanceId, NodeId},
};

/// A point-in-time view of the rows, from which an incarnation's sessions are collected. While it
/// exists, the first write to each chunk copies that chunk.
pub(crate) struct NodeSessions {
    chunks: Vec<Arc<Chunk>>,
    node: NodeId,
    incarnation: Incarnation,
}

/// A session that ended with its holder. Takes 48 bytes, plus a heap allocation for an id longer
/// than 24 bytes.
pub(crate) struct EndedSession {
    device: CompactString,
    epoch: Epoch,
    instance: InstanceId,
    class: Arc<DeviceClass>,
}

impl RegistryView {
    /// Captures the current rows for collecting the sessions of an incarnation. Only clones
    /// pointers, which takes a fraction of a millisecond per million rows.
    pub(crate) fn node_sessions(&self, node: NodeId, incarnation: Incarnation) -> NodeSessions {
        NodeSessions { chunks: self.tables.load().chunks(), node, incarnation }
    }
}

impl NodeSessions {
    /// Scans all rows and returns the sessions, sorted by namespace and device.
    pub(crate) fn sorted(self) -> Vec<EndedSession> {
        let rows = self.chunks.iter().flat_map(|chunk| chunk.iter().flatten());
        let mut sessions: Vec<_> = rows.filter(|row| self.contains(row)).map(EndedSession::of).collect();
        sessions.sort_unstable_by(|a, b| a.name().cmp(&b.name()));
        sessions
    }

    fn contains(&self, row: &Row) -> bool {
        let holder = row.class.holder.as_deref();
        holder.is_some_and(|it| (it.node, it.incarnation) == (self.node, self.incarnation))
    }
}

impl EndedSession {
    fn of(row: &Row) -> Self {
        let (device, class) = (row.device.clone(), Arc::clone(&row.class));
        Self { device, epoch: row.epoch, instance: row.instance, class }
    }

    fn name(&self) -> (&str, &str) {
        (&self.class.namespace, &self.device)
    }

    /// Returns the close event for watchers.
    pub(crate) fn closed(&self) -> Event {
        let holder = self.class.holder.as_deref();
        let session = SessionRef {
            node: holder.map_or(NodeId(0), |holder| holder.node),
            incarnation: holder.map_or(Incarnation(0), |holder| holder.incarnation),
            epoch: self.epoch,
            instance: self.instance,
        };
        let device = DeviceKey { namespace: self.class.namespace.clone(), device: self.device.clone() };
        Event::Closed {
            device,
            session,
            profile: Arc::clone(&self.class.profile),
            cause: CloseCause::NodeLost,
        }
    }
}
