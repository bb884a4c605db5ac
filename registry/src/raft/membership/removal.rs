//! Handles this node's removal from the cluster by marking its data directory and stopping the
//! node.

use std::sync::Arc;

use tonic::Status;
use tonic_types::StatusExt;

use super::member_id::REMOVED;
use crate::{
    fatal::{FatalReason, FatalSender},
    membership::identity_file::IdentityFile,
};

/// Reacts to this node's removal. Cheap to clone.
#[derive(Clone)]
pub(crate) struct RemovalHandler {
    pub(crate) directory: Arc<IdentityFile>,
    pub(crate) fatal: FatalSender,
}

impl RemovalHandler {
    /// Checks whether a peer's error reports this node's removal. A peer sends that error only
    /// after applying the removal, so a single report is conclusive.
    pub(crate) fn check(&self, status: &Status) {
        if status.get_error_details().error_info().is_some_and(|info| info.reason == REMOVED) {
            self.on_removed();
        }
    }

    /// Marks the data directory as removed and stops the node. Idempotent.
    pub(crate) fn on_removed(&self) {
        if self.directory.is_removed() {
            return;
        }
        let node = self.directory.member_id().map_or(0, |member_id| member_id.node.0);
        if let Err(error) = self.directory.mark_removed() {
            tracing::error!(%error, "failed to mark the data directory as removed from the cluster");
        }
        self.fatal.stop(FatalReason::Removed { name: self.directory.name().to_owned(), node });
    }
}
