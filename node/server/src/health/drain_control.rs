//! Coordinates a safe shutdown for `rollcall drain` and `rollcall prestop`.
//!
//! A voter may stop only while the other voters are healthy and caught up, so that the cluster
//! keeps its quorum. It polls the other voters until that is the case, and then records in the
//! registry that it is draining. That write is conditional, so if several voters try to stop at the
//! same time, only one proceeds. Learners never have to wait.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures::future::join_all;
use rollcall_registry::{Registrar, Registry, view::NodeView};
use rollcall_transport::Connector;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use super::{
    peers,
    quorum_check::{OtherVoter, VoterStatus, all_others_leave, waits_for},
    readiness::Progress,
    scale_down::ScaleDown,
};
use crate::{
    config::LeaveOnStop,
    limits::{CLUSTER_STOPS_AFTER, QUORUM_CHECK_INTERVAL},
};

/// A handle for draining and stopping the node. Cheap to clone.
#[derive(Clone)]
pub struct DrainControl {
    pub(crate) cluster: Registry,
    pub(crate) progress: watch::Sender<Progress>,
    pub(crate) stop: CancellationToken,
    pub(crate) connector: Connector,
    pub(crate) requests: StopRequests,
    /// The minimum number of voters that the cluster must have before a voter may stop. Nonzero if
    /// nodes lose their disk when they stop, and so rejoin as learners.
    pub(crate) voters_least: usize,
    pub(crate) leave_on_stop: LeaveOnStop,
}

/// Counts the pending requests to stop this node, which other voters can query.
#[derive(Debug, Clone, Default)]
pub(crate) struct StopRequests(Arc<AtomicUsize>);

/// A guard that counts as one pending stop request.
struct StopRequest(StopRequests);

impl StopRequests {
    fn begin(&self) -> StopRequest {
        self.0.fetch_add(1, Ordering::Relaxed);
        StopRequest(self.clone())
    }
}

impl Drop for StopRequest {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The result of checking whether the node may stop.
enum QuorumCheck {
    /// The node may stop, and its drain has been announced to the cluster.
    MayStop,
    Wait {
        reasons: Vec<String>,
        /// Whether all other voters are down or stopping too.
        is_last: bool,
    },
}

impl DrainControl {
    /// Waits until the cluster can keep its quorum without this node, then announces the drain and
    /// marks the node as not ready. After each failed check, `waiting` receives the reasons.
    ///
    /// If all voters are down or stopping for `CLUSTER_STOPS_AFTER`, the whole cluster is assumed
    /// to be shutting down, and the wait ends.
    ///
    /// # Cancel safety
    /// Dropping the future leaves the node running normally, unless the drain was being announced
    /// at that moment.
    pub async fn wait_for_quorum(&self, waiting: impl FnMut(&[String])) {
        self.wait(None, waiting).await;
    }

    /// Like [`Self::wait_for_quorum`], for a node that its supervisor is terminating and may not
    /// start again. In a Kubernetes StatefulSet, this can release votes, that is, demote the voters
    /// of removed pods to learners: see [`super::scale_down`].
    pub(crate) async fn wait_before_termination(&self, waiting: impl FnMut(&[String])) {
        self.wait(Some(ScaleDown::begin(self.cluster.clone())), waiting).await;
    }

    /// Demotes the voters of removed pods at shutdown. This is needed if a scale-down terminated
    /// several pods together, instead of letting them stop one at a time.
    pub(crate) async fn release_votes(&self) {
        if self.leave_on_stop != LeaveOnStop::Always {
            ScaleDown::begin(self.cluster.clone()).finish().await;
        }
    }

    async fn wait(&self, mut scale_down: Option<ScaleDown>, mut waiting: impl FnMut(&[String])) {
        let _request = self.requests.begin();
        let mut last_since = None;
        while let QuorumCheck::Wait { reasons, is_last } = self.check(scale_down.as_mut()).await {
            last_since = is_last.then(|| last_since.unwrap_or_else(Instant::now));
            if last_since.is_some_and(|since| since.elapsed() >= CLUSTER_STOPS_AFTER) {
                tracing::info!(
                    "all voters are stopping and none has returned; assuming a full cluster shutdown"
                );
                break;
            }
            waiting(&reasons);
            sleep(QUORUM_CHECK_INTERVAL).await;
        }
        self.progress.send_modify(|progress| progress.draining = true);
    }

    /// Returns whether a stop request is pending or the node is already draining.
    pub fn is_requested(&self) -> bool {
        self.requests.0.load(Ordering::Relaxed) > 0 || self.progress.borrow().draining
    }

    /// Drains and stops the node, like SIGTERM.
    pub fn stop_node(&self) {
        self.stop.cancel();
    }

    /// Drains and stops the node after `pause`, unless it has been stopped by then.
    pub fn stop_node_after(&self, pause: Duration) {
        let stop = self.stop.clone();
        tokio::spawn(async move {
            if tokio::time::timeout(pause, stop.cancelled()).await.is_err() {
                tracing::warn!("no stop signal arrived after `rollcall prestop` completed; shutting down");
                stop.cancel();
            }
        });
    }

    /// Checks the other voters and, if they form a healthy quorum, announces this node's drain.
    async fn check(&self, mut scale_down: Option<&mut ScaleDown>) -> QuorumCheck {
        let status = self.cluster.status();
        if self.progress.borrow().draining {
            return QuorumCheck::MayStop;
        }
        if !status.voters.contains(&status.node) {
            // Announce the drain so that the leader does not promote this learner at the last
            // moment.
            Box::pin(self.cluster.start_draining()).await;
            return QuorumCheck::MayStop;
        }
        let others = status.voters.iter().filter(|id| **id != status.node);
        let others: Vec<_> = others.filter_map(|id| self.cluster.view().node(*id)).collect();
        let incarnations = others.iter().map(|node| (node.id, node.incarnation)).collect();
        let seen =
            join_all(others.iter().map(|node| other_voter(&self.cluster, &self.connector, node))).await;
        let mut voters_least = self.voters_least;
        // With `LeaveOnStop::Always`, nodes leave the cluster when they stop, so no votes need to
        // be released. Just stop waiting for the pods that were removed.
        if let Some(scale_down) = scale_down.take_if(|_| self.leave_on_stop == LeaveOnStop::Always) {
            voters_least -= scale_down.count_removed_pods(voters_least).await;
        }
        let is_one_missing = status.voters.len() < voters_least;
        let mut is_last = all_others_leave(&seen, is_one_missing);
        if !status.has_quorum {
            return QuorumCheck::Wait {
                reasons: vec!["this node has no leader with a quorum".to_owned()],
                is_last,
            };
        }
        let mut reasons = waits_for(status.applied.0, &seen);
        if let Some(scale_down) = scale_down.filter(|scale_down| scale_down.applies()) {
            // Even if all pods are terminating, the cluster may not be shutting down: a rollback
            // can remove some pods and replace the others. So assume a shutdown only if no voter
            // responds, which happens when an uninstall has cut off the network.
            is_last &= seen.iter().all(|other| other.answer.is_none());
            let waiting = others.iter().zip(&seen).filter(|(_, seen)| seen.is_stop_requested());
            let waiting: Vec<_> = waiting.map(|(node, _)| node.id).collect();
            reasons.extend(scale_down.step(&waiting).await);
        }
        if is_one_missing {
            reasons.push(format!("only {} of {} nodes vote", status.voters.len(), voters_least));
        }
        if !reasons.is_empty() {
            return QuorumCheck::Wait { reasons, is_last };
        }
        match Box::pin(self.cluster.start_draining_in_turn(incarnations)).await {
            Ok(()) => QuorumCheck::MayStop,
            Err(reason) => QuorumCheck::Wait { reasons: vec![reason], is_last },
        }
    }
}

async fn other_voter(cluster: &Registry, connector: &Connector, node: &NodeView) -> OtherVoter {
    let answer = if node.up { peers::ask(cluster, connector, node).await } else { None };
    OtherVoter {
        name: node.name.to_string(),
        up: node.up,
        draining: node.draining,
        answer: answer.map(|response| VoterStatus {
            ready: response.ready,
            has_quorum: response.has_quorum,
            applied: response.applied_index,
            stop_requested: response.stop_requested,
        }),
    }
}
