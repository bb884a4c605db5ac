//! The type parameters for openraft.

use std::fmt;

use super::log::logged_command::LoggedCommand;
use crate::model::response::Response;

/// A node's entry in the Raft membership.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Member {
    pub name: String,
    /// The peer address that the node joined with. Its current address is in the registry.
    pub peer_addr: String,
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", self.name, self.peer_addr)
    }
}

/// The async runtime for openraft's tasks.
#[cfg(not(feature = "simulation"))]
#[allow(deprecated, reason = "the replacement for this re-export would add a dependency")]
type Runtime = openraft::impls::TokioRuntime;
#[cfg(feature = "simulation")]
use super::seeded_runtime::SeededRuntime as Runtime;

openraft::declare_raft_types!(
    /// Rollcall's openraft type configuration.
    pub TypeConfig:
        D = LoggedCommand,
        R = Response,
        NodeId = u64,
        Node = Member,
        AsyncRuntime = Runtime,
);

pub type Entry = openraft::alias::EntryOf<TypeConfig>;
pub type LogId = openraft::alias::LogIdOf<TypeConfig>;
pub type Vote = openraft::alias::VoteOf<TypeConfig>;
/// The payload of a membership entry.
pub type Membership = openraft::Membership<u64, Member>;
/// A membership and the id of the entry that introduced it.
pub type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;
pub type Snapshot = openraft::alias::SnapshotOf<TypeConfig, super::snapshot::SnapshotData>;
