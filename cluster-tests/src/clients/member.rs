//! Sends peer requests on behalf of a cluster member.

use anyhow::Context;
use rollcall_proto::peer::{
    ProposeRequest, membership_service_client::MembershipServiceClient, propose_response,
};
use tonic::{
    Request,
    transport::{Channel, Endpoint},
};

use crate::{Cluster, Node, limits};

/// Returns a client for a node's membership service. The cluster must not use TLS.
pub fn as_member(of: &Node) -> anyhow::Result<MembershipServiceClient<Channel>> {
    let channel = Endpoint::from_shared(format!("http://{}", of.peer_addr()))?.connect_lazy();
    Ok(MembershipServiceClient::new(channel).max_encoding_message_size(limits::MESSAGE_BYTES))
}

/// Sends a proposal to the node `to`, with the identity of another member.
pub async fn propose(
    cluster: &Cluster,
    to: &Node,
    request: ProposeRequest,
) -> anyhow::Result<propose_response::Result> {
    let seen = to.api()?.cluster().await?;
    let nodes = to.api()?.nodes().await?;
    let id = |name: &str| nodes.iter().find(|node| node.name == name).map(|node| node.node_id);
    let from =
        cluster.nodes.iter().find(|node| node.name != to.name).context("the cluster has no other member")?;
    let mut request = Request::new(request);
    request.set_timeout(limits::REQUEST_TIMEOUT);
    let (source, target) = (
        id(&from.name).context("source node is not listed")?,
        id(&to.name).context("target node is not listed")?,
    );
    for (key, value) in [
        ("rollcall-cluster-id", seen.cluster_id),
        ("rollcall-source-id", source.to_string()),
        ("rollcall-target-id", target.to_string()),
    ] {
        request.metadata_mut().insert(key, value.parse()?);
    }
    let response = as_member(to)?.propose(request).await?.into_inner();
    response.result.context("response has no result")
}
