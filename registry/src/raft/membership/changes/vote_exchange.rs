//! Exchanges voters for learners to balance the voters across zones.

use std::{collections::BTreeSet, time::Duration};

use openraft::ChangeMembers;

use super::{MembershipChangeError, MembershipChanger, MembershipView};
use crate::{
    clock::BootInstant,
    membership::{
        promotion::PromotionTracker,
        zones::{self, VoteExchange, ZonedMember},
    },
    model::ids::NodeId,
};

impl MembershipChanger {
    /// Replaces a voter with a learner if that improves the zone balance. Called periodically on
    /// the leader, after [`Self::promote_next`].
    ///
    /// The exchange is a single joint-consensus change, so the cluster tolerates the loss of any
    /// one node throughout. If the leader fails meanwhile, its successor [finishes](Self::finish)
    /// the change.
    ///
    /// The learner must have been up for `learner_ttl`. The exchange is not urgent, and promoting a
    /// short-lived node would leave the cluster worse off.
    pub(in crate::raft) async fn exchange_next(
        &self,
        promotions: &PromotionTracker,
        learner_ttl: Duration,
    ) -> Result<Option<VoteExchange>, MembershipChangeError> {
        let Ok(_permit) = self.one_at_a_time.try_acquire() else {
            return Ok(None);
        };
        let Ok(view) = self.view() else {
            return Ok(None);
        };
        let is_eligible =
            |id: &NodeId| view.learners.iter().any(|learner| learner.id == *id && learner.eligible);
        let voters = self.zoned(view.voters.all.iter().copied());
        let learners = self.zoned(promotions.stable(BootInstant::now(), learner_ttl).filter(is_eligible));
        let Some(exchange) = zones::exchange(&voters, &learners, self.consensus.member_id().node) else {
            return Ok(None);
        };
        // With a missing or unhealthy voter, the cluster could not tolerate another failure during
        // the change.
        if voters.len() < self.wanted || !self.all_voters_healthy(&view) {
            return Ok(None);
        }
        let remaining = view.voters.all.iter().filter(|voter| **voter != exchange.voter);
        let voters: BTreeSet<u64> = remaining.chain([&exchange.learner]).map(|voter| voter.0).collect();
        self.consensus.change_members(ChangeMembers::ReplaceAllVoters(voters), true).await?;
        Ok(Some(exchange))
    }

    /// Looks up the zone of each member.
    pub(super) fn zoned(&self, members: impl Iterator<Item = NodeId>) -> Vec<ZonedMember> {
        members.map(|id| ZonedMember { id, zone: self.view.zone_of(id) }).collect()
    }

    /// Returns whether every voter is up, reachable, caught up and not draining.
    fn all_voters_healthy(&self, view: &MembershipView) -> bool {
        let is_serving = |id| self.view.node(id).is_some_and(|node| node.up && !node.draining);
        let is_healthy = |id: &NodeId| {
            view.voters.reachable.contains(id) && is_serving(*id) && self.consensus.is_caught_up(*id)
        };
        view.voters.all.iter().all(is_healthy)
    }
}
