//! Router configuration.

use std::{sync::Arc, time::Duration};

use rollcall_transport::{ConnectRate, Connector, MemoryBudget};

use crate::{limits, model::device_event::EventSink};

/// Settings for a [`crate::Router`].
#[derive(Debug, Clone)]
pub struct RouterConfig {
    /// This node's name, as reported to devices and in replies.
    pub node_name: String,
    /// Interval between pings to a device, unless its transport sets a different one. A connection
    /// that is silent for two intervals is dropped.
    pub heartbeat_interval: Duration,
    /// The longest heartbeat interval that a device may request.
    pub max_heartbeat: Duration,
    /// How long to wait for any data from a device after sending it a call. After this time, the
    /// device is considered silent and receives no calls until it responds. If `None`, only
    /// heartbeats detect an unresponsive device.
    pub silent_after: Option<Duration>,
    /// The node's budget for all memory that it holds for clients.
    pub memory: MemoryBudget,
    /// The part of `memory` that large replies may use from their first chunk until they have reached their
    /// origin, in bytes.
    pub reply_memory_bytes: usize,
    /// How long a session can be resumed after its connection is lost, and how long its calls wait
    /// for the device. The window is extended for connections with a longer heartbeat interval. See
    /// [`RouterConfig::min_resume_window`].
    pub resume_window: Duration,
    /// Maximum payload size of a call or reply, in bytes.
    pub max_payload_bytes: usize,
    /// Maximum number of calls queued for a device that is at capacity.
    pub device_queue: usize,
    /// Maximum number of calls in flight that entered the cluster through this node.
    pub calls_in_flight: usize,
    /// The rate of attach requests that every node accepts, and thus the rate at which devices are
    /// moved. Devices above this rate are refused with a retry delay.
    pub connects_per_second: u32,
    /// Raises this node's limit on attach requests while it has spare CPU time.
    pub connect_rate: Option<ConnectRate>,
    /// Maximum number of devices multiplexed over one connection.
    pub devices_per_connection: u32,
    /// Number of links to open to each peer.
    pub links_per_peer: usize,
    /// Which calls the node serves after losing its lease.
    pub isolation: Isolation,
    /// Opens connections to peers.
    pub connector: Connector,
    /// Destination for device events. If `None`, devices are informed that their events are not
    /// accepted.
    pub events: Option<Arc<dyn EventSink>>,
}

/// Which calls a node serves after losing contact with its cluster.
///
/// Without a lease, the node cannot rule out that its devices have moved to other nodes. It refuses
/// new devices in every mode.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Isolation {
    /// Serve no calls.
    Fence,
    /// Serve calls that originate on this node, for devices that were active within
    /// [`RouterConfig::max_active_silence`].
    #[default]
    ServeLocal,
    /// Also serve forwarded calls. The device is then responsible for refusing calls to a session
    /// that it has left.
    ServeAll,
}

impl Default for RouterConfig {
    fn default() -> Self {
        Self {
            node_name: String::new(),
            heartbeat_interval: limits::HEARTBEAT_INTERVAL,
            max_heartbeat: limits::MAX_HEARTBEAT,
            silent_after: Some(limits::SILENT_AFTER),
            memory: MemoryBudget::default(),
            reply_memory_bytes: limits::REPLY_MEMORY_BYTES,
            resume_window: Self::default_resume_window(limits::HEARTBEAT_INTERVAL),
            max_payload_bytes: limits::PAYLOAD_BYTES,
            device_queue: limits::DEVICE_QUEUE,
            calls_in_flight: limits::CALLS_IN_FLIGHT,
            connects_per_second: limits::CONNECTS_PER_SECOND,
            connect_rate: None,
            devices_per_connection: limits::SLOTS_PER_CONNECTION,
            links_per_peer: limits::LINKS_PER_PEER,
            isolation: Isolation::default(),
            connector: Connector::default(),
            events: None,
        }
    }
}

impl RouterConfig {
    /// Returns the longest silence after which a device still counts as recently active: one
    /// heartbeat interval, plus half an interval for network delay.
    pub fn max_active_silence(&self) -> Duration {
        self.heartbeat_interval * 3 / 2
    }

    /// Returns the shortest useful resume window. A device may need two heartbeat intervals to
    /// detect the connection loss, followed by its initial backoff and the time to reconnect.
    pub fn min_resume_window(heartbeat_interval: Duration) -> Duration {
        heartbeat_interval * 2 + limits::RECONNECT_JITTER + limits::RECONNECT_TIMEOUT
    }

    /// Returns the resume window for a connection with the given heartbeat interval, allowing for
    /// the two intervals that its device may need to detect a connection loss.
    pub fn resume_window_at(&self, heartbeat_interval: Duration) -> Duration {
        self.resume_window + heartbeat_interval.saturating_sub(self.heartbeat_interval) * 2
    }

    /// Returns the default resume window for `heartbeat_interval`.
    pub fn default_resume_window(heartbeat_interval: Duration) -> Duration {
        limits::RESUME_WINDOW.max(Self::min_resume_window(heartbeat_interval))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resume_window_meets_minimum_for_any_heartbeat_interval() {
        let config = RouterConfig::default();
        for seconds in [1, 5, 20, 60] {
            let heartbeat = Duration::from_secs(seconds);
            assert!(config.resume_window_at(heartbeat) >= RouterConfig::min_resume_window(heartbeat));
        }
        assert_eq!(config.resume_window_at(config.heartbeat_interval), config.resume_window);
    }
}
