//! Link status, as reported by the cluster API.

use std::time::Duration;

/// The status of the links to one peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LinkView {
    /// Whether at least one link accepts calls.
    pub up: bool,
    /// The lowest of the links' latest heartbeat round-trip times.
    pub round_trip: Option<Duration>,
    /// Number of long-running group calls for which the peer reported the picked device, since the
    /// links were created.
    pub picked: u64,
}
