//! The parts of [`Consensus`] that concern members: replication progress, Raft membership changes
//! and leadership transfer.

use std::{collections::BTreeSet, time::Duration};

use openraft::{ChangeMembers, Instant};

use crate::{
    limits::{HAND_OVER_RETRY, LEADER_TIMEOUT, RAFT_ELECTION_MAX, RAFT_HEARTBEAT_TIMEOUT, REACHABLE_WITHIN},
    membership::promotion::caught_up,
    model::{
        ids::{LogIndex, NodeId},
        node::LogFloor,
    },
    raft::{
        consensus::{Consensus, LeaderError, Metrics},
        type_config::Member,
    },
};

impl Consensus {
    /// Changes the Raft membership and returns the index of the change. If `retain` is set, a
    /// removed voter becomes a learner.
    pub(super) async fn change_members(
        &self,
        change: ChangeMembers<u64, Member>,
        retain: bool,
    ) -> Result<LogIndex, LeaderError> {
        match self.raft.change_membership(change, retain).await {
            Ok(written) => Ok(LogIndex(written.log_id.index)),
            Err(error) => Err(self.write_error(error)),
        }
    }

    pub(super) fn is_learner(&self, node: NodeId) -> bool {
        self.metrics().membership_config.membership().non_write_voter_ids().any(|id| id == node.0)
    }

    /// Returns whether Raft is in a committed joint configuration, meaning that a voter change is
    /// half complete.
    pub(super) fn is_in_joint_config(&self) -> bool {
        let metrics = self.metrics();
        let (effective, committed) = (&metrics.membership_config, &metrics.committed_membership_config);
        effective.membership().get_joint_config().len() > 1 && effective.log_id() == committed.log_id()
    }

    /// Returns the members of the latest committed membership.
    pub(super) fn committed_members(&self) -> BTreeSet<u64> {
        self.metrics().committed_membership_config.nodes().map(|(id, _)| *id).collect()
    }

    /// Returns whether `node` is this node or has recently responded to it with a working disk.
    pub(super) fn reaches(&self, node: NodeId) -> bool {
        self.last_response_at(node).is_some_and(|at| at.elapsed() < self.reachable_within(node))
            || node == self.member_id().node
    }

    /// Returns how long `node` may take to respond to a new heartbeat, which is sent only when the
    /// previous one has returned.
    pub(super) fn reachable_within(&self, node: NodeId) -> Duration {
        let round_trip = self.health.with_peers(|peers, now| peers.round_trip(node, now));
        REACHABLE_WITHIN + round_trip.unwrap_or_default().min(RAFT_HEARTBEAT_TIMEOUT)
    }

    /// Returns whether `node` is this node or has responded to a message sent at or after `since`.
    pub(super) fn has_responded_since(&self, node: NodeId, since: tokio::time::Instant) -> bool {
        self.last_response_at(node).is_some_and(|at| at >= since) || node == self.member_id().node
    }

    /// Ignores a node with a stalled disk, which responds to heartbeats but cannot commit entries.
    fn last_response_at(&self, node: NodeId) -> Option<tokio::time::Instant> {
        let pending = self.health.with_peers(|peers, now| Some(peers.report(node, now)?.write_pending));
        if pending > Some(LEADER_TIMEOUT) {
            return None;
        }
        let heartbeats = self.metrics().heartbeat?;
        tokio::time::Instant::now().checked_sub(heartbeats.get(&node.0)?.as_ref()?.elapsed())
    }

    /// Returns the term and log index that `node` is known to have persisted, or `None` if this
    /// node is not the leader or has no replication state for it.
    ///
    /// The index is capped at the commit index, because uncommitted entries may legitimately be
    /// truncated.
    pub(crate) fn min_log_position(&self, node: NodeId) -> Option<LogFloor> {
        if !self.leads_with_quorum() {
            return None;
        }
        let metrics = self.metrics();
        let matched = metrics.replication.as_ref()?.get(&node.0)?.as_ref()?.index;
        let committed = metrics.cluster_committed.as_ref()?.index;
        Some(LogFloor { term: metrics.current_term, index: LogIndex(matched.min(committed)) })
    }

    /// Returns the most up-to-date of the other reachable voters.
    pub(super) fn successor(&self) -> Option<NodeId> {
        let metrics = self.metrics();
        let voters: BTreeSet<u64> = metrics.membership_config.voter_ids().collect();
        let others = metrics.replication.as_ref()?.iter().filter(|(id, _)| {
            voters.contains(id) && **id != self.member_id().node.0 && self.reaches(NodeId(**id))
        });
        let best = others.max_by_key(|(_, matched)| matched.as_ref().map(|log_id| log_id.index));
        best.map(|(id, _)| NodeId(*id))
    }

    /// Returns whether `node` is this leader or has replicated nearly all of its log.
    pub(crate) fn is_caught_up(&self, node: NodeId) -> bool {
        // On a slow link, even a few entries can take long.
        let is_receiving = self.health.with_peers(|peers, now| peers.is_receiving(node, now));
        node == self.member_id().node || (!is_receiving && is_replication_caught_up(&self.metrics(), node))
    }

    /// Waits until `voter` has every entry that is committed now, and nearly all later ones. Returns
    /// `false` on timeout.
    pub(super) async fn catches_up(&self, voter: NodeId, timeout: Duration) -> bool {
        let committed = Some(self.committed());
        let catching_up = self.wait_for(|metrics| {
            (matched(metrics, voter) >= committed && is_replication_caught_up(metrics, voter)).then_some(())
        });
        tokio::time::timeout(timeout, catching_up).await.is_ok_and(|caught_up| caught_up.is_some())
    }

    /// Transfers leadership to `successor`. Returns the new leader, or `None` if none emerges
    /// within `timeout`.
    ///
    /// This leader stops accepting writes with the first request, so wait until the successor
    /// [catches up](Self::catches_up) before calling this. openraft sends the idempotent transfer
    /// request only once, so it is repeated here until another node is the leader.
    pub(crate) async fn hand_over_to(&self, successor: NodeId, timeout: Duration) -> Option<NodeId> {
        let handed = async {
            loop {
                if let Err(error) = self.raft.trigger().transfer_leader(successor.0).await {
                    tracing::debug!(%error, to = %successor, "failed to transfer leadership");
                    return None;
                }
                if let Ok(leader) = tokio::time::timeout(HAND_OVER_RETRY, self.other_leader()).await {
                    return leader;
                }
            }
        };
        tokio::time::timeout(timeout, handed).await.ok().flatten()
    }

    /// Waits until another node is the leader. Returns `None` if Raft stops first.
    async fn other_leader(&self) -> Option<NodeId> {
        let me = self.member_id().node;
        self.wait_for(|metrics| metrics.current_leader.map(NodeId).filter(|leader| *leader != me)).await
    }

    /// If this node is the leader, transfers leadership to another reachable voter. Best effort.
    pub(crate) async fn hand_over(&self) {
        if self.leader() != Some(self.member_id().node) {
            return;
        }
        let Some(successor) = self.successor() else { return };
        if self.catches_up(successor, RAFT_ELECTION_MAX).await {
            let leader = self.hand_over_to(successor, RAFT_ELECTION_MAX).await;
            tracing::info!(to = %successor, leader = ?leader, "transferred leadership");
        }
    }
}

fn is_replication_caught_up(metrics: &Metrics, node: NodeId) -> bool {
    caught_up(matched(metrics, node), metrics.last_log_index.unwrap_or(0))
}

/// Returns the index of the last entry that `node` has acknowledged.
fn matched(metrics: &Metrics, node: NodeId) -> Option<u64> {
    Some(metrics.replication.as_ref()?.get(&node.0)?.as_ref()?.index)
}
