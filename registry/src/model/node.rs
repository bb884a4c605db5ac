//! Node attributes stored in the registry.

use super::ids::LogIndex;

/// A node's advertised addresses. Each is a `host:port` that is resolved on every connection
/// attempt.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Addresses {
    /// For other nodes.
    pub peer: String,
    /// For callers.
    pub api: String,
    /// For devices. If empty, devices use their configured addresses.
    pub device: String,
    /// For health checks and metrics.
    pub http: String,
}

/// The minimum Raft state that a node's disk must contain, because a leader has relied on it. A
/// disk with a lower term or a shorter log has been rolled back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogFloor {
    /// The minimum term of the node's vote.
    pub term: u64,
    /// The minimum last log index. This entry is committed, so it is never truncated.
    pub index: LogIndex,
}

/// How a learner may become a voter.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Promotion {
    /// The leader promotes the node when the cluster is short of voters.
    #[default]
    Automatic,
    /// An operator demoted the node, and only an operator can promote it again.
    Manual,
}
