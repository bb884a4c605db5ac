//! The sender and receiver ids carried in the metadata of requests between members.
//!
//! A request that belongs to a different cluster, or is meant for another node that previously had
//! this address, is rejected before its body is processed.

use tonic::{Status, metadata::MetadataMap};
use tonic_types::{ErrorDetails, StatusExt};

use crate::model::ids::{ClusterId, NodeId};

/// The metadata key for the sender's cluster id, as 32 hex digits.
pub(crate) const CLUSTER_ID: &str = "rollcall-cluster-id";
/// The metadata key for the sender's node id, in decimal.
pub(crate) const SOURCE_ID: &str = "rollcall-source-id";
/// The metadata key for the receiver's node id, in decimal.
pub(crate) const TARGET_ID: &str = "rollcall-target-id";

/// The `ErrorInfo` reason with which requests from a removed node are rejected.
pub(crate) const REMOVED: &str = "REMOVED";

/// Identifies a node across clusters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemberId {
    pub cluster: ClusterId,
    pub node: NodeId,
}

impl MemberId {
    /// Writes this member as the sender, and `target` as the receiver, into a request's metadata.
    pub fn write_headers(&self, target: NodeId, metadata: &mut MetadataMap) {
        let fields = [
            (CLUSTER_ID, self.cluster.to_string()),
            (SOURCE_ID, self.node.to_string()),
            (TARGET_ID, target.to_string()),
        ];
        for (key, value) in fields {
            if let Ok(value) = value.parse() {
                metadata.insert(key, value);
            }
        }
    }

    /// Checks that a request comes from this member's cluster and is addressed to this member.
    /// Returns the sender's id.
    ///
    /// # Errors
    /// Returns `FAILED_PRECONDITION` with `ErrorInfo` reason `WRONG_CLUSTER` or `WRONG_NODE` on a
    /// mismatch, and `INVALID_ARGUMENT` if the metadata is missing or malformed.
    #[allow(clippy::result_large_err)]
    pub fn check_headers(&self, metadata: &MetadataMap) -> Result<NodeId, Status> {
        let cluster = field(metadata, CLUSTER_ID)?;
        if cluster != self.cluster.to_string() {
            return Err(mismatch(
                "WRONG_CLUSTER",
                format!(
                    "this node belongs to cluster {}, but the request is for cluster {cluster}",
                    self.cluster
                ),
            ));
        }
        let target = number(metadata, TARGET_ID)?;
        if target != self.node {
            let message = format!("this is node {}, but the request is for node {target}", self.node);
            return Err(mismatch("WRONG_NODE", message));
        }
        number(metadata, SOURCE_ID)
    }
}

#[allow(clippy::result_large_err)]
fn field<'a>(metadata: &'a MetadataMap, key: &str) -> Result<&'a str, Status> {
    metadata
        .get(key)
        .and_then(|value| value.to_str().ok())
        .ok_or_else(|| Status::invalid_argument(format!("the metadata {key} is missing")))
}

#[allow(clippy::result_large_err)]
fn number(metadata: &MetadataMap, key: &str) -> Result<NodeId, Status> {
    let value = field(metadata, key)?;
    value
        .parse()
        .map(NodeId)
        .map_err(|_| Status::invalid_argument(format!("the metadata {key} is not a number")))
}

/// Returns the status for a request from a removed node.
pub(crate) fn removed(node: NodeId) -> Status {
    mismatch(REMOVED, format!("node {node} was removed from the cluster"))
}

fn mismatch(reason: &str, message: String) -> Status {
    let details = ErrorDetails::with_error_info(reason, "rollcall", []);
    Status::with_error_details(tonic::Code::FailedPrecondition, message, details)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(cluster: u128, node: u64) -> MemberId {
        MemberId { cluster: ClusterId(cluster), node: NodeId(node) }
    }

    fn request(from: MemberId, target: u64) -> MetadataMap {
        let mut metadata = MetadataMap::new();
        from.write_headers(NodeId(target), &mut metadata);
        metadata
    }

    #[test]
    fn request_with_matching_cluster_and_node_is_accepted() {
        assert_eq!(member(7, 1).check_headers(&request(member(7, 2), 1)).unwrap(), NodeId(2));
    }

    #[test]
    fn request_from_another_cluster_is_rejected() {
        let refused = member(7, 1).check_headers(&request(member(8, 2), 1)).unwrap_err();
        assert_eq!(refused.code(), tonic::Code::FailedPrecondition);
        assert_eq!(refused.get_error_details().error_info().unwrap().reason, "WRONG_CLUSTER");
    }

    #[test]
    fn request_for_another_node_is_rejected() {
        let refused = member(7, 1).check_headers(&request(member(7, 2), 3)).unwrap_err();
        assert_eq!(refused.get_error_details().error_info().unwrap().reason, "WRONG_NODE");
    }

    #[test]
    fn request_without_metadata_is_rejected() {
        let refused = member(7, 1).check_headers(&MetadataMap::new()).unwrap_err();
        assert_eq!(refused.code(), tonic::Code::InvalidArgument);
    }
}
