//! Verifies that a peer's certificate belongs to a node of this cluster, and covers the name or host
//! of the node that it claims to be, so that one node's stolen certificate cannot impersonate
//! another. Also audits requests from other clusters.

use rollcall_registry::{
    Registrar, Registry,
    model::{
        admission::host_of,
        ids::{ClusterId, NodeId},
    },
};
use rollcall_transport::Peer;
use tonic::{Request, Status, metadata::MetadataMap, service::Interceptor};

use super::sender::{CLUSTER_ID, SOURCE_ID};
use crate::access::audit::{self, Refused};

/// An interceptor that checks every request on the peer port.
#[derive(Clone)]
pub(crate) struct PeerNames {
    pub(crate) cluster: Registry,
}

impl PeerNames {
    /// Returns whether the sender claims to belong to another cluster.
    fn is_foreign(&self, metadata: &MetadataMap) -> bool {
        let (Some(ours), Some(theirs)) = (self.cluster.view().cluster_id(), metadata.get(CLUSTER_ID)) else {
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
        let is_foreign = self.is_foreign(request.metadata());
        if is_foreign {
            // Only audit the request here. The service refuses it with an error that the sender can
            // interpret.
            refused("connect as a peer", "another cluster's node");
        }
        let Some(certificate) = certificate else { return Ok(request) };
        let source = request.metadata().get(SOURCE_ID).and_then(|id| id.to_str().ok()?.parse().ok());
        let source = NodeId(source.unwrap_or(0));
        let Some(node) = self.cluster.view().node(source) else {
            let Err(reason) = self.cluster.check_peer(certificate) else { return Ok(request) };
            refused("connect as a peer", "not admitted");
            // A node that was down when it was removed learns of its removal from this error.
            let notice = self.cluster.removal_notice(source).filter(|_| !is_foreign);
            return Err(notice.unwrap_or_else(|| Status::permission_denied(reason.to_string())));
        };
        if certificate.covers(host_of(&node.addresses.peer)) || certificate.covers(&node.name) {
            return Ok(request);
        }
        refused(&format!("be the node {}", node.name), "another node's certificate");
        Err(Status::permission_denied("the certificate belongs to another node"))
    }
}
