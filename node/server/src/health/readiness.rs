//! Decides whether the node is ready for calls.
//!
//! A background task periodically collects an [`Observation`] and passes it to the pure function
//! [`next_readiness`]. To become ready, a node must have joined its cluster, have a leader and a
//! valid lease, keep up with the log, and have a working disk.
//!
//! Losing the leader is treated specially. If a peer still has one, this node is partitioned and
//! should receive no traffic. If no peer has one, the cluster has lost its quorum. The node then
//! stays ready in a degraded state, because routing calls does not need a quorum.

use std::{fmt, sync::Arc, time::Duration};

use rollcall_registry::{Impairment, Registrar, Registry, view::NodeView};
use rollcall_router::Router;
use rollcall_transport::Connector;
use tokio::{sync::watch, time};
use tokio_util::sync::CancellationToken;

use super::peers;
use crate::{
    limits::{MAX_APPLY_LAG, MAX_WRITE_TIME, READINESS_INTERVAL},
    telemetry::metric_names,
};

/// The node's readiness for calls. Each list holds human-readable reasons.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Readiness {
    NotReady(Vec<String>),
    /// Not ready: the node was ready, but has lost contact with a leader that a peer still has.
    CutOff(Vec<String>),
    Ready,
    /// Ready although no node has a leader. Calls are routed from the local replica, and no other
    /// node would do better.
    Degraded(Vec<String>),
}

impl Readiness {
    /// Returns whether the node should receive calls.
    pub fn is_ready(&self) -> bool {
        match self {
            Self::NotReady(_) | Self::CutOff(_) => false,
            Self::Ready | Self::Degraded(_) => true,
        }
    }

    /// Returns whether a cluster-wide loss of the leader moves this state to `Degraded` rather than
    /// `NotReady`.
    fn may_degrade(&self) -> bool {
        match self {
            Self::NotReady(_) => false,
            Self::CutOff(_) | Self::Ready | Self::Degraded(_) => true,
        }
    }
}

impl fmt::Display for Readiness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ready => f.write_str("ready"),
            Self::Degraded(reasons) => write!(f, "degraded\n{}", reasons.join("\n")),
            Self::NotReady(reasons) | Self::CutOff(reasons) => f.write_str(&reasons.join("\n")),
        }
    }
}

/// The inputs to the readiness decision.
#[derive(Debug, Clone, Default)]
pub struct Observation {
    /// The node has joined its cluster and registered.
    pub joined: bool,
    /// The node is shutting down.
    pub draining: bool,
    /// The leader has recently been in contact with a quorum.
    pub has_quorum: bool,
    /// This node's lease is valid.
    pub lease_held: bool,
    /// The number of log entries that are stored but not yet applied.
    pub apply_lag: u64,
    /// How long the current log write has been in progress.
    pub writing_for: Duration,
    /// Another voter has a slow disk too, so a stalled write is no reason to prefer other nodes.
    pub is_another_disk_slow: bool,
    /// The fault for which the node gives up its lease, if any.
    pub impairment: Option<Impairment>,
    /// A peer has a leader, or has accepted one of this node's devices. Only queried when this node
    /// has no leader.
    pub peer_has_leader: bool,
    /// Why the feature level stays too low for this node to serve, if it does.
    pub level_obstacle: Option<String>,
}

/// Computes the next readiness state. The conditions for becoming ready are stricter than those for
/// staying ready.
///
/// A ready node that loses its leader stays ready unless a peer still has one. Otherwise, losing
/// the quorum would take every node out of service, and stop calls that need no quorum. The first
/// node to detect the loss is not ready until its peers have detected it too.
pub fn next_readiness(before: &Readiness, seen: &Observation) -> Readiness {
    let mut reasons = Vec::new();
    let mut add = |holds: bool, reason: String| {
        if holds {
            reasons.push(reason);
        }
    };
    add(seen.draining, "draining".into());
    add(!seen.joined && seen.level_obstacle.is_none(), "not yet a member of its cluster".into());
    add(seen.joined && !seen.has_quorum, "no leader with a quorum".into());
    add(seen.joined && !seen.lease_held, "the node has no valid lease".into());
    add(seen.apply_lag > MAX_APPLY_LAG, format!("{} log entries are not applied yet", seen.apply_lag));
    let stuck = seen.writing_for > MAX_WRITE_TIME && !seen.is_another_disk_slow;
    add(stuck, format!("a disk write has been stalled for {} s", seen.writing_for.as_secs()));
    reasons.extend(seen.level_obstacle.clone());
    reasons.extend(seen.impairment.map(|impairment| impairment.to_string()));
    if reasons.is_empty() {
        return Readiness::Ready;
    }
    let leaderless = seen.joined && !seen.draining && !seen.has_quorum && seen.apply_lag <= MAX_APPLY_LAG;
    match (before.may_degrade() && leaderless, seen.peer_has_leader || seen.impairment.is_some()) {
        (true, false) => Readiness::Degraded(reasons),
        (true, true) => Readiness::CutOff(reasons),
        (false, _) => Readiness::NotReady(reasons),
    }
}

/// The lifecycle milestones that affect readiness.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    pub(crate) joined: bool,
    pub(crate) draining: bool,
}

/// Updates `readiness` every [`READINESS_INTERVAL`] and whenever `progress` changes, until `stop`
/// is cancelled.
pub(crate) async fn update_periodically(
    cluster: Registry,
    router: Router<Registry>,
    connector: Connector,
    mut progress: watch::Receiver<Progress>,
    readiness: watch::Sender<Readiness>,
    stop: CancellationToken,
) {
    let mut ticks = time::interval(READINESS_INTERVAL);
    ticks.set_missed_tick_behavior(time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            changed = progress.changed() => if changed.is_err() { return },
            () = stop.cancelled() => return,
        }
        let now = *progress.borrow_and_update();
        let may_degrade = readiness.borrow().may_degrade();
        let mut seen = observe(&cluster, &connector, now, may_degrade).await;
        seen.peer_has_leader |= router.is_evacuating();
        let next_state = next_readiness(&readiness.borrow(), &seen);
        update_metrics(&next_state);
        readiness.send_if_modified(|current| {
            let changed = *current != next_state;
            if changed && current.is_ready() != next_state.is_ready() {
                tracing::info!(ready = next_state.is_ready(), state = %next_state, "readiness changed");
            }
            *current = next_state;
            changed
        });
    }
}

async fn observe(
    cluster: &Registry,
    connector: &Connector,
    progress: Progress,
    may_degrade: bool,
) -> Observation {
    let status = cluster.status();
    let alone = progress.joined && !progress.draining && may_degrade && !status.has_quorum;
    Observation {
        joined: progress.joined,
        draining: progress.draining,
        has_quorum: status.has_quorum,
        lease_held: status.lease_held,
        apply_lag: status.last_log.0.saturating_sub(status.applied.0),
        writing_for: status.writing_for,
        is_another_disk_slow: status.is_another_disk_slow,
        impairment: status.impairment,
        peer_has_leader: alone && a_peer_has_leader(cluster, connector).await,
        level_obstacle: cluster.level_obstacle(),
    }
}

/// Queries all other nodes concurrently, and returns true as soon as one reports a leader.
async fn a_peer_has_leader(cluster: &Registry, connector: &Connector) -> bool {
    use futures::{StreamExt, stream::FuturesUnordered};
    let this = cluster.node();
    let others = cluster.view().nodes().into_iter().filter(|node| node.id != this);
    let mut answers: FuturesUnordered<_> = others.map(|node| has_leader(cluster, connector, node)).collect();
    while let Some(has_leader) = answers.next().await {
        if has_leader {
            return true;
        }
    }
    false
}

async fn has_leader(cluster: &Registry, connector: &Connector, node: Arc<NodeView>) -> bool {
    peers::ask(cluster, connector, &node).await.is_some_and(|answer| answer.has_quorum)
}

fn update_metrics(readiness: &Readiness) {
    let flag = |on: bool| f64::from(u8::from(on));
    metrics::gauge!(metric_names::READY).set(flag(readiness.is_ready()));
    metrics::gauge!(metric_names::DEGRADED).set(flag(matches!(readiness, Readiness::Degraded(_))));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn healthy() -> Observation {
        Observation { joined: true, has_quorum: true, lease_held: true, ..Observation::default() }
    }

    fn not_ready() -> Readiness {
        Readiness::NotReady(vec!["starting".into()])
    }

    #[test]
    fn node_becomes_ready_with_leader_and_lease() {
        assert_eq!(next_readiness(&not_ready(), &healthy()), Readiness::Ready);
        for lacking in [
            Observation { joined: false, ..healthy() },
            Observation { has_quorum: false, ..healthy() },
            Observation { lease_held: false, ..healthy() },
            Observation { draining: true, ..healthy() },
            Observation { apply_lag: MAX_APPLY_LAG + 1, ..healthy() },
            Observation { writing_for: MAX_WRITE_TIME * 2, ..healthy() },
        ] {
            assert!(!next_readiness(&not_ready(), &lacking).is_ready(), "{lacking:?}");
        }
    }

    #[test]
    fn cluster_wide_quorum_loss_degrades_ready_node() {
        let alone = Observation { has_quorum: false, lease_held: false, ..healthy() };
        let next_state = next_readiness(&Readiness::Ready, &alone);
        assert_eq!(next_state.to_string(), "degraded\nno leader with a quorum\nthe node has no valid lease");
        assert!(next_readiness(&next_state, &alone).is_ready(), "degraded node should stay ready");
        assert_eq!(next_readiness(&next_state, &healthy()), Readiness::Ready);
    }

    #[test]
    fn node_partitioned_from_live_leader_is_not_ready() {
        let cut_off = Observation { has_quorum: false, peer_has_leader: true, ..healthy() };
        assert_eq!(next_readiness(&Readiness::Ready, &cut_off).to_string(), "no leader with a quorum");
        let lapsed = Observation { lease_held: false, ..healthy() };
        assert!(!next_readiness(&Readiness::Ready, &lapsed).is_ready());
    }

    #[test]
    fn follower_with_stalled_disk_is_not_ready() {
        let slow = Observation { writing_for: MAX_WRITE_TIME, ..healthy() };
        assert_eq!(next_readiness(&Readiness::Ready, &slow), Readiness::Ready);
        let stuck = Observation { writing_for: Duration::from_secs(7), ..healthy() };
        let next_state = next_readiness(&Readiness::Ready, &stuck);
        assert_eq!(next_state, Readiness::NotReady(vec!["a disk write has been stalled for 7 s".into()]));
    }

    #[test]
    fn node_stays_ready_while_all_disks_are_slow() {
        let slow = Observation { writing_for: MAX_WRITE_TIME * 2, is_another_disk_slow: true, ..healthy() };
        assert_eq!(next_readiness(&Readiness::Ready, &slow), Readiness::Ready);
    }

    #[test]
    fn impaired_node_is_never_ready() {
        let impaired = Observation { impairment: Some(Impairment::DataLost), ..healthy() };
        assert!(!next_readiness(&Readiness::Ready, &impaired).is_ready());
        assert!(
            !next_readiness(&Readiness::Ready, &Observation { has_quorum: false, ..impaired }).is_ready()
        );
    }

    #[test]
    fn node_is_ready_again_once_all_peers_lose_quorum() {
        let first = Observation { has_quorum: false, peer_has_leader: true, ..healthy() };
        let cut_off = next_readiness(&Readiness::Ready, &first);
        assert!(!cut_off.is_ready());
        let all = Observation { peer_has_leader: false, lease_held: false, ..first };
        assert!(next_readiness(&cut_off, &all).is_ready());
        assert!(
            !next_readiness(&not_ready(), &all).is_ready(),
            "node that starts without a quorum should not be ready"
        );
    }

    #[test]
    fn draining_node_is_never_ready() {
        let draining = Observation { draining: true, has_quorum: false, ..healthy() };
        assert_eq!(
            next_readiness(&Readiness::Ready, &draining).to_string(),
            "draining\nno leader with a quorum"
        );
    }
}
