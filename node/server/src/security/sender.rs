//! The headers that identify the sender of a request between nodes.

use rollcall_registry::{Registrar, Registry};
use tonic::{
    Request, Status,
    metadata::{MetadataMap, MetadataValue},
};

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
