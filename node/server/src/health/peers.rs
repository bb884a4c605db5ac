//! Queries another node's status through its peer listener.

use rollcall_proto::api::{
    GetClusterRequest, GetClusterResponse, cluster_service_client::ClusterServiceClient,
};
use rollcall_transport::Connector;
use tokio::time;
use tonic::transport::Endpoint;

use crate::limits::PEER_QUESTION;

/// Calls `GetCluster` on the node at `peer_addr`. Returns `None` on any error or after
/// [`PEER_QUESTION`].
pub(crate) async fn ask(connector: &Connector, peer_addr: &str) -> Option<GetClusterResponse> {
    let request = async {
        let endpoint = Endpoint::from_shared(connector.url(peer_addr)).ok()?;
        let channel = endpoint.connect_with_connector(connector.clone()).await.ok()?;
        let response = ClusterServiceClient::new(channel).get_cluster(GetClusterRequest {}).await.ok()?;
        Some(response.into_inner())
    };
    time::timeout(PEER_QUESTION, request).await.ok().flatten()
}
