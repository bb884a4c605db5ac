//! Fatal errors, after which a node must stop.

use std::sync::Arc;

use thiserror::Error;
use tokio::sync::SetOnce;

/// The reason why this node must stop.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum FatalReason {
    /// The storage failed, so the node cannot acknowledge further writes.
    #[error("the storage failed: {0}")]
    Storage(String),
    #[error("consensus stopped: {0}")]
    Consensus(String),
    /// This node was removed from the cluster.
    #[error(
        "{name} (node {node}) was removed from its cluster. On its next start it archives its old data. \
         If an operator removed it, it then waits for `rollcall nodes admit {name}`"
    )]
    Removed {
        name: String,
        /// The node's id before it was removed.
        node: u64,
    },
    /// The cluster rejected this node.
    #[error("the cluster rejected this node: {0}")]
    Refused(String),
}

/// Signals a fatal error to the rest of the node. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct FatalSender(Arc<SetOnce<FatalReason>>);

impl FatalSender {
    pub(crate) fn new() -> Self {
        Self(Arc::new(SetOnce::new()))
    }

    /// Signals that the node must stop. Only the first reason is kept.
    pub(crate) fn stop(&self, reason: FatalReason) {
        let _ = self.0.set(reason);
    }

    /// Waits until a fatal error is signalled.
    pub(crate) async fn stopped(&self) -> FatalReason {
        self.0.wait().await.clone()
    }
}
