//! Asks devices to move to other nodes, for draining and rebalancing.
//!
//! Each connection gets a `GoAway` frame with a delay, which spreads the moves over time. An agent
//! attaches to its new node before it leaves this one.

pub(crate) mod evacuation;
mod schedule;

use std::time::Duration;

use rand::{SeedableRng, rngs::StdRng, seq::SliceRandom};
use rollcall_proto::device::CloseCode;
use rollcall_registry::{Registrar, model::ids::NodeId, rng};

use self::schedule::MoveSchedule;
use super::device_sessions::DeviceSessions;

/// The result of asking devices to move.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DeviceMoves {
    /// Number of devices that were asked.
    pub devices: usize,
    /// Time until the last scheduled move is due.
    pub over: Duration,
}

impl<R: Registrar> DeviceSessions<R> {
    /// Asks all devices to move. The moves are spread at the node's `connects_per_second`, or
    /// faster if necessary to finish in `within`.
    pub(crate) fn move_all(&self, within: Duration, why: &str) -> DeviceMoves {
        let mut connections = self.connections.all();
        connections.shuffle(&mut StdRng::seed_from_u64(rng::random()));
        let chosen: Vec<_> =
            connections.into_iter().map(|connection| (connection.devices(), connection)).collect();
        let devices = chosen.iter().map(|(devices, _)| devices).sum();
        let mut schedule =
            MoveSchedule::within(within, devices, self.table.context.config.connects_per_second);
        let mut addrs = self.addrs_to_go_to();
        for (devices, connection) in chosen {
            let at = schedule.next(devices, rng::random());
            connection.go_away(CloseCode::GoingAway, at, &addrs, why);
            // Rotate the addresses so that the connections prefer different nodes.
            if !addrs.is_empty() {
                addrs.rotate_left(1);
            }
        }
        DeviceMoves { devices, over: schedule.end() }
    }

    /// Asks the given number of devices to move to each node in `moves`, skipping connections that
    /// were already asked. All devices of a connection move together, so a connection is skipped if
    /// it has more devices than any target node still needs.
    pub(crate) fn move_some(&self, moves: &[(NodeId, u64)], per_second: u32, why: &str) -> DeviceMoves {
        let per_second = per_second.min(self.table.context.config.connects_per_second);
        let (mut schedule, mut devices) = (MoveSchedule::at_rate(per_second), 0);
        let mut shares: Vec<(u64, Option<String>)> =
            moves.iter().map(|(node, devices)| (*devices, self.addr_of(*node))).collect();
        let mut connections = self.connections.all();
        connections.shuffle(&mut StdRng::seed_from_u64(rng::random()));
        for connection in connections {
            let carries = connection.devices();
            if carries == 0 || connection.was_sent_away() {
                continue;
            }
            let Some((left, addr)) = shares.iter_mut().max_by_key(|(left, _)| *left) else { break };
            let Some(rest) = left.checked_sub(carries as u64) else { continue };
            *left = rest;
            devices += carries;
            let at = schedule.next(carries, rng::random());
            connection.go_away(CloseCode::GoingAway, at, addr.as_slice(), why);
        }
        DeviceMoves { devices, over: schedule.end() }
    }

    /// Returns the address on which `node` accepts devices, if it advertises one.
    fn addr_of(&self, node: NodeId) -> Option<String> {
        let view = self.table.registry.view().node(node)?;
        Some(view.addresses.device.clone()).filter(|addr| !addr.is_empty())
    }

    /// Returns the device addresses that [`Self::destinations`] advertise.
    fn addrs_to_go_to(&self) -> Vec<String> {
        self.destinations().filter_map(|node| self.addr_of(node)).collect()
    }

    /// Returns the other nodes that are up and not draining.
    pub(super) fn destinations(&self) -> impl Iterator<Item = NodeId> {
        let me = self.table.registry.node();
        let nodes = self.table.registry.view().nodes().into_iter();
        nodes.filter(move |node| node.id != me && node.up && !node.draining).map(|node| node.id)
    }

    /// Returns `true` if a drain should keep waiting for devices to move. `stalled` is the time since
    /// the last scheduled move was due or a connection left, whichever is shorter.
    pub(crate) fn awaits_moves(&self, stalled: Duration) -> bool {
        self.destinations().next().is_some()
            && self.connections.all().iter().any(|connection| connection.may_be_moving(stalled))
    }
}
