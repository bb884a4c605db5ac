//! Keeps the quorum when a StatefulSet is scaled down, regardless of the tool that scales it.
//!
//! A voter whose pod is removed still counts as a voter, so going from three pods to one would
//! leave no quorum. To prevent that, removed voters are demoted to learners, which is called
//! releasing their votes. A terminating pod cannot tell whether it will be recreated, and querying
//! the Kubernetes API would need permissions and egress. The voters therefore infer a scale-down
//! from the order in which a StatefulSet removes pods, and from DNS:
//!
//! 1. Of several terminating voters, the one with the highest ordinal stops first. It keeps its
//!    vote, as in any restart, and the other voters wait for it to return.
//! 2. If its DNS name has been missing for [`GONE_AFTER`], the pod was not recreated. A waiting
//!    voter then releases that pod's vote.
//! 3. If the number of voters is even, the one with the highest ordinal releases its own vote
//!    before it stops. This never lowers the number of failures that the cluster tolerates.
//!
//! Votes are thus released in pairs, highest ordinals first, and a rolling update releases none. A
//! released voter is an ordinary learner: the leader promotes it when it returns, or removes it
//! after `learner_ttl`. Mistaking an unschedulable pod for a removed one therefore reduces
//! redundancy for a while, but does not break the quorum.

mod plan;

use std::{sync::Arc, time::Duration};

use rollcall_registry::{
    Registrar, Registry,
    membership::change::{MembershipChange, MembershipError},
    model::ids::NodeId,
    view::NodeView,
};
use tokio::time::{Instant, sleep, timeout};

use self::plan::{Step, VoterState, next_step};
use super::stateful_set::{GONE_AFTER, MissingPods, Pod};

/// How long a voter waits for pods with higher ordinals to begin terminating too. Their kubelets
/// receive the deletions of one scale-down at slightly different times.
const SETTLE: Duration = Duration::from_secs(2);
/// The timeout of [`ScaleDown::finish`]. The Helm chart's termination grace period leaves 15 s
/// after the drain.
const FINISH_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay before [`ScaleDown::finish`] checks the voters again.
const FINISH_INTERVAL: Duration = Duration::from_millis(100);

/// The scale-down state of this node's terminating pod.
pub(super) struct ScaleDown {
    cluster: Registry,
    began: Instant,
    missing: MissingPods,
}

/// A voter, and its ordinal if it belongs to this node's StatefulSet.
struct Voter {
    node: Arc<NodeView>,
    ordinal: Option<u32>,
}

impl ScaleDown {
    pub(super) fn begin(cluster: Registry) -> Self {
        Self { cluster, began: Instant::now(), missing: MissingPods::default() }
    }

    /// Returns whether this node is a voter in a pod of a StatefulSet.
    pub(super) fn applies(&self) -> bool {
        self.voters().is_some()
    }

    /// Performs the next step of the scale-down. Returns the reason that this node may not stop
    /// yet, if any. `stop_requested` lists the other voters that are also waiting to stop.
    pub(super) async fn step(&mut self, stop_requested: &[NodeId]) -> Option<String> {
        let (voters, me) = self.voters()?;
        let down = voters.iter().filter(|voter| !voter.node.up);
        let gone = self.missing.gone(down.filter_map(Voter::host).collect()).await;
        let state = |(position, voter): (usize, &Voter)| {
            if voter.host().is_some_and(|host| gone.contains(&host)) {
                VoterState::Gone
            } else {
                voter.state(position == me, stop_requested)
            }
        };
        let states: Vec<_> = voters.iter().enumerate().map(state).collect();
        match next_step(&states, me, self.began.elapsed() >= GONE_AFTER) {
            Step::ReleaseVote(position) => {
                let name = &voters[position].node.name;
                Some(match self.release_vote(&voters[position].node, position == me).await {
                    Ok(()) => format!("the vote of {name} is being released"),
                    Err(error) => format!("the vote of {name} cannot be released yet: {error}"),
                })
            }
            Step::WaitFor(position) => Some(format!("{} stops first", voters[position].node.name)),
            Step::TakeTurn if me + 1 < voters.len() && self.began.elapsed() < SETTLE => {
                Some("other pods may be terminating too".to_owned())
            }
            Step::TakeTurn => None,
        }
    }

    /// Counts the pods among the first `replicas` that are not voters and were not recreated. A
    /// node that leaves the cluster when it stops must not wait for these pods to rejoin.
    pub(super) async fn count_removed_pods(&mut self, replicas: usize) -> usize {
        let Some((voters, me)) = self.voters() else { return 0 };
        let Some(own) = Pod::of(&voters[me].node.addresses.peer) else { return 0 };
        let voting: Vec<_> = voters.iter().filter_map(Voter::host).collect();
        let hosts = (0..replicas).map(|ordinal| own.sibling_host(ordinal));
        self.missing.gone(hosts.filter(|host| !voting.contains(host)).collect()).await.len()
    }

    /// Releases votes at shutdown, for a node that was stopped without waiting for the other
    /// voters. There is no time to check whether other pods return, so pods that are down or
    /// draining count as removed.
    pub(super) async fn finish(self) {
        if !self.applies() {
            return;
        }
        let mut is_needed = false;
        let mut problem = String::new();
        let releasing = async {
            self.announce_drain().await;
            while let Some((node, is_me)) = self.next_release_at_shutdown() {
                is_needed = true;
                if let Err(error) = self.release_vote(&node, is_me).await {
                    problem = error.to_string();
                }
                sleep(FINISH_INTERVAL).await;
            }
        };
        if timeout(FINISH_TIMEOUT, releasing).await.is_err() && is_needed {
            tracing::error!(
                problem,
                "stopping without having released the votes of terminating pods: if the StatefulSet \
                 was scaled down and the quorum is lost, scale it up again"
            );
        }
    }

    /// Commits this node's drain. If two pods stop together, the one that commits second then sees
    /// that the first is draining.
    async fn announce_drain(&self) {
        let is_draining = || {
            let me = self.cluster.view().node(self.cluster.status().node);
            me.is_none_or(|me| me.draining || !me.up)
        };
        while self.cluster.status().has_quorum && !is_draining() {
            Box::pin(self.cluster.start_draining()).await;
            sleep(FINISH_INTERVAL).await;
        }
    }

    fn next_release_at_shutdown(&self) -> Option<(Arc<NodeView>, bool)> {
        let (voters, me) = self.voters().filter(|_| self.cluster.status().has_quorum)?;
        let mut states: Vec<_> =
            voters.iter().enumerate().map(|(position, voter)| voter.state(position == me, &[])).collect();
        // Treat stopping pods as removed only if some voter keeps running. Otherwise the whole
        // cluster is stopping, and must keep its voters for the next start.
        if states.contains(&VoterState::Staying) {
            for (position, state) in states.iter_mut().enumerate() {
                if position != me && *state != VoterState::Staying && voters[position].ordinal.is_some() {
                    *state = VoterState::Gone;
                }
            }
        }
        match next_step(&states, me, false) {
            Step::ReleaseVote(position) => Some((Arc::clone(&voters[position].node), position == me)),
            Step::WaitFor(_) | Step::TakeTurn => None,
        }
    }

    /// Returns the voters and this node's position among them. They are sorted by ordinal, with
    /// those outside this StatefulSet first.
    fn voters(&self) -> Option<(Vec<Voter>, usize)> {
        let status = self.cluster.status();
        let own = self.cluster.view().node(status.node)?;
        let own = Pod::of(&own.addresses.peer)?;
        let voter = |node: Arc<NodeView>| {
            let sibling = Pod::of(&node.addresses.peer).filter(|pod| pod.is_sibling_of(&own));
            Voter { ordinal: sibling.map(|pod| pod.ordinal), node }
        };
        let nodes = status.voters.iter().filter_map(|id| self.cluster.view().node(*id));
        let mut voters: Vec<_> = nodes.map(voter).collect();
        voters.sort_by_key(|voter| voter.ordinal);
        let me = voters.iter().position(|voter| voter.node.id == status.node)?;
        Some((voters, me))
    }

    async fn release_vote(&self, node: &NodeView, is_me: bool) -> Result<(), MembershipError> {
        if is_me && !node.draining {
            // Mark this node as draining first, or the leader would promote it again.
            Box::pin(self.cluster.start_draining()).await;
        }
        let change = MembershipChange::ReleaseVote(node.name.to_string());
        Box::pin(self.cluster.change_membership(&change)).await?;
        tracing::info!(name = %node.name, "released the vote of a pod that may not return");
        Ok(())
    }
}

impl Voter {
    /// Returns the voter's DNS name if it belongs to this node's StatefulSet.
    fn host(&self) -> Option<String> {
        self.ordinal.and(Pod::of(&self.node.addresses.peer)).map(|pod| pod.host.to_owned())
    }

    fn state(&self, is_me: bool, stop_requested: &[NodeId]) -> VoterState {
        let is_stopping = self.node.draining || stop_requested.contains(&self.node.id);
        if is_me {
            VoterState::Stopping
        } else if !self.node.up {
            VoterState::Down
        } else if is_stopping && self.ordinal.is_some() {
            VoterState::Stopping
        } else {
            VoterState::Staying
        }
    }
}
