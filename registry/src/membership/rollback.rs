//! Detects a data directory that was rolled back to an older copy, for example from a disk
//! snapshot.
//!
//! Such a node has forgotten votes that it cast and entries that it acknowledged, which breaks
//! Raft's safety guarantees. Before a restarted node participates in Raft, its peers therefore
//! compare its state with the boot counter from its last registration and with the minimum log
//! position recorded by leaders.
//!
//! The check cannot detect:
//!
//! - a leader's own disk that is rolled back within one run of its process while the cluster elects
//!   a new leader;
//! - lost votes from elections that no candidate won;
//! - a rollback to a copy that is at least as recent as the state that the queried voters have
//!   recorded for the node.

use std::fmt;

use crate::model::{
    ids::{BootCounter, LogIndex, StorageId},
    node::LogFloor,
};

/// The state that a restarted node found in its data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskClaim {
    pub storage: StorageId,
    /// The number of starts, this one included.
    pub boot: BootCounter,
    /// The term of the stored vote.
    pub vote_term: u64,
    /// The index of the last log entry.
    pub last_log: LogIndex,
}

/// The minimum state that a peer expects in that directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Expected {
    /// The storage id with which the node was admitted.
    pub storage: StorageId,
    /// The boot counter of the node's last registration, or 0 if it has never registered.
    pub boot: BootCounter,
    /// The log position and term that leaders have relied on.
    pub min_log_position: Option<LogFloor>,
}

/// Evidence that a data directory was rolled back or replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rollback {
    /// The storage id differs.
    OtherStorage,
    /// The cluster has already seen this boot counter or a higher one.
    Boot {
        /// The boot counter known to the cluster.
        seen: BootCounter,
        /// The boot counter in the directory.
        counted: BootCounter,
    },
    /// The log lacks entries that the node acknowledged.
    Log {
        /// The last acknowledged index.
        acknowledged: LogIndex,
        /// The last index in the log.
        last: LogIndex,
    },
    /// The stored vote is older than a term in which the node participated.
    Vote {
        /// The term of the leader that the node followed.
        followed: u64,
        /// The term of the stored vote.
        term: u64,
    },
}

/// Checks a node's data directory against a peer's expectations.
///
/// # Errors
/// Returns the first sign that the directory has lost state.
pub fn check(found: &DiskClaim, expected: &Expected) -> Result<(), Rollback> {
    if found.storage != expected.storage {
        return Err(Rollback::OtherStorage);
    }
    if found.boot <= expected.boot {
        return Err(Rollback::Boot { seen: expected.boot, counted: found.boot });
    }
    let Some(min) = expected.min_log_position else { return Ok(()) };
    if found.last_log < min.index {
        return Err(Rollback::Log { acknowledged: min.index, last: found.last_log });
    }
    if found.vote_term < min.term {
        return Err(Rollback::Vote { followed: min.term, term: found.vote_term });
    }
    Ok(())
}

impl fmt::Display for Rollback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OtherStorage => f.write_str("it is not the directory that the node joined with"),
            Self::Boot { seen, counted } => {
                write!(f, "its boot counter is {counted}, but the cluster has already seen boot {seen}")
            }
            Self::Log { acknowledged, last } => {
                write!(f, "it acknowledged log entry {acknowledged}, but its log ends at {last}")
            }
            Self::Vote { followed, term } => {
                write!(
                    f,
                    "it followed the leader of term {followed}, but its stored vote is from term {term}"
                )
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXPECTED: Expected = Expected {
        storage: StorageId(7),
        boot: BootCounter(3),
        min_log_position: Some(LogFloor { term: 2, index: LogIndex(100) }),
    };
    const SOUND: DiskClaim =
        DiskClaim { storage: StorageId(7), boot: BootCounter(4), vote_term: 2, last_log: LogIndex(100) };

    #[test]
    fn up_to_date_directory_is_accepted() {
        assert_eq!(check(&SOUND, &EXPECTED), Ok(()));
        let ahead = DiskClaim { vote_term: 9, last_log: LogIndex(900), boot: BootCounter(9), ..SOUND };
        assert_eq!(check(&ahead, &EXPECTED), Ok(()));
    }

    #[test]
    fn stale_boot_counter_is_detected_as_rollback() {
        let found = DiskClaim { boot: BootCounter(3), ..SOUND };
        assert_eq!(
            check(&found, &EXPECTED),
            Err(Rollback::Boot { seen: BootCounter(3), counted: BootCounter(3) })
        );
    }

    #[test]
    fn missing_acknowledged_entries_are_detected_as_rollback() {
        let found = DiskClaim { last_log: LogIndex(99), ..SOUND };
        let behind = Rollback::Log { acknowledged: LogIndex(100), last: LogIndex(99) };
        assert_eq!(check(&found, &EXPECTED), Err(behind));
    }

    #[test]
    fn stale_vote_is_detected_as_rollback() {
        let found = DiskClaim { vote_term: 1, ..SOUND };
        assert_eq!(check(&found, &EXPECTED), Err(Rollback::Vote { followed: 2, term: 1 }));
    }

    #[test]
    fn different_storage_id_is_rejected() {
        let found = DiskClaim { storage: StorageId(8), ..SOUND };
        assert_eq!(check(&found, &EXPECTED), Err(Rollback::OtherStorage));
    }
}
