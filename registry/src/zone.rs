//! Publishes this node's zone in the registry.

use std::sync::Arc;

use tokio::time::sleep;

use crate::{
    commands::{Command, SetZone},
    limits::ZONE_RETRY,
    model::ids::{Incarnation, NodeId},
    raft::RaftNode,
    registry::Registry,
};

impl Registry {
    /// Records this node's zone, where an empty string means none, and waits until the local
    /// replica has applied it.
    ///
    /// This waits for the node to join its cluster, which can take indefinitely.
    ///
    /// # Cancel safety
    /// If the future is dropped, the zone may or may not be recorded.
    pub async fn record_zone(&self, zone: &str) {
        loop {
            // A non-zero incarnation means that this node has applied its registration, and
            // therefore any zone recorded by its earlier incarnations.
            let incarnation = self.inner.lease.incarnation();
            if let Some(raft_node) = self.inner.raft_node.get().filter(|_| incarnation != Incarnation(0)) {
                let node = raft_node.member_id().node;
                if self.inner.view.zone_of(node) == zone {
                    return;
                }
                // Boxed because the future contains a whole proposal.
                Box::pin(propose(raft_node, node, incarnation, zone)).await;
            }
            sleep(ZONE_RETRY).await;
        }
    }
}

async fn propose(raft_node: &RaftNode, node: NodeId, incarnation: Incarnation, zone: &str) {
    let command = Command::SetZone(SetZone { node, incarnation, zone: zone.into() });
    if let Err(error) = raft_node.leader.propose(&Arc::new(command)).await {
        tracing::debug!(%error, zone, "failed to record this node's zone; will retry");
    }
}
