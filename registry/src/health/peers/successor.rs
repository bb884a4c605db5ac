//! Decides whether a leader should transfer leadership, and to which voter.

use std::collections::BTreeSet;

use super::{Peer, Peers};
use crate::{
    clock::BootInstant,
    health::path::is_within,
    limits::{LEASE_FRESH, PATH_BROKEN, PEER_SILENT},
    model::ids::NodeId,
};

/// A voter that should take over as the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Successor {
    pub(crate) node: NodeId,
    pub(crate) cause: StepDownCause,
}

/// Why a leader steps down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StepDownCause {
    /// Its storage or its network has failed.
    Impaired,
    /// Too few voters can reach it to form a majority.
    Unreachable,
    /// The successor has fewer broken or lossy paths to the other voters.
    FewerConnections,
}

impl Peers {
    /// Returns the voter to which this node, as the leader, should transfer leadership, if any. One of
    /// the `draining` nodes is the last resort.
    pub(crate) fn successor(
        &self,
        has_failed: bool,
        draining: &[NodeId],
        now: BootInstant,
    ) -> Option<Successor> {
        if has_failed {
            return self.replacement(StepDownCause::Impaired, draining, now);
        }
        let is_usable = self.is_majority(1 + self.count_voters(|peer| peer.is_connected(now)));
        let replacement =
            if is_usable { None } else { self.replacement(StepDownCause::Unreachable, draining, now) };
        replacement.or_else(|| {
            let staying = self.other_voters().filter(|(node, _)| !draining.contains(node));
            let ratings = staying.filter_map(|(node, _)| Some((self.better_rating(node, now)?, node)));
            ratings.max().map(|(_, node)| Successor { node, cause: StepDownCause::FewerConnections })
        })
    }

    /// Returns the voter that most voters could use instead of this unusable leader, if they are a majority.
    fn replacement(&self, cause: StepDownCause, draining: &[NodeId], now: BootInstant) -> Option<Successor> {
        let ratings =
            self.other_voters().filter_map(|(node, _)| Some((self.rating(node, cause, now)?, node)));
        let usable = ratings.filter(|(rating, _)| self.is_majority(*rating));
        let (_, node) = usable.max_by_key(|&(rating, node)| (!draining.contains(&node), rating, node))?;
        Some(Successor { node, cause })
    }

    /// Returns the number of voters that could use `node` instead of this unusable leader, or `None` if
    /// it is not a candidate.
    fn rating(&self, node: NodeId, cause: StepDownCause, now: BootInstant) -> Option<usize> {
        let report = self.report(node, now)?;
        let is_eligible = if cause == StepDownCause::Unreachable {
            // A slow leader is better than one that nobody can use. One with more broken paths
            // would transfer leadership back.
            !report.is_data_lost && self.reaches_as_many(node, &report.in_contact, now)
        } else {
            report.has_healthy_disk()
        };
        is_eligible.then(|| 1 + report.connected.intersection(&self.voters).count())
    }

    /// If `node` would be better than this leader, returns its numbers of connected and of clear
    /// paths to other voters.
    ///
    /// A broken path outweighs packet loss, because signs of loss outlast the loss itself. Nodes notice
    /// loss at different times, so it counts only if the evidence against this node is unambiguous.
    fn better_rating(&self, node: NodeId, now: BootInstant) -> Option<(usize, usize)> {
        // An impaired successor would step down again. A single report does not prove an impairment,
        // because on a slow link a lease stops being fresh shortly before each renewal.
        let has_served = is_within(self.peers[&node].served, LEASE_FRESH, now);
        let report =
            self.report(node, now).filter(|it| has_served && it.has_healthy_disk() && !it.is_receiving)?;
        let in_contact = report.in_contact.intersection(&self.voters).count();
        let connected = report.connected.intersection(&self.voters).count();
        let confirms = |other: &&NodeId| self.report(**other, now).is_none_or(|it| it.clear.contains(&node));
        let clear = report.clear.intersection(&self.voters).filter(confirms).count();

        let own_unbroken = self.count_voters(|peer| peer.had_contact(PATH_BROKEN, now));
        let own_faultless = self.count_voters(|peer| peer.is_connected(now) && !peer.path.is_faulty(now));
        // A transfer that fills a link delays probes as packet loss does.
        let has_less_loss = clear > own_faultless
            && !self.is_any_voter_receiving(now)
            && self.is_majority(1 + clear)
            && self.reaches_as_many(node, &report.connected, now);
        let has_fewer_broken_paths = in_contact > own_unbroken && self.is_majority(1 + in_contact);
        (has_fewer_broken_paths || has_less_loss).then_some((connected, clear))
    }

    /// Returns whether `node`, with paths to `reached`, reaches at least as many third voters as this node.
    fn reaches_as_many(&self, node: NodeId, reached: &BTreeSet<NodeId>, now: BootInstant) -> bool {
        let third_voters = || self.other_voters().filter(|(other, _)| *other != node);
        third_voters().filter(|(other, _)| reached.contains(other)).count()
            >= third_voters().filter(|(_, peer)| peer.had_contact(PEER_SILENT, now)).count()
    }

    /// Counts the other voters that satisfy `predicate`.
    fn count_voters(&self, predicate: impl Fn(&Peer) -> bool) -> usize {
        self.other_voters().filter(|(_, peer)| predicate(peer)).count()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{
        health::{
            path::ProbeTime,
            peers::{
                Report,
                tests::{NOW, connected_to, of_three, respond},
            },
        },
        limits::DISK_HEALTHY,
    };

    fn serving_with(nodes: &[u64]) -> Report {
        Report { is_serving: true, ..connected_to(nodes) }
    }

    /// Records contact with `node` over a path on which every second probe is late.
    fn respond_with_loss(peers: &mut Peers, node: u64, report: &Report, at: BootInstant) {
        for probe in 0..31 {
            let time =
                ProbeTime { round_trip: Duration::from_millis(probe % 2 * 200), ..ProbeTime::default() };
            peers.responded(NodeId(node), report.clone(), time, at);
        }
        peers.requested(NodeId(node), at);
    }

    /// Records contact with `node` over a path that has recovered from `interruptions`.
    fn respond_after(interruptions: u64, peers: &mut Peers, node: u64, report: Report) {
        for interruption in 1..=interruptions {
            let at = BootInstant::from_millis(interruption * 3_000);
            peers.responded(NodeId(node), report.clone(), ProbeTime::default(), at);
        }
        respond(peers, node, report);
        peers.requested(NodeId(node), NOW);
    }

    /// Returns the report of a voter whose paths to `nodes` have just stopped flapping.
    fn recovering_with(nodes: &[u64]) -> Report {
        Report { connected: BTreeSet::new(), clear: BTreeSet::new(), ..serving_with(nodes) }
    }

    fn cause(peers: &Peers, has_failed: bool) -> Option<StepDownCause> {
        peers.successor(has_failed, &[], NOW).map(|successor| successor.cause)
    }

    #[test]
    fn leader_that_receives_no_requests_steps_down() {
        let mut peers = of_three();
        respond(&mut peers, 2, connected_to(&[3]));
        respond(&mut peers, 3, connected_to(&[2]));
        assert_eq!(cause(&peers, false), Some(StepDownCause::Unreachable));
        peers.requested(NodeId(2), NOW);
        assert_eq!(cause(&peers, false), None);
    }

    #[test]
    fn draining_voter_is_the_last_resort_of_a_failed_leader() {
        let mut peers = of_three();
        respond(&mut peers, 2, serving_with(&[3]));
        respond(&mut peers, 3, serving_with(&[1, 2]));
        let chosen = |draining| peers.successor(true, draining, NOW).map(|successor| successor.node.0);
        assert_eq!(chosen(&[]), Some(3));
        assert_eq!(chosen(&[NodeId(3)]), Some(2));
        assert_eq!(chosen(&[NodeId(2), NodeId(3)]), Some(3));
    }

    #[test]
    fn leader_yields_to_voter_with_more_connections_but_not_to_an_equal() {
        let mut peers = of_three();
        peers.requested(NodeId(2), NOW);
        respond(&mut peers, 2, serving_with(&[1]));
        assert_eq!(cause(&peers, false), None, "node 3 is down for everyone");
        respond_with_loss(&mut peers, 3, &Report::default(), BootInstant::from_millis(8_000));
        respond(&mut peers, 2, Report { clear: [NodeId(1)].into(), ..serving_with(&[1, 3]) });
        assert_eq!(cause(&peers, false), None, "node 3 loses packets");
        respond(&mut peers, 2, serving_with(&[1, 3]));
        let successor = Successor { node: NodeId(2), cause: StepDownCause::FewerConnections };
        assert_eq!(peers.successor(false, &[], NOW), Some(successor));
        respond(&mut peers, 3, Report { is_receiving: true, ..connected_to(&[2]) });
        assert_eq!(cause(&peers, false), None, "a transfer explains the late probes");
    }

    #[test]
    fn leader_with_a_broken_path_yields_during_a_transfer_but_not_to_its_receiver() {
        let members = [1, 2, 3, 4, 5].map(NodeId);
        let mut peers = Peers::default();
        peers.set_members(NodeId(1), &members, members.into());
        respond_after(0, &mut peers, 2, serving_with(&[1, 3, 4, 5]));
        respond_after(0, &mut peers, 3, Report { is_receiving: true, ..serving_with(&[1, 2, 4, 5]) });
        assert_eq!(peers.successor(false, &[], NOW).map(|successor| successor.node), Some(NodeId(2)));
    }

    #[test]
    fn leader_with_a_broken_path_yields_despite_signs_of_loss_at_the_successor() {
        let mut peers = of_three();
        respond_with_loss(&mut peers, 3, &Report::default(), BootInstant::from_millis(5_000));
        respond_with_loss(&mut peers, 2, &Report { clear: BTreeSet::new(), ..serving_with(&[1, 3]) }, NOW);
        assert_eq!(cause(&peers, false), Some(StepDownCause::FewerConnections));
    }

    #[test]
    fn leader_with_signs_of_loss_does_not_yield_to_a_voter_with_a_broken_path() {
        let cause_with = |reports: [&[u64]; 2]| {
            let mut peers = of_three();
            for (node, connected) in [2, 3].into_iter().zip(reports) {
                respond_with_loss(&mut peers, node, &serving_with(connected), NOW);
            }
            cause(&peers, false)
        };
        assert_eq!(cause_with([&[1], &[1]]), None);
        assert_eq!(cause_with([&[3], &[2]]), Some(StepDownCause::FewerConnections));
    }

    #[test]
    fn leader_with_a_broken_path_yields_to_a_voter_that_has_stopped_flapping() {
        for interruptions in [0, 2] {
            let mut peers = of_three();
            respond_after(interruptions, &mut peers, 2, recovering_with(&[1, 3]));
            assert_eq!(cause(&peers, false), Some(StepDownCause::FewerConnections));
        }
    }

    #[test]
    fn leader_that_has_stopped_flapping_does_not_yield_to_a_voter_with_a_broken_path() {
        let cause_with = |reports: [&[u64]; 2]| {
            let mut peers = of_three();
            for (node, connected) in [2, 3].into_iter().zip(reports) {
                respond_after(2, &mut peers, node, serving_with(connected));
            }
            cause(&peers, false)
        };
        assert_eq!(cause_with([&[1], &[1]]), None);
        assert_eq!(cause_with([&[3], &[2]]), Some(StepDownCause::Unreachable));
    }

    #[test]
    fn leader_of_five_prefers_the_steadiest_voter_that_bridges_its_broken_path() {
        let members = [1, 2, 3, 4, 5].map(NodeId);
        let mut peers = Peers::default();
        peers.set_members(NodeId(1), &members, members.into());
        let mut successor_after = |node, report| {
            respond_after(0, &mut peers, node, report);
            peers.successor(false, &[], NOW).map(|successor| successor.node.0)
        };
        assert_eq!(successor_after(2, serving_with(&[1])), None, "node 2 has no majority either");
        assert_eq!(successor_after(3, serving_with(&[1, 5])), None, "node 3 has as many broken paths");
        assert_eq!(successor_after(4, recovering_with(&[1, 2, 3, 5])), Some(4));
        assert_eq!(successor_after(2, serving_with(&[1, 3, 4, 5])), Some(2));
    }

    #[test]
    fn path_of_a_successor_is_clear_only_if_both_ends_agree() {
        let mut peers = of_three();
        peers.requested(NodeId(2), NOW);
        respond(&mut peers, 2, serving_with(&[1, 3]));
        respond_with_loss(&mut peers, 3, &Report::default(), NOW);
        assert_eq!(cause(&peers, false), None);
        respond(&mut peers, 3, connected_to(&[2]));
        assert_eq!(cause(&peers, false), Some(StepDownCause::FewerConnections));
    }

    #[test]
    fn successor_stays_eligible_during_a_late_lease_renewal() {
        let cause_with = |served_at| {
            let mut peers = of_three();
            let served_at = BootInstant::from_millis(served_at);
            peers.responded(NodeId(2), serving_with(&[1, 3]), ProbeTime::default(), served_at);
            respond(&mut peers, 2, connected_to(&[1, 3]));
            peers.requested(NodeId(2), NOW);
            cause(&peers, false)
        };
        assert_eq!(cause_with(9_500), Some(StepDownCause::FewerConnections));
        assert_eq!(cause_with(8_000), None);
    }

    #[test]
    fn only_a_failed_leader_yields_to_a_voter_that_is_not_serving() {
        let mut peers = of_three();
        respond(&mut peers, 2, Report { is_serving: false, ..connected_to(&[1, 3]) });
        assert_eq!(cause(&peers, false), Some(StepDownCause::Unreachable));
        peers.requested(NodeId(2), NOW);
        assert_eq!(cause(&peers, false), None);
        assert_eq!(cause(&peers, true), Some(StepDownCause::Impaired));
    }

    #[test]
    fn slow_disks_elsewhere_are_no_alternative() {
        let mut peers = of_three();
        let slow = Report { disk_latency: DISK_HEALTHY, ..connected_to(&[1, 2, 3]) };
        respond(&mut peers, 2, slow.clone());
        respond(&mut peers, 3, slow);
        assert_eq!(cause(&peers, true), None);
        respond(&mut peers, 2, connected_to(&[1, 3]));
        assert!(!peers.has_healthy_majority(NOW));
        respond(&mut peers, 3, connected_to(&[1, 2]));
        assert!(peers.has_healthy_majority(NOW));
        assert_eq!(cause(&peers, true), Some(StepDownCause::Impaired));
    }
}
