//! Sends the unposted batches of a stopping node to other nodes.
//!
//! A batch keeps its `webhook-id`, so the server can recognize it if two nodes post it.

use rollcall_proto::peer::{HandOverRequest, event_relay_service_client::EventRelayServiceClient};
use rollcall_registry::{Registrar, Registry, model::ids::NodeId};
use rollcall_transport::Connector;
use tokio::time::timeout;
use tonic::transport::Channel;

use crate::{
    limits::WEBHOOK_HANDOVER_TIMEOUT,
    security::{relay_client, request_to_peer},
};

/// The nodes that may take batches. The last one is asked first.
pub(super) struct Successors(Vec<(NodeId, EventRelayServiceClient<Channel>)>);

impl Successors {
    /// Returns the other nodes that remain in service, if there are any.
    pub(super) fn of(cluster: &Registry, connector: &Connector) -> Option<Self> {
        let mut nodes = cluster.view().nodes();
        nodes.retain(|node| node.id != cluster.node() && node.up && !node.draining);
        nodes.sort_by_cached_key(|node| cluster.relays_to(node.id).is_empty());
        let clients = nodes.iter().filter_map(|node| Some((node.id, relay_client(connector, node).ok()?)));
        (!nodes.is_empty()).then(|| Self(clients.collect()))
    }

    /// Returns whether a node has taken `batch`. A node that fails to is not asked again.
    pub(super) async fn take(&mut self, cluster: &Registry, batch: &HandOverRequest) -> bool {
        while let Some((node, client)) = self.0.last_mut() {
            let request = request_to_peer(cluster, *node, batch.clone());
            match timeout(WEBHOOK_HANDOVER_TIMEOUT, client.hand_over(request)).await {
                Ok(Ok(_)) => return true,
                failure => tracing::debug!(%node, ?failure, "failed to hand a webhook's batch to a node"),
            }
            self.0.pop();
        }
        false
    }
}
