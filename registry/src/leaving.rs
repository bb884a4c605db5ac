//! Graceful shutdown: announcing a drain, ending the incarnation, stopping Raft, and optionally
//! leaving the cluster.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use tokio::time::{Instant, sleep};

use crate::{
    clock::unix_now,
    commands::{Command, NodeDown, NodeDownReason, NodeDraining},
    limits::LEAVE_RETRY,
    membership::change::{MembershipChange, MembershipError, Refusal},
    model::ids::{Incarnation, NodeId},
    raft::{ProposalResult, RaftNode},
    registry::Registry,
};

impl Registry {
    /// Marks this node as draining, so that other nodes send it no new work. Best effort: gives up
    /// after a short time. A node without a cluster no longer offers to found one.
    ///
    /// # Cancel safety
    /// If the future is dropped, the node may or may not be marked as draining.
    pub async fn start_draining(&self) {
        self.inner.is_stopping.store(true, Ordering::Relaxed);
        let incarnation = self.inner.lease.incarnation();
        let Some(raft_node) = self.inner.raft_node.get().filter(|_| incarnation != Incarnation(0)) else {
            return;
        };
        let draining = NodeDraining { node: raft_node.member_id().node, incarnation, provided: Vec::new() };
        if !raft_node.leader.propose_soon(&Arc::new(Command::NodeDraining(draining))).await {
            tracing::warn!("failed to mark this node as draining");
        }
    }

    /// Marks this node as draining, provided that every node in `provided` is up in the given
    /// incarnation and not draining. If several nodes that list each other try concurrently, only
    /// one succeeds.
    ///
    /// # Errors
    /// Returns a human-readable reason if the condition does not hold or the proposal failed. A
    /// failed proposal may still be committed later.
    pub async fn start_draining_in_turn(&self, provided: Vec<(NodeId, Incarnation)>) -> Result<(), String> {
        let incarnation = self.inner.lease.incarnation();
        let Some(raft_node) = self.inner.raft_node.get().filter(|_| incarnation != Incarnation(0)) else {
            return Err("this node is not registered".to_owned());
        };
        let draining = NodeDraining { node: raft_node.member_id().node, incarnation, provided };
        match raft_node.leader.propose(&Arc::new(Command::NodeDraining(draining))).await {
            Ok(ProposalResult::Committed(_)) => Ok(()),
            Ok(ProposalResult::Rejected(reason)) => Err(reason),
            Ok(ProposalResult::RecordRejected(rejection)) => Err(rejection.to_string()),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Removes this node from its cluster and marks its data directory, so that the next start
    /// clears the directory and joins as a new node. Call [`Self::shutdown`] afterwards.
    ///
    /// Retries until `timeout` while there is no leader or another membership change is in
    /// progress.
    ///
    /// # Errors
    /// On error, this node is still a member, or may be.
    pub async fn leave_for_good(&self, timeout: Duration) -> Result<(), MembershipError> {
        let deadline = Instant::now() + timeout;
        let removal = MembershipChange::Forget(self.inner.directory.name().to_owned());
        loop {
            let error = match self.change_membership(&removal).await {
                Ok(_) | Err(MembershipError::Refused { refusal: Refusal::UnknownNode, .. }) => break,
                Err(error) => error,
            };
            let is_final = matches!(&error, MembershipError::Refused { refusal, .. } if *refusal != Refusal::ChangeInProgress);
            if is_final || Instant::now() + LEAVE_RETRY >= deadline {
                return Err(error);
            }
            sleep(LEAVE_RETRY).await;
        }
        if let Err(error) = self.inner.directory.mark_left() {
            // This is not fatal. On its next start the node learns of the removal from its peers
            // and archives the old data.
            tracing::warn!(%error, "failed to mark the data directory as removed from the cluster");
        }
        Ok(())
    }

    /// Ends this node's incarnation, transfers leadership and stops Raft. Completes even without a
    /// quorum.
    pub async fn shutdown(&self) {
        if let Some(raft_node) = self.inner.raft_node.get() {
            // Boxed because the future contains a whole proposal.
            Box::pin(self.stop_raft(raft_node)).await;
        }
        self.inner.watching.abort();
        if let Err(error) = self.inner.log.close().await {
            tracing::warn!(%error, "failed to close the Raft log cleanly");
        }
    }

    async fn stop_raft(&self, raft_node: &RaftNode) {
        // Abort this task first, or it would register the node again.
        raft_node.registration.abort();
        let incarnation = self.inner.lease.incarnation();
        if incarnation != Incarnation(0) && !self.was_removed() {
            let (node, reason) = (raft_node.member_id().node, NodeDownReason::Stopped);
            let down = NodeDown { node, incarnation, reason, at: unix_now(), min_log_position: None };
            if !raft_node.leader.propose_soon(&Arc::new(Command::NodeDown(down))).await {
                tracing::warn!("failed to announce shutdown to the cluster; this node's lease will lapse");
            }
        }
        raft_node.stop().await;
    }
}
