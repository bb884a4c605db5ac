//! The results of this node's probes and the decisions that depend on them, free of I/O.

pub(crate) mod successor;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use super::{
    Impairment, Standing,
    path::{Path, ProbeTime, is_within},
    transfers::Transfers,
};
use crate::{
    clock::BootInstant,
    limits::{
        CLOCK_SAMPLE_LIFETIME, DISK_HEALTHY, FLAP_WINDOW, PEER_REPORT_FRESH, PEER_SILENT,
        PROBE_ROUND_TRIPS_KEPT,
    },
    model::ids::{NodeId, UnixMillis},
};

/// A member's report on its own health. See `ProbeResponse` for the fields.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Report {
    pub(crate) clock: UnixMillis,
    pub(crate) started: UnixMillis,
    pub(crate) disk_latency: Duration,
    pub(crate) write_pending: Duration,
    pub(crate) is_serving: bool,
    pub(crate) in_contact: BTreeSet<NodeId>,
    pub(crate) connected: BTreeSet<NodeId>,
    pub(crate) clear: BTreeSet<NodeId>,
    pub(crate) is_data_lost: bool,
    pub(crate) is_receiving: bool,
}

impl Report {
    fn has_healthy_disk(&self) -> bool {
        self.disk_latency < DISK_HEALTHY && !self.is_data_lost
    }
}

#[derive(Debug, Default)]
struct Peer {
    path: Path,
    /// Like `path`, without the delays that this node's own transfers may have caused. Only this node's
    /// verdict on its network uses it, because other nodes need to know about every delay.
    idle_path: Path,
    /// When this node last received a request from the peer.
    requested: Option<BootInstant>,
    /// The last response, if there has been one.
    report: Option<Report>,
    /// When the peer last reported that it was serving.
    served: Option<BootInstant>,
    round_trips: VecDeque<Duration>,
}

impl Peer {
    fn is_reachable(&self, now: BootInstant) -> bool {
        self.path.is_reachable(now)
    }

    /// Returns whether requests have succeeded in both directions within `period`.
    fn had_contact(&self, period: Duration, now: BootInstant) -> bool {
        is_within(self.path.responded(), period, now) && is_within(self.requested, period, now)
    }

    fn is_connected(&self, now: BootInstant) -> bool {
        self.had_contact(PEER_SILENT, now) && !self.path.is_flapping(now)
    }

    fn recent_report(&self, now: BootInstant) -> Option<&Report> {
        self.report.as_ref().filter(|_| self.is_reachable(now))
    }
}

/// What this node has observed about the other members.
#[derive(Debug, Default)]
pub(crate) struct Peers {
    me: NodeId,
    voters: BTreeSet<NodeId>,
    peers: BTreeMap<NodeId, Peer>,
    /// Whether this node had a [network fault](Self::network_fault) at the last response.
    is_blamed: bool,
    transfers: Transfers,
}

impl Peers {
    /// Updates the membership, and forgets the nodes that have left it.
    pub(crate) fn set_members(&mut self, me: NodeId, members: &[NodeId], voters: BTreeSet<NodeId>) {
        self.me = me;
        self.voters = voters;
        self.peers.retain(|node, _| members.contains(node));
        for node in members.iter().filter(|node| **node != me) {
            self.peers.entry(*node).or_default();
        }
    }

    /// Records the response to a probe.
    pub(crate) fn responded(&mut self, node: NodeId, report: Report, time: ProbeTime, now: BootInstant) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        // The silence of a restart says nothing about the network.
        if peer.report.as_ref().map(|it| it.started) != Some(report.started) {
            (peer.path, peer.idle_path) = Default::default();
        }
        peer.path.record_response(time, now);
        peer.idle_path.record_response_beside(self.transfers.since(now), time, now);
        if report.is_serving {
            peer.served = Some(now);
        }
        peer.report = Some(report);
        if peer.round_trips.len() == PROBE_ROUND_TRIPS_KEPT {
            peer.round_trips.pop_front();
        }
        peer.round_trips.push_back(time.round_trip);
        self.is_blamed = !self.steadier(now).is_empty();
    }

    /// Returns the members that get padded probes. Two learners exchange none, because no decision
    /// depends on the path between them.
    pub(crate) fn padded_probe_targets(&self, now: BootInstant) -> Vec<NodeId> {
        let reachable = self.peers.iter().filter(|(_, peer)| peer.recent_report(now).is_some());
        let is_voter = self.voters.contains(&self.me);
        reachable.map(|(node, _)| *node).filter(|node| is_voter || self.voters.contains(node)).collect()
    }

    /// Records the result of a padded probe. Returns whether it has revealed that large packets are lost.
    pub(crate) fn record_padded_probe(&mut self, node: NodeId, is_lost: bool, now: BootInstant) -> bool {
        let Some(Peer { path, idle_path, .. }) = self.peers.get_mut(&node) else { return false };
        let was_known = idle_path.loses_only_large_packets(now);
        path.record_padded_probe(is_lost, now);
        if !is_lost || self.transfers.since(now).is_none() {
            idle_path.record_padded_probe(is_lost, now);
        }
        !was_known && idle_path.loses_only_large_packets(now)
    }

    /// Records that a transfer has delivered `bytes` to or from this node.
    pub(crate) fn record_transfer(&mut self, bytes: u64, now: BootInstant) {
        self.transfers.record(bytes, now);
    }

    /// Records that `node` has reached this node's peer port.
    pub(crate) fn requested(&mut self, node: NodeId, now: BootInstant) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.requested = Some(now);
        }
    }

    /// Returns the lowest recent round-trip time to `node`, or `None` if it is not reachable.
    pub(crate) fn round_trip(&self, node: NodeId, now: BootInstant) -> Option<Duration> {
        let peer = self.peers.get(&node).filter(|peer| peer.is_reachable(now))?;
        peer.round_trips.iter().min().copied()
    }

    /// Returns whether `node` responds to small probes but not to padded ones, and no transfer explains it.
    pub(crate) fn loses_large_packets(&self, node: NodeId, now: BootInstant) -> bool {
        let path = self.peers.get(&node).map(|peer| &peer.idle_path);
        path.is_some_and(|path| path.is_reachable(now) && path.loses_only_large_packets(now))
    }

    /// Returns the round-trip time to the most distant reachable voter.
    pub(crate) fn voter_round_trip(&self, now: BootInstant) -> Duration {
        self.voters.iter().filter_map(|voter| self.round_trip(*voter, now)).max().unwrap_or_default()
    }

    /// Returns whether `node` reports that a snapshot or a slow append is making progress.
    pub(crate) fn is_receiving(&self, node: NodeId, now: BootInstant) -> bool {
        self.report(node, now).is_some_and(|report| report.is_receiving)
    }

    /// Returns whether this leader has no quorum without the voters that may be receiving a slow transfer.
    pub(crate) fn commits_await_transfer(&self, now: BootInstant) -> bool {
        let reports = self.other_voters().filter_map(|(_, peer)| peer.recent_report(now));
        let idle = reports.filter(|report| !report.is_receiving && report.has_healthy_disk()).count();
        self.is_any_voter_receiving(now) && !self.is_majority(1 + idle)
    }

    fn is_any_voter_receiving(&self, now: BootInstant) -> bool {
        self.voters.iter().any(|voter| self.is_receiving(*voter, now))
    }

    /// Returns the latest report of `node`, if it is reachable.
    pub(crate) fn report(&self, node: NodeId, now: BootInstant) -> Option<&Report> {
        self.peers.get(&node)?.recent_report(now)
    }

    /// Returns the members with which requests currently succeed in both directions.
    pub(crate) fn in_contact(&self, now: BootInstant) -> BTreeSet<NodeId> {
        self.peers
            .iter()
            .filter(|(_, peer)| peer.had_contact(PEER_SILENT, now))
            .map(|(node, _)| *node)
            .collect()
    }

    /// Returns the members with which this node has steady connections in both directions.
    pub(crate) fn connected(&self, now: BootInstant) -> BTreeSet<NodeId> {
        self.peers.iter().filter(|(_, peer)| peer.is_connected(now)).map(|(node, _)| *node).collect()
    }

    /// Returns the [connected](Self::connected) members whose path shows no sign of packet loss.
    pub(crate) fn clear(&self, now: BootInstant) -> BTreeSet<NodeId> {
        self.connected(now).into_iter().filter(|node| self.peers[node].path.is_clear(now)).collect()
    }

    /// If the path to `node` loses packets, returns the members with clear paths to both of its ends.
    pub(crate) fn relays_to(&self, node: NodeId, now: BootInstant) -> Vec<NodeId> {
        if !self.peers.get(&node).is_some_and(|peer| peer.path.is_avoided(now)) {
            return Vec::new();
        }
        let reaches = |relay: &NodeId| self.report(*relay, now).is_some_and(|it| it.clear.contains(&node));
        self.clear(now).into_iter().filter(reaches).collect()
    }

    /// Returns the members that have just reported a fresh lease, which proves that a quorum exists.
    pub(crate) fn serving(&self, now: BootInstant) -> Vec<NodeId> {
        let is_serving = |peer: &Peer| {
            is_within(peer.path.responded(), PEER_REPORT_FRESH, now)
                && peer.report.as_ref().is_some_and(|report| report.is_serving)
        };
        self.peers.iter().filter(|(_, peer)| is_serving(peer)).map(|(node, _)| *node).collect()
    }

    /// Returns the fault of this node's network, if a majority of the voters does not share it.
    pub(crate) fn network_fault(&self, now: BootInstant) -> Option<Impairment> {
        let steadier = self.steadier(now);
        if steadier.is_empty() {
            None
        } else if steadier.iter().all(|node| self.peers[node].idle_path.loses_only_large_packets(now)) {
            Some(Impairment::LargePacketsLost)
        } else {
            Some(Impairment::Flapping)
        }
    }

    /// If this node has faulty or broken paths to a majority whose other paths are clear, returns the
    /// voters that have confirmed the fault. A fault of the whole network leaves no such majority.
    ///
    /// Random loss makes that evidence come and go. Once blamed, the node therefore stays so until its
    /// paths are calm, or the others are no longer connected to a majority without it.
    fn steadier(&self, now: BootInstant) -> Vec<NodeId> {
        let has_majority = |report: &Report| {
            let usable = if self.is_blamed { &report.connected } else { &report.clear };
            self.is_majority(1 + usable.intersection(&self.voters).filter(|it| **it != self.me).count())
        };
        let is_faulty =
            |peer: &Peer| peer.idle_path.is_faulty(now) || (self.is_blamed && !peer.idle_path.is_calm(now));
        let better_off = || {
            self.other_voters()
                .filter(|(_, peer)| is_faulty(peer) || !peer.is_reachable(now))
                .filter(|(_, peer)| peer.report.as_ref().is_none_or(has_majority))
        };
        if !self.is_majority(better_off().count()) {
            return Vec::new();
        }
        let has_confirmed = |peer: &Peer| {
            is_faulty(peer)
                && is_within(peer.path.responded(), FLAP_WINDOW, now)
                && peer
                    .report
                    .as_ref()
                    .is_some_and(|report| self.is_blamed || !report.clear.contains(&self.me))
        };
        better_off().filter(|(_, peer)| has_confirmed(peer)).map(|(node, _)| node).collect()
    }

    /// Returns the standing of this node while it cannot serve.
    pub(crate) fn standing_without_lease(&self, now: BootInstant) -> Standing {
        let mut serving = self.serving(now);
        if serving.is_empty() {
            serving = self.steadier(now);
        }
        if !serving.is_empty() {
            return Standing::LeftBehind(serving);
        }
        let unknown = self.other_voters().filter(|(_, peer)| peer.recent_report(now).is_none());
        if self.is_majority(unknown.count()) { Standing::Isolated } else { Standing::NoQuorum }
    }

    /// Returns whether the other voters with healthy disks form a majority.
    pub(crate) fn has_healthy_majority(&self, now: BootInstant) -> bool {
        let reports = self.other_voters().filter_map(|(_, peer)| peer.recent_report(now));
        self.is_majority(reports.filter(|report| report.has_healthy_disk()).count())
    }

    /// Returns whether another voter reports a slow disk.
    pub(crate) fn is_another_disk_slow(&self, now: BootInstant) -> bool {
        let mut reports = self.other_voters().filter_map(|(_, peer)| peer.recent_report(now));
        reports.any(|report| report.disk_latency >= DISK_HEALTHY)
    }

    /// Returns what the wall clocks of the other voters read at `now`.
    pub(crate) fn voter_clocks(&self, now: BootInstant) -> Vec<UnixMillis> {
        let clock = |peer: &Peer| {
            let age = Some(now.since(peer.path.responded()?)).filter(|age| *age < CLOCK_SAMPLE_LIFETIME)?;
            let elapsed = age + *peer.round_trips.iter().min()? / 2;
            Some(UnixMillis(peer.report.as_ref()?.clock.0.saturating_add(elapsed.as_millis() as u64)))
        };
        self.other_voters().filter_map(|(_, peer)| clock(peer)).collect()
    }

    fn other_voters(&self) -> impl Iterator<Item = (NodeId, &Peer)> {
        self.peers.iter().filter(|(node, _)| self.voters.contains(node)).map(|(node, peer)| (*node, peer))
    }

    fn is_majority(&self, voters: usize) -> bool {
        voters > self.voters.len() / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) const NOW: BootInstant = BootInstant::from_millis(10_000);

    /// Returns the table of node 1 in a cluster of three voters.
    pub(super) fn of_three() -> Peers {
        let members = [1, 2, 3].map(NodeId);
        let mut peers = Peers::default();
        peers.set_members(NodeId(1), &members, members.into());
        peers
    }

    pub(super) fn connected_to(nodes: &[u64]) -> Report {
        let connected: BTreeSet<_> = nodes.iter().copied().map(NodeId).collect();
        Report { in_contact: connected.clone(), clear: connected.clone(), connected, ..Report::default() }
    }

    pub(super) fn respond(peers: &mut Peers, node: u64, report: Report) {
        peers.responded(NodeId(node), report, ProbeTime::default(), NOW);
    }

    #[test]
    fn transfer_explains_stalled_commits_only_if_the_quorum_needs_its_receiver() {
        let mut peers = of_three();
        let receiving = Report { is_receiving: true, ..Report::default() };
        respond(&mut peers, 2, receiving.clone());
        assert!(peers.commits_await_transfer(NOW), "node 3 is unreachable");
        for (report, expected) in [(Report::default(), false), (receiving, true)] {
            respond(&mut peers, 3, report);
            assert_eq!(peers.commits_await_transfer(NOW), expected);
        }
    }

    #[test]
    fn flapping_is_blamed_on_this_node_only_if_it_repeats_and_the_others_are_steady() {
        let steadier = |silences: u32, reports: [&[u64]; 2], later: Duration| {
            let mut peers = of_three();
            for silence in 0..=silences {
                for (node, connected) in [2, 3].into_iter().zip(reports) {
                    peers.responded(
                        NodeId(node),
                        connected_to(connected),
                        ProbeTime::default(),
                        NOW + PEER_SILENT * silence,
                    );
                }
            }
            peers.steadier(NOW + PEER_SILENT * silences + later).len()
        };
        assert_eq!(steadier(2, [&[3], &[2]], Duration::ZERO), 2);
        assert_eq!(steadier(1, [&[3], &[2]], Duration::ZERO), 0);
        assert_eq!(steadier(2, [&[3], &[]], Duration::ZERO), 0);
        assert_eq!(steadier(2, [&[], &[]], Duration::ZERO), 0);
        assert_eq!(steadier(2, [&[3], &[2]], FLAP_WINDOW), 0);
    }

    /// Returns this node's fault after the `events`, 500 ms apart, on both paths. `.` is a fast response,
    /// `s` a slow one, `_` none, and `P` a fast one beside a lost padded probe. `transferred` gives each
    /// one's bytes.
    fn fault_beside(events: &str, transferred: impl Fn(char) -> u64) -> Option<Impairment> {
        let (mut peers, mut now) = (of_three(), NOW);
        for event in events.chars() {
            now = now + Duration::from_millis(500);
            peers.record_transfer(transferred(event), now);
            let round_trip = Duration::from_millis(if event == 's' { 400 } else { 1 });
            for (node, other) in [(2, 3), (3, 2)].into_iter().filter(|_| event != '_') {
                let time = ProbeTime { round_trip, ..ProbeTime::default() };
                peers.responded(NodeId(node), connected_to(&[other]), time, now);
                peers.record_padded_probe(NodeId(node), event == 'P', now);
            }
        }
        assert!(peers.peers.values().all(|peer| peer.path.is_faulty(now)), "reports should show every delay");
        peers.network_fault(now)
    }

    #[test]
    fn delays_during_own_transfers_are_no_fault() {
        for (events, fault) in [
            ("..sssss.", Impairment::Flapping),
            ("..ss.ss.ss.", Impairment::Flapping),
            ("..___.___.", Impairment::Flapping),
            ("..PP", Impairment::LargePacketsLost),
        ] {
            assert_eq!(fault_beside(events, |_| 0), Some(fault), "{events}");
            assert_eq!(fault_beside(events, |_| 62_500), None, "{events}");
        }
    }

    #[test]
    fn packet_loss_during_a_transfer_is_a_fault() {
        assert_eq!(fault_beside("..s..s..s..s..s..", |_| 62_500), Some(Impairment::Flapping));
    }

    #[test]
    fn bursts_do_not_hide_interruptions() {
        let bursts = |event| if event == '.' { 100_000_000 } else { 0 };
        assert_eq!(fault_beside("..___.___.", bursts), Some(Impairment::Flapping));
    }

    #[test]
    fn blame_lasts_until_the_paths_are_calm_or_the_node_is_needed() {
        let is_blamed = |probes: u32, reports: [&[u64]; 2]| {
            let mut peers = of_three();
            let mut now = NOW;
            let flapping: (_, [&[u64]; 2]) = (PEER_SILENT * 4, [&[3], &[2]]);
            let later = (0..probes).map(|_| (Duration::from_millis(500), reports));
            for (gap, reports) in [flapping; 3].into_iter().chain(later) {
                now = now + gap;
                for (node, connected) in [2, 3].into_iter().zip(reports) {
                    peers.responded(NodeId(node), connected_to(connected), ProbeTime::default(), now);
                }
            }
            peers.network_fault(now).is_some()
        };
        assert!(is_blamed(15, [&[1, 3], &[1, 2]]));
        assert!(!is_blamed(16, [&[1, 3], &[1, 2]]));
        assert!(!is_blamed(1, [&[1], &[1]]));
    }

    #[test]
    fn restarts_do_not_divert_calls_to_a_relay() {
        let relays = |start_times: [u64; 3]| {
            let mut peers = of_three();
            let mut now = NOW;
            for started in start_times.map(UnixMillis) {
                now = now + 2 * PEER_SILENT;
                peers.responded(
                    NodeId(2),
                    Report { started, ..connected_to(&[1, 3]) },
                    ProbeTime::default(),
                    now,
                );
            }
            peers.responded(NodeId(3), connected_to(&[1, 2]), ProbeTime::default(), now);
            peers.requested(NodeId(3), now);
            peers.relays_to(NodeId(2), now)
        };
        assert_eq!(relays([1, 1, 1]), [NodeId(3)]);
        assert_eq!(relays([1, 2, 3]), []);
    }

    #[test]
    fn lossy_path_is_avoided_while_a_detour_is_clear() {
        let relays = |late: &[u32], probes: u32, clear_from_relay: &[u64]| {
            let mut peers = of_three();
            let mut now = NOW;
            for probe in 0..probes {
                now = now + Duration::from_millis(500);
                let round_trip = Duration::from_millis(if late.contains(&probe) { 200 } else { 1 });
                peers.responded(
                    NodeId(2),
                    Report::default(),
                    ProbeTime { round_trip, ..ProbeTime::default() },
                    now,
                );
                peers.responded(NodeId(3), connected_to(clear_from_relay), ProbeTime::default(), now);
                peers.requested(NodeId(3), now);
            }
            peers.relays_to(NodeId(2), now)
        };
        assert_eq!(relays(&[2, 3], 10, &[1, 2]), []);
        assert_eq!(relays(&[2, 3, 4], 10, &[1, 2]), [NodeId(3)]);
        assert_eq!(relays(&[2, 3, 4], 10, &[1]), [], "the detour loses packets too");
        assert_eq!(relays(&[2, 3, 4, 20], 40, &[1, 2]), [NodeId(3)]);
        assert_eq!(relays(&[2, 3, 4], 40, &[1, 2]), []);
    }

    #[test]
    fn standing_distinguishes_quorum_loss_from_isolation() {
        let mut peers = of_three();
        assert_eq!(peers.standing_without_lease(NOW), Standing::Isolated);
        respond(&mut peers, 2, Report::default());
        assert_eq!(peers.standing_without_lease(NOW), Standing::NoQuorum);
        respond(&mut peers, 2, Report { is_serving: true, ..Report::default() });
        assert_eq!(peers.standing_without_lease(NOW), Standing::LeftBehind(vec![NodeId(2)]));
        assert_eq!(peers.standing_without_lease(NOW + PEER_REPORT_FRESH), Standing::NoQuorum);
        assert_eq!(peers.standing_without_lease(NOW + PEER_SILENT), Standing::Isolated);
    }
}
