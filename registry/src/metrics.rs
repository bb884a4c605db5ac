//! The metrics of Raft, its storage and leases.

use metrics::gauge;
use rollcall_transport::{declare_metrics, metric_catalog::Metric};

declare_metrics! {
    /// Duration of fdatasync calls on the Raft log
    Histogram STORAGE_FSYNC_SECONDS = "rollcall_storage_fsync_seconds";
    /// Time from proposing a Raft entry on this node until the leader has applied it
    Histogram RAFT_PROPOSAL_SECONDS = "rollcall_raft_proposal_seconds";
    /// Raft entries proposed by this node that the state machine refused, or that were not
    /// committed in time
    Counter RAFT_PROPOSALS_FAILED = "rollcall_raft_proposals_failed_total",
        reason in [REFUSED, NOT_COMMITTED];
    /// Raft entries proposed by this node whose result is not yet known
    Gauge RAFT_PROPOSALS_PENDING = "rollcall_raft_proposals_pending";
    /// Time to apply a Raft entry on this node, including its observers
    Histogram RAFT_APPLY_SECONDS = "rollcall_raft_apply_seconds";
    /// Time until a quorum confirmed the index of a linearizable read
    Histogram RAFT_READ_INDEX_SECONDS = "rollcall_raft_read_index_seconds";
    /// Linearizable reads whose index no quorum confirmed in time
    Counter RAFT_READ_INDEXES_FAILED = "rollcall_raft_read_indexes_failed_total";
    /// Heartbeats sent by this node as the leader that a follower did not acknowledge in time
    Counter RAFT_HEARTBEATS_FAILED = "rollcall_raft_heartbeats_failed_total";
    /// Session changes per batch proposed by this node
    Histogram BATCH_CHANGES = "rollcall_registry_batch_changes";
    /// Time to write a snapshot
    Histogram SNAPSHOT_WRITE_SECONDS = "rollcall_snapshot_write_seconds";
    /// Snapshots received from a leader and installed
    Counter SNAPSHOTS_INSTALLED = "rollcall_snapshots_installed_total";
    /// Leases of other nodes that expired while this node was the leader
    Counter LEASES_LAPSED = "rollcall_leases_lapsed_total";
    /// Times that this node gave up leadership because its storage had failed or other voters could
    /// not reach it
    Counter LEADER_STEP_DOWNS = "rollcall_raft_step_downs_total";
    /// How far this node's wall clock is ahead of the median of the voters' clocks; negative if it
    /// is behind
    Gauge CLOCK_OFFSET = "rollcall_clock_offset_seconds";
}

/// The entry was committed, but the state machine refused it.
pub(crate) const REFUSED: &str = "refused";
/// No leader accepted the entry in time, or its response was lost. It may be proposed again.
pub(crate) const NOT_COMMITTED: &str = "not_committed";

/// Registers the metrics with the installed recorder. Call this once, before the registry starts.
pub fn describe() {
    CATALOG.iter().for_each(Metric::register);
    gauge!(RAFT_PROPOSALS_PENDING).set(0.0);
}
