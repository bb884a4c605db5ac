//! The headers that identify the sender of a request between nodes, and the client for their events.

use rollcall_proto::peer::event_relay_service_client::EventRelayServiceClient;
use rollcall_registry::{Registrar, Registry, limits::PEER_CONNECT_TIMEOUT, view::NodeView};
use rollcall_transport::Connector;
use tonic::{
    Request, Status,
    metadata::{MetadataMap, MetadataValue},
    transport::{Channel, Endpoint},
};

use crate::limits::{
    KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT, RELAY_CONNECTION_WINDOW_BYTES, RELAY_WINDOW_BYTES,
};

/// The header that asks a node to pass an event stream on to the node with this ID.
pub(crate) const TARGET_ID: &str = "rollcall-target-id";
/// The header that names the node for which an event stream is passed on.
pub(crate) const ORIGIN_ID: &str = "rollcall-origin-id";
/// The header that carries the sender's node ID.
pub(crate) const SOURCE_ID: &str = "rollcall-source-id";
/// The header that carries the sender's cluster ID in hex.
pub(crate) const CLUSTER_ID: &str = "rollcall-cluster-id";

/// Wraps `message` in a request with this node's identifying headers.
pub(crate) fn request_to_peer<T>(cluster: &Registry, message: T) -> Request<T> {
    let mut request = Request::new(message);
    for (name, value) in [(CLUSTER_ID, cluster_id(cluster)), (SOURCE_ID, cluster.node().to_string())] {
        if let Ok(value) = MetadataValue::try_from(value) {
            request.metadata_mut().insert(name, value);
        }
    }
    request
}

/// Returns a client that opens a dedicated connection to `node` with its first request.
#[allow(clippy::result_large_err)]
pub(crate) fn relay_client(
    connector: &Connector,
    node: &NodeView,
) -> Result<EventRelayServiceClient<Channel>, Status> {
    let endpoint = Endpoint::from_shared(connector.url(&node.addresses.peer))
        .map_err(|error| {
            Status::unavailable(format!("node {} has an invalid peer address: {error}", node.name))
        })?
        .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        .initial_stream_window_size(RELAY_WINDOW_BYTES)
        .initial_connection_window_size(RELAY_CONNECTION_WINDOW_BYTES);
    let connector = connector.clone().within(PEER_CONNECT_TIMEOUT);
    Ok(EventRelayServiceClient::new(endpoint.connect_with_connector_lazy(connector)))
}

/// Rejects a request from another cluster. Such requests can arrive if this node's address
/// previously belonged to a node of that cluster.
#[allow(clippy::result_large_err)]
pub(crate) fn check_cluster(cluster: &Registry, metadata: &MetadataMap) -> Result<(), Status> {
    let theirs = metadata.get(CLUSTER_ID).and_then(|id| id.to_str().ok());
    if theirs == Some(&cluster_id(cluster)) {
        return Ok(());
    }
    Err(Status::failed_precondition("the sender belongs to another cluster"))
}

/// Returns the cluster ID, or an empty string before the cluster is bootstrapped.
fn cluster_id(cluster: &Registry) -> String {
    cluster.view().cluster_id().map(|id| id.to_string()).unwrap_or_default()
}
