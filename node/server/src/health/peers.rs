//! Queries another node's status through its peer listener.

use std::time::Duration;

use rollcall_proto::api::{
    GetClusterRequest, GetClusterResponse, cluster_service_client::ClusterServiceClient,
};
use rollcall_registry::{Registry, model::ids::NodeId, view::NodeView};
use rollcall_transport::Connector;
use tokio::time;
use tonic::transport::Endpoint;

use crate::limits::{PEER_QUESTION, PEER_REQUEST_ROUND_TRIPS};

/// Extends `timeout` by the time that it takes to connect to `node` and exchange a request.
pub(crate) fn with_distance(timeout: Duration, cluster: &Registry, node: NodeId) -> Duration {
    timeout + cluster.round_trip(node).unwrap_or_default() * PEER_REQUEST_ROUND_TRIPS
}

/// Calls `GetCluster` on `node`. Returns `None` on any error or timeout.
pub(crate) async fn ask(
    cluster: &Registry,
    connector: &Connector,
    node: &NodeView,
) -> Option<GetClusterResponse> {
    let request = async {
        let endpoint = Endpoint::from_shared(connector.url(&node.addresses.peer)).ok()?;
        let channel = endpoint.connect_with_connector(connector.clone()).await.ok()?;
        let response = ClusterServiceClient::new(channel).get_cluster(GetClusterRequest {}).await.ok()?;
        Some(response.into_inner())
    };
    time::timeout(with_distance(PEER_QUESTION, cluster, node.id), request).await.ok().flatten()
}
