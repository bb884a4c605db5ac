//! The headers that identify the sender of a request between nodes, and the client for their events.

use http::HeaderMap;
use rollcall_proto::peer::event_relay_service_client::EventRelayServiceClient;
use rollcall_registry::{
    Registrar, Registry, limits::PEER_CONNECT_TIMEOUT, model::ids::NodeId, view::NodeView,
};
use rollcall_transport::Connector;
use tonic::{
    Request, Status,
    metadata::{MetadataMap, MetadataValue},
    transport::{Channel, Endpoint},
};

use crate::limits::{
    KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT, RELAY_CONNECTION_WINDOW_BYTES, RELAY_WINDOW_BYTES,
};

/// The header that carries the ID of the node that a request is meant for.
pub(crate) const TARGET_ID: &str = "rollcall-target-id";
/// The header that carries the ID of the node that is asked to pass a stream on to its target.
pub(crate) const RELAY_ID: &str = "rollcall-relay-id";
/// The header that names the node for which an event stream is passed on.
pub(crate) const ORIGIN_ID: &str = "rollcall-origin-id";
/// The header that carries the sender's node ID.
pub(crate) const SOURCE_ID: &str = "rollcall-source-id";
/// The header that carries the sender's cluster ID in hex.
pub(crate) const CLUSTER_ID: &str = "rollcall-cluster-id";

/// Wraps `message` in a request with headers that identify this node and `target`.
pub(crate) fn request_to_peer<T>(cluster: &Registry, target: NodeId, message: T) -> Request<T> {
    let mut request = Request::new(message);
    let (source, target) = (cluster.node().to_string(), target.to_string());
    for (name, value) in [(CLUSTER_ID, cluster_id(cluster)), (SOURCE_ID, source), (TARGET_ID, target)] {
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

/// Rejects a request from another cluster, or for another node. Such requests arrive if this node's
/// address previously belonged to that node.
#[allow(clippy::result_large_err)]
pub(crate) fn check_cluster(cluster: &Registry, metadata: &MetadataMap) -> Result<(), Status> {
    let theirs = metadata.get(CLUSTER_ID).and_then(|id| id.to_str().ok());
    if theirs != Some(&cluster_id(cluster)) {
        return Err(Status::failed_precondition("the sender belongs to another cluster"));
    }
    if is_misdirected(cluster, metadata.as_ref()) {
        return Err(Status::failed_precondition("the request is meant for another node"));
    }
    Ok(())
}

/// Returns whether a request names a receiver other than this node.
pub(crate) fn is_misdirected(cluster: &Registry, headers: &HeaderMap) -> bool {
    let Some(receiver) = headers.get(RELAY_ID).or_else(|| headers.get(TARGET_ID)) else { return false };
    let Some(me) = cluster.member_id() else { return true };
    receiver.to_str().ok().and_then(|id| id.parse().ok()) != Some(me.node.0)
        || headers.get(CLUSTER_ID).is_some_and(|theirs| *theirs != me.cluster.to_string())
}

/// Returns the cluster ID, or an empty string before the cluster is bootstrapped.
fn cluster_id(cluster: &Registry) -> String {
    cluster.view().cluster_id().map(|id| id.to_string()).unwrap_or_default()
}
