//! Raft consensus, built on openraft, and the gRPC services that carry it. No other module depends
//! on openraft.
//!
//! openraft implements elections and replication. This module supplies its environment:
//!
//! - `log` adapts the log storage, and decides when to snapshot and purge.
//! - `state_machine` applies entries to the model, and `snapshot` defines the snapshot contents.
//! - `network` sends and serves the Raft RPCs, on connections that carry no calls.
//! - `leader` forwards proposals, heartbeats and reads to the leader, and runs its periodic tasks.
//! - `membership` founds and joins clusters, registers the node, and changes the voters.
//! - `monitor` probes the other members, and makes a leader step down for a better one.
//!
//! `consensus` wraps the openraft handle, and `node` starts Raft and its background tasks once the
//! node belongs to a cluster. A restarted node does not participate in Raft until its peers have
//! confirmed that its disk was not rolled back.

pub(crate) mod consensus;
mod leader;
pub mod log;
mod membership;
mod monitor;
mod network;
mod node;
#[cfg(feature = "simulation")]
pub mod seeded_runtime;
pub mod snapshot;
pub mod state_machine;
pub mod type_config;

pub(crate) use consensus::LeaderError;
pub(crate) use leader::client::ProposalResult;
pub use log::compaction::LogBounds;
pub(crate) use log::entry_size::check_change_size;
pub(crate) use membership::bootstrap::join;
pub use membership::member_id::MemberId;
pub(crate) use membership::peer_check::ReportedMembers;
pub(crate) use membership::removal::RemovalHandler;
pub(crate) use network::peer_context::peer_routes;
pub(crate) use node::{RaftNode, status};

/// The durable log, adapted for openraft.
pub(crate) type Log = log::storage::RaftLog<crate::storage::NodeLog>;
/// The state machine, adapted for openraft.
pub(crate) type Machine = state_machine::StateMachine;
/// The on-disk snapshot store.
pub(crate) type Snapshots = crate::storage::SnapshotStore;
