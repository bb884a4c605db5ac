//! Verifies that a peer's certificate covers the name or host of the node that it claims to be, so
//! that one node's stolen certificate cannot impersonate another. Also audits requests from other
//! clusters.

use rollcall_registry::{
    model::ids::{ClusterId, NodeId},
    view::RegistryView,
};
use rollcall_transport::Peer;
use tonic::{Request, Status, metadata::MetadataMap, service::Interceptor};

use super::sender::{CLUSTER_ID, SOURCE_ID};
use crate::access::audit::{self, Refused};

/// An interceptor that checks requests from registered nodes. A peer that is unknown or sends no ID
/// is about to join, and only needs a certificate from the cluster's CA.
#[derive(Debug, Clone)]
pub(crate) struct PeerNames {
    pub(crate) view: RegistryView,
}

impl PeerNames {
    /// Returns whether the sender claims to belong to another cluster.
    fn is_foreign(&self, metadata: &MetadataMap) -> bool {
        let (Some(ours), Some(theirs)) = (self.view.cluster_id(), metadata.get(CLUSTER_ID)) else {
            return false;
        };
        let theirs = theirs.to_str().ok().and_then(|id| u128::from_str_radix(id, 16).ok());
        theirs.map(ClusterId) != Some(ours)
    }
}

impl Interceptor for PeerNames {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        let peer = request.extensions().get::<Peer>();
        let (from, certificate) =
            (peer.and_then(|peer| peer.address), peer.and_then(|peer| peer.certificate.as_deref()));
        let refused = |what: &str, why| {
            let who = certificate.map(|certificate| certificate.dns_names.join(",")).unwrap_or_default();
            audit::refused(&Refused { who: &who, from, what, why });
        };
        if self.is_foreign(request.metadata()) {
            // Only audit the request here. The service refuses it with an error that the sender can
            // interpret.
            refused("connect as a peer", "another cluster's node");
        }
        let source = request.metadata().get(SOURCE_ID).and_then(|id| id.to_str().ok()?.parse().ok());
        let known = source.and_then(|id| self.view.node(NodeId(id)));
        let (Some(certificate), Some(node)) = (certificate, known) else { return Ok(request) };
        let host = node.addresses.peer.rsplit_once(':').map_or("", |(host, _)| host);
        if certificate.covers(host.trim_matches(['[', ']'])) || certificate.covers(&node.name) {
            return Ok(request);
        }
        refused(&format!("be the node {}", node.name), "another node's certificate");
        Err(Status::permission_denied("the certificate belongs to another node"))
    }
}
