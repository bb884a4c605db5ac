//! Exports this node's view of the cluster as metrics.

use std::time::Duration;

use metrics::{counter, gauge};
use rollcall_registry::{ClusterStatus, view::DeviceCommandCounts};

use super::metric_names::*;

/// The exported values that are not part of `ClusterStatus`.
#[derive(Debug, Clone, Copy)]
pub struct RegistryFigures {
    /// The number of voters that can fail before the quorum is lost.
    pub failure_tolerance: usize,
    pub lease_remaining: Duration,
    /// The number of device records.
    pub devices: u64,
    /// The number of sessions on all nodes.
    pub sessions: u64,
    pub commands: DeviceCommandCounts,
}

/// Updates the cluster gauges, and remembers the last term and leader to count leader changes.
#[derive(Debug, Default)]
pub struct ClusterGauges {
    led_by: Option<(u64, u64)>,
}

impl ClusterGauges {
    /// Sets the gauges. A leader whose whole term falls between two calls is not counted.
    pub fn show(&mut self, status: &ClusterStatus, figures: RegistryFigures) {
        let flag = |on: bool| f64::from(u8::from(on));
        let leader = status.leader.map(|leader| (status.term, leader.0));
        if leader.is_some() && leader != self.led_by {
            // The first leader seen after startup is not a change.
            if self.led_by.is_some() {
                counter!(LEADER_CHANGES).increment(1);
            }
            self.led_by = leader;
        }
        // Raft reports its last leader until a new one is elected, so also require a quorum.
        gauge!(HAS_LEADER).set(flag(status.has_quorum && status.leader.is_some()));
        gauge!(IS_LEADER).set(flag(status.has_quorum && status.leader == Some(status.node)));
        gauge!(IS_LEARNER).set(flag(status.learners.contains(&status.node)));
        gauge!(TERM).set(status.term as f64);
        gauge!(COMMITTED_INDEX).set(status.committed.0 as f64);
        gauge!(APPLIED_INDEX).set(status.applied.0 as f64);
        gauge!(LAST_LOG_INDEX).set(status.last_log.0 as f64);
        gauge!(LOG_BYTES).set(status.log_bytes as f64);
        gauge!(VOTERS).set(status.voters.len() as f64);
        gauge!(LEARNERS).set(status.learners.len() as f64);
        gauge!(FAILURE_TOLERANCE).set(figures.failure_tolerance as f64);
        gauge!(LEASE_REMAINING).set(figures.lease_remaining.as_secs_f64());
        gauge!(FEATURE_LEVEL).set(f64::from(status.feature_level.0));
        gauge!(REGISTRY_DEVICES).set(figures.devices as f64);
        gauge!(REGISTRY_SESSIONS).set(figures.sessions as f64);
        gauge!(DEVICE_COMMANDS_OPEN).set(figures.commands.open as f64);
        gauge!(DEVICE_COMMANDS_BYTES).set(figures.commands.bytes as f64);
    }
}
