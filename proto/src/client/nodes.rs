//! Round-robin selection among the client's nodes, each of which has its own connection.
//!
//! An unreachable node is skipped until a background task manages to connect to it again.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use parking_lot::Mutex;
use rollcall_transport::{Access, AuthorizedChannel, Connector};
use tokio::{task::JoinSet, time::sleep};
use tonic::transport::Endpoint;

use super::limits::{REDIAL_INTERVAL, STREAM_REQUESTS_PER_CONNECTION};
use crate::api::invoke_service_client::InvokeServiceClient;

/// The connection to one node.
#[derive(Debug)]
pub(super) struct Node {
    /// The raw channel, for `Invoke` and `InvokeStream`, which use their own codecs.
    pub(super) channel: AuthorizedChannel,
    pub(super) calls: InvokeServiceClient<AuthorizedChannel>,
    /// The connections for stream requests, beginning with `channel`. Each request holds a clone of its `Arc`.
    stream_channels: Mutex<Vec<Arc<AuthorizedChannel>>>,
    access: Access,
    endpoint: Endpoint,
    connector: Connector,
    /// The background task that probes the node while it is unreachable, so that calls can skip it.
    /// `None` while the node is reachable.
    probe: Mutex<Option<JoinSet<()>>>,
}

/// The nodes of a client, shared by its clones.
#[derive(Debug, Clone)]
pub(super) struct Nodes {
    nodes: Arc<[Node]>,
    turn: Arc<AtomicUsize>,
    /// How far each request advances `turn`.
    step: usize,
}

/// A position in [`Nodes`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct NodeIndex(usize);

impl Node {
    pub(super) fn new(
        channel: AuthorizedChannel,
        calls: InvokeServiceClient<AuthorizedChannel>,
        connector: Connector,
        endpoint: Endpoint,
        access: Access,
    ) -> Self {
        let stream_channels = Mutex::new(vec![Arc::new(channel.clone())]);
        Self { channel, calls, stream_channels, access, endpoint, connector, probe: Mutex::default() }
    }

    /// Returns a connection that has room for a stream request, and opens one if there is none. Such requests
    /// wait for output, so they could otherwise occupy all the streams that a proxy allows on a connection.
    pub(super) fn stream_channel(&self) -> Arc<AuthorizedChannel> {
        let mut channels = self.stream_channels.lock();
        if let Some(free) = channels.iter().find(|it| Arc::strong_count(it) <= STREAM_REQUESTS_PER_CONNECTION)
        {
            return Arc::clone(free);
        }
        let added = Arc::new(
            self.access.authorize(self.endpoint.connect_with_connector_lazy(self.connector.clone())),
        );
        channels.push(Arc::clone(&added));
        added
    }
}

impl Nodes {
    pub(super) fn new(nodes: Vec<Node>) -> Self {
        Self { nodes: nodes.into(), turn: Arc::default(), step: 1 }
    }

    /// Disables the rotation, so that later nodes are used only for failover.
    pub(super) fn in_order(self) -> Self {
        Self { step: 0, ..self }
    }

    pub(super) fn count(&self) -> u32 {
        u32::try_from(self.nodes.len()).unwrap_or(u32::MAX)
    }

    pub(super) fn get(&self, index: NodeIndex) -> &Node {
        &self.nodes[index.0]
    }

    /// Picks the next node, preferring reachable nodes and then nodes other than `previous`.
    pub(super) fn next(&self, previous: Option<NodeIndex>) -> (NodeIndex, &Node) {
        let turn = self.turn.fetch_add(self.step, Ordering::Relaxed);
        let count = self.nodes.len();
        let order = (0..count).map(|step| turn.wrapping_add(step) % count);
        let rank = |at: usize| (self.nodes[at].probe.lock().is_some(), Some(NodeIndex(at)) == previous);
        // Ties go to the first node in round-robin order.
        let at = order.min_by_key(|at| rank(*at)).unwrap_or_default();
        (NodeIndex(at), &self.nodes[at])
    }

    /// Marks a node as unreachable and starts probing it, unless it is the only node.
    pub(super) fn unreachable(&self, index: NodeIndex) {
        let node = &self.nodes[index.0];
        let mut probe = node.probe.lock();
        if probe.is_some() || self.nodes.len() == 1 {
            return;
        }
        let (nodes, connector, uri) =
            (Arc::downgrade(&self.nodes), node.connector.clone(), node.endpoint.uri().clone());
        // The task is aborted when the nodes are dropped or a call reaches this node.
        probe.get_or_insert_default().spawn(async move {
            loop {
                sleep(REDIAL_INTERVAL).await;
                if connector.open(&uri).await.is_ok() {
                    break;
                }
            }
            if let Some(nodes) = nodes.upgrade() {
                *nodes[index.0].probe.lock() = None;
            }
        });
    }

    /// Marks a node as reachable and stops probing it.
    pub(super) fn reached(&self, index: NodeIndex) {
        *self.nodes[index.0].probe.lock() = None;
    }
}

#[cfg(test)]
mod tests {
    use rollcall_transport::Access;

    use super::*;

    fn three() -> Nodes {
        let endpoint = Endpoint::from_static("http://127.0.0.1:9");
        let node = |_| {
            let channel = Access::default().authorize(endpoint.connect_lazy());
            Node::new(
                channel.clone(),
                InvokeServiceClient::new(channel),
                Connector::default(),
                endpoint.clone(),
                Access::default(),
            )
        };
        Nodes::new((0..3).map(node).collect())
    }

    #[tokio::test]
    async fn stream_requests_overflow_into_further_connections() {
        let nodes = three();
        let node = nodes.next(None).1;
        let take = |count| (0..count).map(|_| node.stream_channel()).collect::<Vec<_>>();
        drop(take(STREAM_REQUESTS_PER_CONNECTION));
        assert_eq!(node.stream_channels.lock().len(), 1);
        let _held = take(2 * STREAM_REQUESTS_PER_CONNECTION + 1);
        assert_eq!(node.stream_channels.lock().len(), 3);
    }

    #[tokio::test]
    async fn nodes_are_selected_round_robin() {
        let nodes = three();
        let turns: Vec<usize> = (0..6).map(|_| nodes.next(None).0.0).collect();
        assert_eq!(turns, [0, 1, 2, 0, 1, 2]);
    }

    #[tokio::test]
    async fn retry_avoids_node_that_failed() {
        let nodes = three();
        for _ in 0..10 {
            assert_ne!(nodes.next(Some(NodeIndex(1))).0, NodeIndex(1));
        }
    }

    #[tokio::test]
    async fn unreachable_nodes_are_skipped_while_another_is_reachable() {
        let nodes = three();
        nodes.unreachable(NodeIndex(0));
        nodes.unreachable(NodeIndex(2));
        assert!(
            (0..6).all(|_| nodes.next(Some(NodeIndex(1))).0 == NodeIndex(1)),
            "failed node should be preferred over unreachable nodes"
        );
        nodes.unreachable(NodeIndex(1));
        let turns: Vec<usize> = (0..3).map(|_| nodes.next(None).0.0).collect();
        assert_eq!(turns.len(), 3, "nodes should still be selected when all are unreachable: {turns:?}");
        nodes.reached(NodeIndex(2));
        assert_eq!(nodes.next(None).0, NodeIndex(2));
    }
}
