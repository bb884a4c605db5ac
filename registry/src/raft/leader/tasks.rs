//! The leader's periodic tasks.
//!
//! On each tick, a leader with a quorum founds the cluster and sets its feature level if that has
//! not happened yet. Otherwise it:
//!
//! - promotes learners and balances the voters across zones;
//! - completes membership changes left unfinished by a previous leader;
//! - removes learners that have been down for too long;
//! - raises the feature level;
//! - removes expired records, closes sessions whose holder is down, and expires overdue device
//!   commands.

use std::{sync::Arc, time::Duration};

use tokio::time::MissedTickBehavior;

use super::{command_expiry, gc::GarbageCollector};
use crate::{
    commands::{AdmitNode, Command, FoundingMember},
    limits::LEADER_TASKS_EVERY,
    membership::{
        identity_file::IdentityFile, level, promotion::PromotionTracker, reaper::LearnerReaper,
        zones::VoteExchange,
    },
    model::{feature_level::FeatureLevel, response::Response},
    raft::{consensus::Consensus, membership::changes::MembershipChanger},
    view::RegistryView,
};

/// Runs on every node until Raft stops, but does work only while the node is the leader.
pub(crate) async fn run(
    consensus: Consensus,
    view: RegistryView,
    directory: Arc<IdentityFile>,
    membership: MembershipChanger,
    learner_ttl: Duration,
) {
    let (mut promotions, mut reaper) = (PromotionTracker::default(), LearnerReaper::default());
    let mut ticks = tokio::time::interval(LEADER_TASKS_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut gc = GarbageCollector::default();
    while consensus.metrics().running_state.is_ok() {
        ticks.tick().await;
        if !consensus.leads_with_quorum() {
            promotions.clear();
            reaper.clear();
            gc.clear();
        } else if view.cluster_id().is_none() {
            found_cluster(&consensus, &directory).await;
            raise_level(&consensus, &view).await;
        } else {
            promote_learner(&membership, &mut promotions).await;
            exchange_votes(&membership, &promotions, learner_ttl).await;
            finish_changes(&membership).await;
            reap_learner(&membership, &mut reaper, learner_ttl).await;
            raise_level(&consensus, &view).await;
            gc.tick(&consensus, &view).await;
            command_expiry::tick(&consensus, &view).await;
        }
    }
}

async fn found_cluster(consensus: &Consensus, directory: &IdentityFile) {
    let Some(founding) = directory.founding() else {
        return;
    };
    match consensus.write(Command::FoundCluster(founding.cluster.clone())).await {
        Ok((index, response)) => tracing::info!(%index, %response, "founded the cluster"),
        Err(error) => return tracing::debug!(%error, "failed to found the cluster; will retry"),
    }
    let feature_level = founding.feature_level;
    if feature_level <= FeatureLevel::OLDEST {
        return;
    }
    // Record the founders' level, so that the first raise reaches it before they have all registered.
    for FoundingMember { name, storage, addresses, .. } in founding.cluster.members {
        let admit = AdmitNode { name, storage, addresses, feature_level };
        if let Err(error) = consensus.write(Command::AdmitNode(admit)).await {
            return tracing::debug!(%error, "failed to record the feature level of a founding member");
        }
    }
}

async fn promote_learner(membership: &MembershipChanger, promotions: &mut PromotionTracker) {
    match membership.promote_next(promotions).await {
        Ok(Some(node)) => tracing::info!(%node, "promoted to voter"),
        Ok(None) => {}
        Err(error) => tracing::debug!(%error, "failed to promote a learner"),
    }
}

async fn exchange_votes(
    membership: &MembershipChanger,
    promotions: &PromotionTracker,
    learner_ttl: Duration,
) {
    match membership.exchange_next(promotions, learner_ttl).await {
        Ok(Some(VoteExchange { voter, learner })) => {
            tracing::info!(%learner, in_place_of = %voter, "promoted to voter to balance the voters across zones")
        }
        Ok(None) => {}
        Err(error) => tracing::debug!(%error, "failed to balance the voters across zones; will retry"),
    }
}

async fn finish_changes(membership: &MembershipChanger) {
    if let Err(error) = membership.finish().await {
        tracing::debug!(%error, "failed to complete a previous leader's membership change; will retry");
    }
}

async fn reap_learner(membership: &MembershipChanger, reaper: &mut LearnerReaper, learner_ttl: Duration) {
    match membership.reap_next(reaper, learner_ttl).await {
        Ok(Some(node)) => {
            tracing::info!(%node, ttl_s = learner_ttl.as_secs(), "removed a learner that was down for too long")
        }
        Ok(None) => {}
        Err(error) => tracing::debug!(%error, "failed to remove a learner that is down; will retry"),
    }
}

async fn raise_level(consensus: &Consensus, view: &RegistryView) {
    let Some(raise) = level::raise(view.feature_level(), &view.nodes()) else {
        return;
    };
    let level = raise.level;
    match consensus.write(Command::RaiseLevel(raise)).await {
        Ok((index, Response::Done)) => tracing::info!(%index, %level, "raised the feature level"),
        Ok((_, response)) => tracing::debug!(%response, "failed to raise the feature level; will retry"),
        Err(error) => tracing::debug!(%error, "failed to raise the feature level; will retry"),
    }
}
