//! Connection statistics.

use std::time::Duration;

/// A device's connection statistics since the agent started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConnectionStats {
    /// The number of successful attaches.
    pub attached: u64,
    /// The number of attaches that resumed the previous session and its in-flight calls.
    pub resumed: u64,
    /// The number of times that the connection was lost.
    pub lost: u64,
    /// The number of results resent after a reconnect.
    pub replayed_results: u64,
    /// The number of unsent results dropped because the replay buffer was full, over all devices on
    /// the connection.
    pub results_given_up: u64,
    /// The duration of the most recent disconnect.
    pub last_away: Option<Duration>,
}
