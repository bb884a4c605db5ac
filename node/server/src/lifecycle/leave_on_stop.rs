//! Implements `leave_on_stop`, which removes a stopping node from its cluster so that the other
//! nodes do not wait for it to return.

use rollcall_registry::{Registrar, Registry, model::node::Promotion};

use crate::{config::LeaveOnStop, limits::LEAVE_TIMEOUT};

/// Leaves the cluster if the `leave_on_stop` mode applies to this node. With `Learners`, a node
/// that an operator has demoted remains a member until the operator removes it.
pub(super) async fn leave_if_configured(cluster: &Registry, mode: LeaveOnStop) {
    let status = cluster.status();
    let is_spare =
        cluster.view().node(status.node).is_some_and(|node| node.promotion == Promotion::Automatic);
    let leaves = match mode {
        LeaveOnStop::Never => false,
        LeaveOnStop::Learners => is_spare && status.learners.contains(&status.node),
        LeaveOnStop::Always => true,
    };
    if !leaves {
        return;
    }
    match cluster.leave_for_good(LEAVE_TIMEOUT).await {
        Ok(()) => {
            tracing::info!("left the cluster permanently; the next start will join as a new node")
        }
        Err(error) => {
            tracing::warn!(
                %error,
                "failed to leave the cluster; if this node is a learner, the leader removes it after \
                 `learner_ttl`"
            )
        }
    }
}
