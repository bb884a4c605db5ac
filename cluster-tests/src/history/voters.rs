//! Voter sets read from a node's Raft log.

use std::collections::BTreeSet;

/// A membership entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VotersRecord {
    /// The entry's log index.
    pub index: u64,
    /// The voter ids: one set, or the old and new sets during joint consensus.
    pub sets: Vec<BTreeSet<u64>>,
}
