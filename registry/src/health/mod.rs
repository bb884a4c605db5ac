//! Detects partial failures, in which a node keeps running but is of no use to its cluster.
//!
//! Raft only needs the leader's outbound connections, and judges a follower only by its log. Every
//! node therefore also *probes* every other member, which responds from memory with a report on its
//! disk, its lease and its connections. A node compares itself with those reports:
//!
//! - It is *impaired* if it has a fault that a majority does not share. It then stops renewing its
//!   lease, so the cluster treats it like a node that is down. With a faulty network, it also starts
//!   no election.
//! - As the leader, it transfers leadership to a voter that would serve the cluster better.
//! - Without a lease, its [`Standing`] tells the router whether devices would be better off on
//!   another node.
//!
//! These decisions only affect availability. Safety rests on Raft and the leases alone.
//!
//! `writes`, `path`, `peers`, `quiet`, `stall` and `transfers` hold the decision logic, and `raft::monitor`
//! drives it.

pub(crate) mod path;
pub(crate) mod peers;
mod quiet;
mod stall;
mod transfers;
pub(crate) mod writes;

use std::{fmt, sync::Arc, time::Duration};

use parking_lot::{Mutex, MutexGuard};

use self::{
    peers::{Peers, Report},
    quiet::QuietPeriods,
    stall::Stall,
    writes::Writes,
};
use crate::{
    clock::{BootInstant, machine_now},
    leases::node_lease::NodeLease,
    limits::{
        APPEND_PROGRESS, APPENDS_STALLED, COMMITS_STALLED, DISK_HEALTHY, DISK_STALLED, LEADER_SILENT,
        LEASE_FRESH,
    },
    model::ids::{NodeId, UnixMillis},
};

/// A fault of this node that makes it give up its lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Impairment {
    /// The identity file or the log was deleted, so no write is durable.
    DataLost,
    /// A write has been waiting for the disk, while a majority of the voters has healthy disks.
    DiskStalled,
    /// The cluster has a leader, but its messages do not arrive.
    Unreachable,
    /// The leader's heartbeats arrive, but its log entries do not.
    AppendsLost,
    /// The connections to a majority lose packets or are interrupted repeatedly, while that majority is
    /// steady.
    Flapping,
    /// Small packets reach a majority, but large ones do not.
    LargePacketsLost,
}

impl fmt::Display for Impairment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::DataLost => "the data directory was deleted or replaced while the node was running",
            Self::DiskStalled => "the disk is stalled, while the disks of the other voters are healthy",
            Self::Flapping => {
                "the connections to the other voters keep failing: check for packet loss and pauses"
            }
            Self::LargePacketsLost => {
                "large packets between this node and the other voters are lost: check the network's MTU"
            }
            Self::Unreachable => "the leader cannot reach this node's peer port",
            Self::AppendsLost => {
                "the leader's heartbeats arrive, but its log entries do not: check the network's MTU"
            }
        })
    }
}

/// Whether this node can serve its devices, compared with the other nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Standing {
    /// The node holds its lease and is not impaired.
    Serving,
    /// The node cannot serve, but these members can.
    LeftBehind(Vec<NodeId>),
    /// The node has no report from a majority of the voters. They may be down, or working without
    /// this node.
    Isolated,
    /// The node cannot serve, and neither can the others.
    NoQuorum,
}

#[derive(Debug)]
struct State {
    peers: Peers,
    /// When a leader's message last arrived, or this node last led a quorum.
    leader_contact: BootInstant,
    is_data_lost: bool,
    quiet: QuietPeriods,
    /// The commit index, while this node leads.
    commits: Stall,
    /// The commit index, while this node follows.
    appends: Stall,
    /// Has one more reference for each snapshot that is being received.
    snapshots: Arc<()>,
    /// When a part of a slow append last arrived.
    append_progress: Option<BootInstant>,
}

impl State {
    fn is_receiving(&self, now: BootInstant) -> bool {
        Arc::strong_count(&self.snapshots) > 1 || path::is_within(self.append_progress, APPEND_PROGRESS, now)
    }

    fn impairment(&self, write_pending: Duration, now: BootInstant) -> Option<Impairment> {
        if self.is_data_lost {
            Some(Impairment::DataLost)
        } else if write_pending > DISK_STALLED && self.peers.has_healthy_majority(now) {
            Some(Impairment::DiskStalled)
        } else if let Some(fault) = self.peers.network_fault(now) {
            Some(fault)
        } else if now.since(self.leader_contact) > LEADER_SILENT && !self.peers.serving(now).is_empty() {
            Some(Impairment::Unreachable)
        } else if self.appends.lasted() > APPENDS_STALLED && !self.peers.serving(now).is_empty() {
            Some(Impairment::AppendsLost)
        } else {
            None
        }
    }
}

/// This node's observations of itself and its peers. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Health {
    state: Arc<Mutex<State>>,
    writes: Arc<Mutex<Writes>>,
    lease: Arc<NodeLease>,
    started: UnixMillis,
}

impl Health {
    pub(crate) fn new(writes: Arc<Mutex<Writes>>, lease: Arc<NodeLease>) -> Self {
        let state = State {
            peers: Peers::default(),
            leader_contact: BootInstant::now(),
            is_data_lost: false,
            quiet: QuietPeriods::default(),
            commits: Stall::default(),
            appends: Stall::default(),
            snapshots: Arc::default(),
            append_progress: None,
        };
        Self { state: Arc::new(Mutex::new(state)), writes, lease, started: machine_now() }
    }

    pub(crate) fn writes(&self) -> MutexGuard<'_, Writes> {
        self.writes.lock()
    }

    /// Calls `use_peers` with the peer table and the current time.
    pub(crate) fn with_peers<T>(&self, use_peers: impl FnOnce(&mut Peers, BootInstant) -> T) -> T {
        use_peers(&mut self.state.lock().peers, BootInstant::now())
    }

    pub(crate) fn record_leader_contact(&self) {
        self.state.lock().leader_contact = BootInstant::now();
    }

    /// Records this node's commit index if the leader has committed more, and otherwise `None`.
    pub(crate) fn record_lag(&self, behind_at: Option<u64>) {
        let now = BootInstant::now();
        let is_busy = self.writes().latency(now) >= DISK_HEALTHY;
        let mut state = self.state.lock();
        // A transfer can take long, so it does not extend a stall.
        if behind_at.is_none() || !state.is_receiving(now) {
            state.appends.observe(behind_at.filter(|_| !is_busy), now);
        }
    }

    /// Ends a stall of appends if the commit index has advanced. [`Self::record_lag`] is not called while
    /// this node leads.
    pub(crate) fn record_committed(&self, committed: u64) {
        self.state.lock().appends.end_unless_at(committed);
    }

    /// Records that a part of a slow append has arrived, which ends a stall of appends.
    pub(crate) fn record_append_progress(&self) {
        let mut state = self.state.lock();
        state.append_progress = Some(BootInstant::now());
        state.appends = Stall::default();
    }

    /// Returns a guard to hold while this node receives and installs a snapshot.
    pub(crate) fn receiving_snapshot(&self) -> Arc<()> {
        Arc::clone(&self.state.lock().snapshots)
    }

    /// Records this leader's commit index if it has uncommitted entries, and otherwise `None`. Returns
    /// whether commits have stalled for a reason other than disks or bandwidth.
    pub(crate) fn has_commit_stalled(&self, waiting_at: Option<u64>) -> bool {
        let now = BootInstant::now();
        let mut state = self.state.lock();
        let waiting_at = waiting_at
            .filter(|_| state.peers.has_healthy_majority(now) && !state.peers.commits_await_transfer(now));
        state.commits.observe(waiting_at, now);
        state.commits.lasted() > COMMITS_STALLED
    }

    /// See [`QuietPeriods::checked`].
    pub(crate) fn record_quorum_check(&self, lacks_quorum: bool) {
        self.state.lock().quiet.checked(lacks_quorum);
    }

    /// Returns whether this node, as a leader without a quorum, must send no heartbeats.
    pub(crate) fn is_quiet(&self) -> bool {
        self.state.lock().quiet.is_quiet()
    }

    /// Returns whether this node neither requests nor grants pre-votes, because its disk is slow.
    pub(crate) fn delays_elections(&self) -> bool {
        let now = BootInstant::now();
        let leader_silence = now.since(self.state.lock().leader_contact);
        let writes = self.writes();
        writes.is_election_in_progress(now) || leader_silence < writes.silent_leader_timeout(now)
    }

    pub(crate) fn set_data_lost(&self, is_data_lost: bool) {
        self.state.lock().is_data_lost = is_data_lost;
    }

    pub(crate) fn is_data_lost(&self) -> bool {
        self.state.lock().is_data_lost
    }

    pub(crate) fn impairment(&self) -> Option<Impairment> {
        let now = BootInstant::now();
        let write_pending = self.writes().pending_for(now);
        self.state.lock().impairment(write_pending, now)
    }

    /// Returns whether this node has a fault that it would still have as the leader.
    pub(crate) fn is_unfit_to_lead(&self) -> bool {
        !matches!(self.impairment(), None | Some(Impairment::Unreachable | Impairment::AppendsLost))
    }

    pub(crate) fn standing(&self) -> Standing {
        if self.lease.held(BootInstant::now()) && self.impairment().is_none() {
            return Standing::Serving;
        }
        self.with_peers(|peers, now| peers.standing_without_lease(now))
    }

    /// Returns the response to a probe.
    pub(crate) fn report(&self) -> Report {
        let now = BootInstant::now();
        let disk_latency = self.writes().latency(now);
        let write_pending = self.writes().pending_for(now);
        let is_receiving = self.state.lock().is_receiving(now);
        Report {
            clock: machine_now(),
            started: self.started,
            disk_latency,
            write_pending,
            is_serving: self.lease.remaining(now) > LEASE_FRESH && self.impairment().is_none(),
            in_contact: self.with_peers(|peers, now| peers.in_contact(now)),
            connected: self.with_peers(|peers, now| peers.connected(now)),
            clear: self.with_peers(|peers, now| peers.clear(now)),
            is_data_lost: self.is_data_lost(),
            is_receiving,
        }
    }
}
