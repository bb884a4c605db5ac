//! Computes each design's resource requirements and its first bottleneck. The results depend only
//! on the `World`.

use super::{
    measured::{
        ATTACHES_OF_A_LOG, CALLS_OF_A_PROCESSOR, CHANGE_BYTES, CONNECTION_BYTES, CONNECTS_OF_A_PROCESSOR,
        NODE_BYTES, RESTORED_PER_SECOND, ROW_BYTES,
    },
    placement::Placement,
};

/// Raft heartbeats per second to each follower.
const HEARTBEATS: f64 = 10.0;
/// Number of voters per Raft log. Only a voter can become the leader.
const VOTERS: f64 = 5.0;
/// Number of zones. In a partially replicated design, each row is stored on one node per zone.
const ZONES: usize = 3;
/// Time allowed for a restart, and for a lost node's devices to reconnect.
const RECOVERY_SECONDS: f64 = 60.0;
/// Session changes per connected device in the peak hour: one disconnect and one reconnect.
const CHANGES_AN_HOUR: f64 = 2.0;
/// Network bandwidth of a machine in bytes per second (10 Gbit/s).
const NETWORK_BYTES: f64 = 1.25e9;
/// Fraction of a node's call capacity that heartbeats may consume.
const HEARTBEAT_PART: f64 = 0.1;

/// The modelled cluster and its hardware.
#[derive(Debug, Clone, Copy)]
pub(super) struct World {
    pub(super) devices: f64,
    /// Fraction of devices that are connected.
    pub(super) connected: f64,
    pub(super) nodes: usize,
    pub(super) node_memory: f64,
    pub(super) processors: f64,
    pub(super) seed: u64,
}

/// How the registry's rows, one per device, are sharded and replicated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Design {
    /// A single Raft group. Every node stores every row.
    OneLog,
    /// The given number of shards, each with a dedicated log. Every node stores every row.
    Logs(usize),
    /// The given number of shards, each with a dedicated log. One node per zone stores a shard's
    /// rows.
    OwnNodes(usize),
}

/// A design's demand for a resource, and the available amount.
#[derive(Debug, Clone, Copy)]
pub(super) struct Need {
    pub(super) what: &'static str,
    pub(super) unit: &'static str,
    pub(super) needed: f64,
    pub(super) allowed: f64,
}

impl Need {
    /// Returns the utilization. A value above 1 means that demand exceeds the limit.
    pub(super) fn used(&self) -> f64 {
        self.needed / self.allowed
    }
}

impl Design {
    fn logs(self) -> usize {
        match self {
            Self::OneLog => 1,
            Self::Logs(logs) | Self::OwnNodes(logs) => logs,
        }
    }

    /// Returns this design's resource requirements in `world`.
    pub(super) fn needs(self, world: &World) -> [Need; 7] {
        let (logs, nodes) = (self.logs() as f64, world.nodes as f64);
        // The fraction of all rows on the fullest node, the followers per log, and the number of
        // nodes that lead a log.
        let (part, followers, leaders) = match self {
            Self::OwnNodes(logs) => {
                let placement = Placement::draw(logs, world.nodes, ZONES, world.seed);
                (placement.fullest(), ZONES as f64 - 1.0, nodes)
            }
            Self::OneLog | Self::Logs(_) => (1.0, nodes - 1.0, VOTERS.min(logs)),
        };
        let (rows, connected) = (world.devices * part, world.devices * world.connected);
        let a_zone = nodes / ZONES as f64;
        // A node holds two copies of a log's rows while it installs a snapshot.
        let twice = world.devices / logs;
        let memory =
            NODE_BYTES + (rows + twice) * ROW_BYTES + connected / (nodes - a_zone) * CONNECTION_BYTES;
        // Each log is restored by one thread.
        let restart = rows / RESTORED_PER_SECOND / logs.min(world.processors);
        // Reconnects are limited by the remaining nodes' connection rate and by the logs' commit
        // rate.
        let connects = CONNECTS_OF_A_PROCESSOR * world.processors;
        let attaches = |lost: f64| (ATTACHES_OF_A_LOG * logs).min(connects * (nodes - lost));
        let back = |lost: f64| connected * lost / nodes / attaches(lost);
        let sent = attaches(a_zone) * CHANGE_BYTES * followers / leaders;
        let changes = connected * CHANGES_AN_HOUR / 3_600.0 / logs;
        let heartbeats = HEARTBEATS * logs * followers / leaders;
        let max_heartbeats = CALLS_OF_A_PROCESSOR * world.processors * HEARTBEAT_PART;
        let need = |what, unit, needed, allowed| Need { what, unit, needed, allowed };
        [
            need("memory of the fullest node", "GiB", memory / GIB, world.node_memory / GIB),
            need("restart of a node", "s", restart, RECOVERY_SECONDS),
            need("a lost node's devices back", "s", back(1.0), RECOVERY_SECONDS),
            need("a lost zone's devices back", "s", back(a_zone), RECOVERY_SECONDS),
            need("a leader sends meanwhile", "MB/s", sent / 1e6, NETWORK_BYTES / 1e6),
            need("changes in each log", "/s", changes, ATTACHES_OF_A_LOG),
            need("a leader's heartbeats", "/s", heartbeats, max_heartbeats),
        ]
    }

    /// Returns how many other nodes must be queried to locate a device, and to list a group's
    /// devices.
    pub(super) fn asked(self, world: &World) -> [(&'static str, usize); 2] {
        let (look_up, broadcast) = match self {
            Self::OneLog | Self::Logs(_) => (0, 0),
            // The nodes of one zone together store all rows.
            Self::OwnNodes(_) => (1, world.nodes / ZONES),
        };
        [("nodes that a call asks first", look_up), ("nodes that a broadcast asks first", broadcast)]
    }

    /// Returns the maximum number of devices that this design supports, and the limiting resource.
    pub(super) fn max_devices(self, world: &World) -> (f64, &'static str) {
        let (mut served, mut too_many) = (0.0, 1e12);
        while too_many - served > 1.0 + served / 1e4 {
            let devices = f64::midpoint(served, too_many);
            let fits = self.needs(&World { devices, ..*world }).iter().all(|need| need.used() <= 1.0);
            if fits {
                served = devices;
            } else {
                too_many = devices;
            }
        }
        let needs = self.needs(&World { devices: too_many, ..*world });
        let first = needs.into_iter().max_by(|one, other| one.used().total_cmp(&other.used()));
        (served, first.map_or("", |need| need.what))
    }
}

const GIB: f64 = 1024.0 * 1024.0 * 1024.0;

#[cfg(test)]
mod tests {
    use super::*;

    const WORLD: World =
        World { devices: 1e8, connected: 0.2, nodes: 100, node_memory: 16.0 * GIB, processors: 8.0, seed: 1 };

    #[test]
    fn max_devices_is_where_first_resource_is_exhausted() {
        for design in [Design::OneLog, Design::Logs(16), Design::OwnNodes(1_024)] {
            let (served, what) = design.max_devices(&WORLD);
            let used = |devices| design.needs(&World { devices, ..WORLD }).map(|need| need.used());
            assert!(used(served).iter().all(|used| *used <= 1.0), "{design:?}");
            assert!(
                used(served * 1.01).iter().any(|used| *used > 1.0),
                "{design:?} has capacity beyond its reported bottleneck: {what}"
            );
        }
    }

    #[test]
    fn single_log_is_restart_bound_and_multiple_logs_memory_bound() {
        let (one, restart) = Design::OneLog.max_devices(&WORLD);
        let (several, memory) = Design::Logs(16).max_devices(&WORLD);
        assert_eq!((restart, memory), ("restart of a node", "memory of the fullest node"));
        assert!(one > 1e7 && several > 1e8, "{one} {several}");
        let small = World { node_memory: 4.0 * GIB, ..WORLD };
        assert!(Design::Logs(16).max_devices(&small).0 < several / 3.0);
    }
}
