//! Per-connection state: the lifecycle phase, the node's settings and the state of each slot.

use std::time::Duration;

use rollcall_proto::device as wire;

use super::calls::duration;
use crate::limits;

/// The lifecycle phase of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Connecting. `until` is a shortened deadline, set if the server recently missed its
    /// heartbeats.
    Dialling { until: Option<Duration> },
    /// `Hello` was sent; waiting for `Welcome`.
    Greeting { until: Duration },
    /// `Welcome` was received; devices can attach.
    Open,
    /// About to be replaced. Calls continue, but no more devices attach.
    Leaving,
    /// The devices have moved to another connection. This one delivers remaining results and
    /// refuses new calls.
    Retiring { until: Duration },
    /// Flushing its last frames before closing.
    Ending { until: Duration },
}

/// Whether the node accepts results of calls that arrived on earlier connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Replays {
    /// The node forwards them to their callers.
    Wanted,
    /// The node would discard them, because no caller is waiting.
    Unwanted,
}

/// The state of a connection's exchange of `AckRequest` and `Ack`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Acks {
    Idle,
    Requested,
    /// The pending request follows everything that the connection has to deliver.
    RequestedLast,
    /// The node has received everything, so the connection can be closed.
    Complete,
}

/// The state of a device's slot on a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Slot {
    Free,
    /// `Attach` was sent; waiting for the response.
    Attaching {
        until: Duration,
    },
    Attached {
        since: Duration,
        replays: Replays,
    },
    /// A newer session of the same device has taken over.
    Superseded,
}

/// The reason reported when a connection is dropped after a heartbeat timeout.
pub(super) const SILENT: &str = "heartbeat timeout: no frame received for two heartbeat intervals";

/// The state of one connection to a node.
#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) server: String,
    pub(crate) phase: Phase,
    pub(crate) node: String,
    pub(crate) cluster_id: String,
    pub(crate) heartbeat: Duration,
    pub(crate) last_received: Duration,
    pub(crate) max_payload: u64,
    pub(crate) acks: Acks,
    /// Indexed by device.
    pub(crate) slots: Vec<Slot>,
    /// Indexed by device.
    pub(super) profiles: Vec<super::updates::SentProfile>,
    /// The maximum number of devices that the node accepts on this connection.
    pub(crate) max_slots: usize,
}

impl Connection {
    /// Creates a connection in the `Dialling` phase, with default settings.
    pub(crate) fn new(server: String, devices: usize, now: Duration) -> Self {
        Self {
            server,
            phase: Phase::Dialling { until: None },
            node: String::new(),
            cluster_id: String::new(),
            heartbeat: limits::HEARTBEAT_INTERVAL,
            last_received: now,
            max_payload: limits::PAYLOAD_BYTES,
            acks: Acks::Idle,
            slots: vec![Slot::Free; devices],
            profiles: vec![Default::default(); devices],
            max_slots: devices,
        }
    }

    /// Applies the node's name and settings from `welcome`.
    pub(crate) fn welcome(&mut self, welcome: &wire::Welcome) {
        self.phase = Phase::Open;
        self.node.clone_from(&welcome.node);
        self.cluster_id.clone_from(&welcome.cluster_id);
        if let Some(interval) =
            welcome.heartbeat_interval.map(duration).filter(|interval| !interval.is_zero())
        {
            self.heartbeat = interval;
        }
        if welcome.max_payload_bytes > 0 {
            self.max_payload = welcome.max_payload_bytes;
        }
        if welcome.max_slots > 0 {
            self.max_slots = welcome.max_slots as usize;
        }
    }

    /// Returns whether `device` is attached.
    pub(crate) fn holds(&self, device: usize) -> bool {
        matches!(self.slots.get(device), Some(Slot::Attached { .. }))
    }

    /// Returns whether `device` is attached or attaching.
    pub(crate) fn engages(&self, device: usize) -> bool {
        matches!(self.slots.get(device), Some(Slot::Attached { .. } | Slot::Attaching { .. }))
    }

    /// Returns whether results of the device's earlier calls can be replayed on this connection.
    pub(crate) fn takes_replays(&self, device: usize) -> bool {
        matches!(self.slots.get(device), Some(Slot::Attached { replays: Replays::Wanted, .. }))
    }

    /// Returns whether any device is attached or attaching.
    pub(crate) fn in_use(&self) -> bool {
        (0..self.slots.len()).any(|device| self.engages(device))
    }

    /// Returns whether `device` has been attached long enough to reset its backoff.
    pub(crate) fn lasted(&self, device: usize, now: Duration) -> bool {
        matches!(self.slots.get(device), Some(Slot::Attached { since, .. }) if now >= *since + limits::STABLE_SESSION)
    }

    /// Returns the time at which the connection times out, and the reason to report.
    pub(crate) fn timeout(&self) -> Option<(Duration, &'static str)> {
        let silent = self.last_received + self.heartbeat * limits::SILENT_INTERVALS;
        let overdue = self.slots.iter().filter_map(|slot| match slot {
            Slot::Attaching { until } => Some(*until),
            Slot::Free | Slot::Attached { .. } | Slot::Superseded => None,
        });
        match self.phase {
            // Only the shortened deadline is tracked here. The worker enforces `DIAL_TIMEOUT`.
            Phase::Dialling { until } => {
                until.map(|until| (until, "the node is still unresponsive after a heartbeat timeout"))
            }
            Phase::Greeting { until } => Some((until, "timed out waiting for the node's Welcome frame")),
            // The node has confirmed the move, and will acknowledge the last result.
            Phase::Retiring { .. } if !self.in_use() => Some((silent, SILENT)),
            Phase::Retiring { until } => {
                [(until, "its devices have moved"), (silent, SILENT)].into_iter().min()
            }
            Phase::Ending { until } => Some((until, "timed out while closing")),
            Phase::Open | Phase::Leaving => {
                overdue.map(|until| (until, "the node did not answer Attach")).chain([(silent, SILENT)]).min()
            }
        }
    }
}
