//! Membership changes, which the leader executes one at a time.
//!
//! A change is not atomic. Changing the voters takes two log entries (joint consensus), and a
//! removal also needs a `RemoveNode` entry after the Raft membership has changed. If the leader
//! fails in between, its successor completes the change in [`MembershipChanger::finish`].

mod vote_exchange;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use openraft::ChangeMembers;
use parking_lot::Mutex;
use tokio::{sync::Semaphore, time::Instant};

use crate::{
    clock::{BootInstant, unix_now},
    commands::{Command, RemoveNode, SetSuffrage},
    limits::{HAND_OVER_TIMEOUT, MEMBERSHIP_QUEUE_TIMEOUT},
    membership::{
        change::{MembershipChange, MembershipChanged, MembershipError, Refusal, Voters, check_promotion},
        promotion::{Learner, PromotionTracker},
        reaper::LearnerReaper,
        zones::voters_in_domain,
    },
    model::{
        ids::{Incarnation, LogIndex, NodeId},
        node::Promotion,
    },
    raft::{
        consensus::{Consensus, LeaderError},
        type_config::{Member, Membership},
    },
    view::{NodeView, RegistryView},
};

/// Interval at which the leader polls for members' responses before a change.
const CHECK_EVERY: Duration = Duration::from_millis(20);

type Changes = ChangeMembers<u64, Member>;

/// Error returned when a membership change fails on the leader.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum MembershipChangeError {
    /// This node is not the leader, or the change could not be committed.
    #[error(transparent)]
    Leader(#[from] LeaderError),
    /// The leader rejected the change.
    #[error(transparent)]
    Refused(#[from] MembershipError),
}

/// Executes membership changes while this node is the leader. Cheap to clone.
#[derive(Clone)]
pub(crate) struct MembershipChanger {
    consensus: Consensus,
    view: RegistryView,
    /// The target number of voters.
    wanted: usize,
    /// The members that are configured to remain learners, according to their last heartbeat. A new
    /// learner always sends a heartbeat before it becomes eligible for promotion.
    never_vote: Arc<Mutex<BTreeSet<NodeId>>>,
    one_at_a_time: Arc<Semaphore>,
}

/// The leader's view of the membership at one point in time.
struct MembershipView {
    voters: Voters,
    learners: Vec<Learner>,
    last_log: u64,
    term: u64,
}

impl MembershipChanger {
    pub(crate) fn new(consensus: Consensus, view: RegistryView, wanted: usize) -> Self {
        let one_at_a_time = Arc::new(Semaphore::new(1));
        Self { consensus, view, wanted, never_vote: Arc::default(), one_at_a_time }
    }

    /// Records whether `node` is configured to remain a learner, as reported in its heartbeat.
    pub(crate) fn on_heartbeat(&self, node: NodeId, never_votes: bool) {
        let mut never_vote = self.never_vote.lock();
        if !never_votes {
            never_vote.remove(&node);
        } else if !never_vote.contains(&node) {
            // Drop nodes that have since been removed.
            never_vote.retain(|known| self.view.node(*known).is_some());
            never_vote.insert(node);
        }
    }

    /// Executes a membership change. Idempotent, except that repeating a removal reports an unknown
    /// node.
    ///
    /// # Cancel safety
    /// Dropping the future cancels a change that is still waiting for earlier ones, so the number of
    /// open requests bounds the queue. A change that has begun continues in a separate task, because it
    /// must not stop between the two entries of a voter change.
    pub(crate) async fn change(
        &self,
        change: MembershipChange,
    ) -> Result<MembershipChanged, MembershipChangeError> {
        // The periodic tasks hold the permit briefly even when they change nothing, so wait for it.
        let permit = Arc::clone(&self.one_at_a_time).acquire_owned();
        let Ok(Ok(permit)) = tokio::time::timeout(MEMBERSHIP_QUEUE_TIMEOUT, permit).await else {
            return Err(in_progress().into());
        };
        let changer = self.clone();
        let task = tokio::spawn(async move {
            let _permit = permit;
            changer.make_change(&change).await
        });
        task.await.unwrap_or_else(|error| Err(LeaderError::Unknown(error.to_string()).into()))
    }

    async fn make_change(
        &self,
        change: &MembershipChange,
    ) -> Result<MembershipChanged, MembershipChangeError> {
        self.wait_for_voters(change).await;
        let view = self.view()?;
        match change {
            MembershipChange::Remove(name) | MembershipChange::Forget(name) => {
                let stays_out = matches!(change, MembershipChange::Remove(_));
                self.remove(&*self.named(name)?, stays_out, &view).await
            }
            MembershipChange::Promote(name) => self.promote(&*self.named(name)?, &view).await,
            MembershipChange::Demote(name) => self.demote(&*self.named(name)?, &view).await,
            MembershipChange::ReleaseVote(name) => self.release_vote(&*self.named(name)?, &view).await,
            MembershipChange::TransferLeadership(to) => self.transfer(to.as_deref(), &view).await,
        }
    }

    /// Promotes a learner if the cluster is short of voters and the learner has been ready for long
    /// enough. Called periodically on the leader.
    pub(crate) async fn promote_next(
        &self,
        promotions: &mut PromotionTracker,
    ) -> Result<Option<NodeId>, MembershipChangeError> {
        let Ok(_permit) = self.one_at_a_time.try_acquire() else {
            return Ok(None);
        };
        let Ok(view) = self.view() else {
            promotions.clear();
            return Ok(None);
        };
        let voters = view.voters.all.len();
        let next = promotions.next(BootInstant::now(), voters, self.wanted, &view.learners, view.last_log);
        if let Some(node) = next {
            self.consensus
                .change_members(ChangeMembers::AddVoterIds(BTreeSet::from([node.0])), false)
                .await?;
        }
        Ok(next)
    }

    /// Removes a learner that has been down for `ttl`. Called periodically on the leader. Learners
    /// demoted by an operator are never removed automatically.
    pub(crate) async fn reap_next(
        &self,
        reaper: &mut LearnerReaper,
        ttl: Duration,
    ) -> Result<Option<NodeId>, MembershipChangeError> {
        let members = self.consensus.metrics();
        let learners = members.membership_config.membership().non_write_voter_ids().map(NodeId);
        let is_down = |node: &Arc<NodeView>| {
            !node.up && node.incarnation.0 != 0 && node.promotion == Promotion::Automatic
        };
        let down: Vec<Arc<NodeView>> = learners.filter_map(|id| self.view.node(id)).filter(is_down).collect();
        let ids: Vec<NodeId> = down.iter().map(|node| node.id).collect();
        let gone = reaper.next(BootInstant::now(), &ids, ttl);
        if let Some(node) = down.iter().find(|node| Some(node.id) == gone) {
            self.change(MembershipChange::Forget(node.name.to_string())).await?;
        }
        Ok(gone)
    }

    /// Completes changes that a previous leader left unfinished: leaves a joint configuration, and
    /// deletes the records of nodes that are no longer Raft members.
    pub(crate) async fn finish(&self) -> Result<(), MembershipChangeError> {
        let Ok(_permit) = self.one_at_a_time.try_acquire() else {
            return Ok(());
        };
        if self.consensus.is_in_joint_config() {
            tracing::warn!("completing a previous leader's voter change");
            // Retain an outgoing voter as a learner, because the log does not record whether the
            // operator meant to demote or remove it.
            self.consensus.change_members(ChangeMembers::AddVoterIds(BTreeSet::new()), true).await?;
        }
        self.view()?;
        // Read the nodes before the members, so that a joining node is not mistaken for a partially
        // removed one. A node registers only after it has become a Raft member, so every registered
        // node in `nodes` is also in `members` unless it was removed.
        let nodes = self.view.nodes();
        let members: BTreeSet<u64> = self.consensus.committed_members();
        let half_removed = |node: &&Arc<NodeView>| node.incarnation.0 != 0 && !members.contains(&node.id.0);
        for node in nodes.iter().filter(half_removed) {
            tracing::warn!(node = %node.id, name = %node.name, "completing an interrupted node removal");
            // If an operator began the removal, its outcome is unknown, and repeating it bars the node.
            let removal = RemoveNode { node: node.id, at: unix_now(), stays_out: false };
            self.consensus.write(Command::RemoveNode(removal)).await?;
        }
        Ok(())
    }

    async fn remove(
        &self,
        node: &NodeView,
        stays_out: bool,
        view: &MembershipView,
    ) -> Result<MembershipChanged, MembershipChangeError> {
        if view.voters.all.contains(&node.id) {
            self.prepare_voter_removal(node, view).await?;
            self.consensus
                .change_members(ChangeMembers::RemoveVoters(BTreeSet::from([node.id.0])), false)
                .await?;
        } else if view.learners.iter().any(|learner| learner.id == node.id) {
            self.consensus
                .change_members(ChangeMembers::RemoveNodes(BTreeSet::from([node.id.0])), false)
                .await?;
        }
        let command = Command::RemoveNode(RemoveNode { node: node.id, at: unix_now(), stays_out });
        let (index, _) = self.consensus.write(command).await?;
        tracing::info!(node = %node.id, name = %node.name, "removed from the cluster");
        Ok(changed(node.id, index, view))
    }

    async fn promote(
        &self,
        node: &NodeView,
        view: &MembershipView,
    ) -> Result<MembershipChanged, MembershipChangeError> {
        if view.voters.all.contains(&node.id) {
            let index = self.set_promotion(node, Promotion::Automatic).await?;
            return Ok(changed(node.id, index, view));
        }
        let unseen = Learner {
            id: node.id,
            incarnation: node.incarnation,
            matched: None,
            eligible: false,
            voters_in_domain: 0,
        };
        let learner = view.learners.iter().find(|learner| learner.id == node.id).unwrap_or(&unseen);
        let reachable = self.consensus.reaches(node.id);
        let voters = view.voters.all.len();
        check_promotion(&node.name, learner, reachable, voters, self.wanted, view.last_log)?;
        self.set_promotion(node, Promotion::Automatic).await?;
        let change: Changes = ChangeMembers::AddVoterIds(BTreeSet::from([node.id.0]));
        let index = self.consensus.change_members(change, true).await?;
        tracing::info!(node = %node.id, name = %node.name, "promoted to voter by an operator");
        Ok(changed(node.id, index, view))
    }

    async fn demote(
        &self,
        node: &NodeView,
        view: &MembershipView,
    ) -> Result<MembershipChanged, MembershipChangeError> {
        let votes = view.voters.all.contains(&node.id);
        if votes {
            self.prepare_voter_removal(node, view).await?;
        }
        let mut index = self.set_promotion(node, Promotion::Manual).await?;
        if votes {
            let change: Changes = ChangeMembers::RemoveVoters(BTreeSet::from([node.id.0]));
            index = self.consensus.change_members(change, true).await?;
            tracing::info!(node = %node.id, name = %node.name, "demoted to learner by an operator");
        }
        Ok(changed(node.id, index, view))
    }

    async fn release_vote(
        &self,
        node: &NodeView,
        view: &MembershipView,
    ) -> Result<MembershipChanged, MembershipChangeError> {
        if !view.voters.all.contains(&node.id) {
            return Ok(changed(node.id, self.view.applied_index(), view));
        }
        // The requester's view may be stale, and the node may have come back since.
        if node.up && !node.draining {
            let message = format!("{} is up and not draining, so it keeps its vote", node.name);
            return Err(Refusal::QuorumAtRisk.because(message).into());
        }
        self.prepare_voter_removal(node, view).await?;
        let change: Changes = ChangeMembers::RemoveVoters(BTreeSet::from([node.id.0]));
        let index = self.consensus.change_members(change, true).await?;
        tracing::info!(node = %node.id, name = %node.name, "released the vote of a stopping node");
        Ok(changed(node.id, index, view))
    }

    /// Checks that the cluster keeps a quorum without the voter. If the voter is this leader,
    /// transfers leadership and returns `NotLeader`, so that the request is retried on the
    /// successor.
    async fn prepare_voter_removal(
        &self,
        node: &NodeView,
        view: &MembershipView,
    ) -> Result<(), MembershipChangeError> {
        view.voters.check_loss_of(node.id, &node.name)?;
        if node.id != self.consensus.member_id().node {
            return Ok(());
        }
        let successor = self.consensus.successor().ok_or_else(no_other_voter)?;
        self.check_caught_up(successor).await?;
        let leader = self.consensus.hand_over_to(successor, HAND_OVER_TIMEOUT).await;
        Err(LeaderError::NotLeader(leader.or(Some(successor))).into())
    }

    /// Rejects a leadership transfer to a voter that lags far behind, because the cluster would
    /// accept no writes until it has caught up.
    async fn check_caught_up(&self, voter: NodeId) -> Result<(), MembershipError> {
        if self.consensus.catches_up(voter, self.consensus.reachable_within(voter)).await {
            return Ok(());
        }
        let name = self.name_of(voter);
        let message = format!("{name} is still replicating the log: try again when it has caught up");
        Err(Refusal::NotCaughtUp.because(message))
    }

    async fn transfer(
        &self,
        to: Option<&str>,
        view: &MembershipView,
    ) -> Result<MembershipChanged, MembershipChangeError> {
        let me = self.consensus.member_id().node;
        let target = match to {
            None => self.consensus.successor().ok_or_else(no_other_voter)?,
            Some(name) => {
                let node = self.named(name)?;
                if !view.voters.all.contains(&node.id) {
                    return Err(Refusal::NotAVoter
                        .because(format!("{name} is not a voter, so it cannot become the leader"))
                        .into());
                }
                if !view.voters.reachable.contains(&node.id) {
                    return Err(Refusal::NotReachable
                        .because(format!("the leader cannot reach {name}"))
                        .into());
                }
                node.id
            }
        };
        if target != me {
            self.check_caught_up(target).await?;
            let leader = self.consensus.hand_over_to(target, HAND_OVER_TIMEOUT).await;
            if leader != Some(target) {
                let now = leader.map_or_else(
                    || "there is no leader yet".to_owned(),
                    |leader| format!("{} is the leader", self.name_of(leader)),
                );
                return Err(MembershipError::Unknown(format!(
                    "the leadership transfer to {} did not complete; {now}",
                    self.name_of(target)
                ))
                .into());
            }
        }
        let metrics = self.consensus.metrics();
        let index = self.view.applied_index();
        Ok(MembershipChanged { node: target, index, term: metrics.current_term, former_leader: Some(me) })
    }

    async fn set_promotion(
        &self,
        node: &NodeView,
        promotion: Promotion,
    ) -> Result<LogIndex, MembershipChangeError> {
        if node.promotion == promotion {
            return Ok(self.view.applied_index());
        }
        let command = Command::SetSuffrage(SetSuffrage { node: node.id, promotion });
        Ok(self.consensus.write(command).await?.0)
    }

    fn name_of(&self, id: NodeId) -> String {
        self.view.node(id).map_or_else(|| format!("node {id}"), |node| node.name.to_string())
    }

    fn named(&self, name: &str) -> Result<Arc<NodeView>, MembershipError> {
        let node = self.view.node_by_name(name);
        node.ok_or_else(|| Refusal::UnknownNode.because(format!("the cluster has no node named {name}")))
    }

    /// Waits until every voter, including one that `change` adds, has responded to a new message or
    /// counts as unreachable. Otherwise the leader could rely on a node that has just failed, and
    /// start a change that cannot be committed.
    async fn wait_for_voters(&self, change: &MembershipChange) {
        let began = Instant::now();
        let mut voters: Vec<_> = self.consensus.metrics().membership_config.voter_ids().map(NodeId).collect();
        if let MembershipChange::Promote(name) = change {
            voters.extend(self.view.node_by_name(name).map(|node| node.id));
        }
        let is_awaited = |voter: &NodeId| {
            !self.consensus.has_responded_since(*voter, began)
                && began.elapsed() < self.consensus.reachable_within(*voter)
        };
        // A former leader receives no responses, and would only delay its redirect.
        let is_leader = || self.consensus.leader() == Some(self.consensus.member_id().node);
        while is_leader() && voters.iter().any(is_awaited) {
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }

    /// Returns the current membership, provided that this node is the leader and no change is in
    /// progress.
    fn view(&self) -> Result<MembershipView, MembershipChangeError> {
        let metrics = self.consensus.metrics();
        let Some(replication) = metrics.replication.as_ref().filter(|_| self.consensus.leads_with_quorum())
        else {
            let leader = self.consensus.leader().filter(|leader| *leader != self.consensus.member_id().node);
            return Err(LeaderError::NotLeader(leader).into());
        };
        let membership: &Membership = metrics.membership_config.membership();
        let committed = metrics.committed_membership_config.log_id() == metrics.membership_config.log_id();
        if membership.get_joint_config().len() != 1 || !committed {
            return Err(in_progress().into());
        }
        let all: BTreeSet<NodeId> = membership.voter_ids().map(NodeId).collect();
        let reachable = all.iter().copied().filter(|id| self.consensus.reaches(*id)).collect();
        let voters = self.zoned(all.iter().copied());
        let learner = |id| Learner {
            id: NodeId(id),
            incarnation: self.view.node(NodeId(id)).map_or(Incarnation(0), |node| node.incarnation),
            matched: replication.get(&id).and_then(|at| at.as_ref()).map(|log_id| log_id.index),
            eligible: self.consensus.reaches(NodeId(id)) && self.may_vote(NodeId(id)),
            voters_in_domain: voters_in_domain(&self.view.zone_of(NodeId(id)), &voters),
        };
        Ok(MembershipView {
            voters: Voters { all, reachable },
            learners: membership.non_write_voter_ids().map(learner).collect(),
            last_log: metrics.last_log_index.unwrap_or(0),
            term: metrics.current_term,
        })
    }

    fn may_vote(&self, node: NodeId) -> bool {
        let may = |node: Arc<NodeView>| node.up && !node.draining && node.promotion == Promotion::Automatic;
        self.view.node(node).is_some_and(may) && !self.never_vote.lock().contains(&node)
    }
}

fn changed(node: NodeId, index: LogIndex, view: &MembershipView) -> MembershipChanged {
    MembershipChanged { node, index, term: view.term, former_leader: None }
}

fn in_progress() -> MembershipError {
    Refusal::ChangeInProgress
        .because("another membership change is in progress: try again when it has finished")
}

fn no_other_voter() -> MembershipError {
    Refusal::NoOtherVoter.because("no other voter is reachable to take over leadership")
}
