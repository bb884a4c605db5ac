//! Findings about the connections between nodes: blocked peer ports, links that are down, wrong MTUs
//! and long round trips.

use rollcall_proto::api::{NodeRole, PeerConnection, Problem, ProblemKind, ProblemSeverity as Severity};
use rollcall_registry::Impairment;

use super::{Examination, NodeReport, seconds};
use crate::limits::{MAX_LEARNER_ROUND_TRIP, MAX_VOTER_ROUND_TRIP};

/// A round trip is reported if it exceeds its limit by this factor, because it includes the time
/// that the nodes take to respond.
const ROUND_TRIP_TOLERANCE: f64 = 1.1;

/// Returns the findings about the nodes that are running.
pub(super) fn find(reports: &[NodeReport<'_>]) -> Vec<Problem> {
    let running: Vec<_> =
        reports.iter().filter(|report| report.examined.is_ok() && !loses_packets(report)).copied().collect();
    let about = |target| {
        let link = wrong_mtu(target, &running).or_else(|| link_down(target, &running));
        [unreachable(target, &running), link, distant(target, &running)]
    };
    running.iter().flat_map(about).flatten().collect()
}

/// Returns whether the node's readiness already names packet loss. Its connections then fail at random,
/// which is no evidence against a port or another node.
fn loses_packets(report: &NodeReport<'_>) -> bool {
    report.examined.is_ok_and(|Examination { answer, .. }| {
        let causes = [Impairment::Flapping, Impairment::LargePacketsLost];
        causes.iter().any(|cause| answer.readiness.contains(&cause.to_string()))
            && answer.peers.iter().any(|peer| peer.reachable)
    })
}

/// Returns whether any node reaches the peer port of `target`.
pub(super) fn is_reached(target: &NodeReport<'_>, reports: &[NodeReport<'_>]) -> bool {
    connections_to(target, reports).any(|(_, connection)| connection.reachable)
}

/// Returns the state of the connections from `source` to `target`.
fn connection<'a>(source: &NodeReport<'a>, target: &NodeReport<'_>) -> Option<&'a PeerConnection> {
    source.examined.ok()?.answer.peers.iter().find(|peer| peer.node == target.node.name)
}

fn connections_to<'a>(
    target: &NodeReport<'_>,
    sources: &[NodeReport<'a>],
) -> impl Iterator<Item = (NodeReport<'a>, &'a PeerConnection)> {
    sources.iter().filter_map(|source| Some((*source, connection(source, target)?)))
}

fn is_cut_off(node: &NodeReport<'_>, running: &[NodeReport<'_>]) -> bool {
    let outbound: Vec<_> = running.iter().filter_map(|target| connection(node, target)).collect();
    outbound.len() > 1 && outbound.iter().all(|connection| !connection.reachable)
}

fn names<'a>(sources: impl Iterator<Item = (NodeReport<'a>, &'a PeerConnection)>) -> Option<String> {
    let names: Vec<_> = sources.map(|(source, _)| source.node.name.as_str()).collect();
    (!names.is_empty()).then(|| names.join(", "))
}

fn finding(severity: Severity, node: &NodeReport<'_>, what: String, todo: &'static str) -> Problem {
    super::finding(ProblemKind::NodeNetwork, severity, Some(node.node), what, todo)
}

fn unreachable(target: &NodeReport<'_>, running: &[NodeReport<'_>]) -> Option<Problem> {
    let what = if is_cut_off(target, running) {
        "the node is running, but cut off from its peers: it cannot reach their peer ports".to_owned()
    } else {
        // A source that is cut off has its own finding.
        let failing = connections_to(target, running)
            .filter(|(source, connection)| !connection.reachable && !is_cut_off(source, running));
        let address = &target.node.peer_addr;
        format!("the node is running, but its peer port {address} cannot be reached from {}", names(failing)?)
    };
    let todo = "check firewalls, network policies, the peer certificates and `advertise_peer_addr`";
    Some(finding(Severity::Bad, target, what, todo))
}

/// Reports the loss of large packets that no node blames on itself, because most paths share it or only one
/// has it.
fn wrong_mtu(target: &NodeReport<'_>, running: &[NodeReport<'_>]) -> Option<Problem> {
    let failing = connections_to(target, running).filter(|(_, it)| it.large_packets_lost);
    let what = format!("small packets reach it from {}, but large packets are lost", names(failing)?);
    let todo = "lower the MTU of the nodes' interfaces to what the network between them carries";
    Some(finding(Severity::Bad, target, what, todo))
}

fn link_down(target: &NodeReport<'_>, running: &[NodeReport<'_>]) -> Option<Problem> {
    let failing = connections_to(target, running).filter(|(_, it)| it.reachable && !it.link_up);
    let what = format!("calls cannot be forwarded to it from {}: the link is down", names(failing)?);
    Some(finding(Severity::Bad, target, what, "the log of the forwarding node names the cause"))
}

/// Reports a node whose round trip to a voter exceeds the limit.
fn distant(node: &NodeReport<'_>, running: &[NodeReport<'_>]) -> Option<Problem> {
    let is_learner = |report: &NodeReport<'_>| report.node.role() == NodeRole::Learner;
    let voters = running.iter().filter(|report| !is_learner(report));
    // Report each pair of voters once.
    let (voter, round_trip) = voters
        .filter(|voter| is_learner(node) || voter.node.name < node.node.name)
        .filter_map(|voter| Some((voter, seconds(connection(node, voter)?.round_trip))))
        .max_by(|(_, one), (_, other)| one.total_cmp(other))?;
    let (limit, between, todo) = if is_learner(node) {
        (
            MAX_LEARNER_ROUND_TRIP,
            "for a learner",
            "move the node closer to the voters, or give its region a cluster",
        )
    } else {
        (MAX_VOTER_ROUND_TRIP, "between voters", "demote the distant voter, and set `never_votes` on it")
    };
    (round_trip > limit.as_secs_f64() * ROUND_TRIP_TOLERANCE).then(|| {
        let what = format!(
            "the round trip to {} takes {:.0} ms, but the limit {between} is {} ms",
            voter.node.name,
            round_trip * 1e3,
            limit.as_millis()
        );
        finding(Severity::Warning, node, what, todo)
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rollcall_proto::api::{ExamineNodeResponse, Node};

    use super::*;

    /// The round trip that marks a path that loses large packets.
    const WRONG_MTU: u64 = 7;

    #[test]
    fn mtu_that_is_wrong_on_all_nodes_is_named() {
        let found = found(|_, _| Some(WRONG_MTU));
        assert_eq!(found.iter().filter(|it| it.contains("large packets are lost")).count(), 4, "{found:?}");
    }

    /// Returns the findings for the voters n1 to n3 and the learner n4. `round_trip` returns the
    /// milliseconds from one node to another, or `None` if the peer port is unreachable.
    fn found(round_trip: impl Fn(u32, u32) -> Option<u64>) -> Vec<String> {
        found_with("", round_trip)
    }

    fn found_with(readiness_of_n2: &str, round_trip: impl Fn(u32, u32) -> Option<u64>) -> Vec<String> {
        let node = |number| Node {
            name: format!("n{number}"),
            peer_addr: format!("host{number}:7"),
            role: if number == 4 { NodeRole::Learner } else { NodeRole::Voter } as i32,
            ..Node::default()
        };
        let examination = |from| {
            let peers = (1..=4).filter(|to| *to != from).map(|to| PeerConnection {
                node: format!("n{to}"),
                reachable: round_trip(from, to).is_some(),
                link_up: round_trip(from, to).is_some(),
                large_packets_lost: round_trip(from, to) == Some(WRONG_MTU),
                round_trip: round_trip(from, to).and_then(|ms| Duration::from_millis(ms).try_into().ok()),
            });
            let readiness = if from == 2 { readiness_of_n2 } else { "" }.to_owned();
            Examination {
                answer: ExamineNodeResponse { peers: peers.collect(), readiness, ..Default::default() },
                ahead_s: 0.0,
            }
        };
        let nodes: Vec<_> = (1..=4).map(|number| (node(number), examination(number))).collect();
        let reports: Vec<_> = nodes.iter().map(|(node, it)| NodeReport { node, examined: Ok(it) }).collect();
        find(&reports).into_iter().map(|finding| finding.summary).collect()
    }

    #[test]
    fn lossy_node_is_no_evidence_against_a_port() {
        let round_trip = |from, to| ((from, to) != (2, 3)).then_some(1);
        assert_eq!(found(round_trip).len(), 1);
        assert_eq!(found_with(&Impairment::Flapping.to_string(), round_trip), [""; 0]);
    }

    #[test]
    fn blocked_port_and_isolation_are_blamed_on_the_right_node() {
        assert_eq!(
            found(|_, to| (to != 2).then_some(1)),
            ["n2: the node is running, but its peer port host2:7 cannot be reached from n1, n3, n4"]
        );
        assert_eq!(
            found(|from, to| (from != 2 && to != 2).then_some(1)),
            ["n2: the node is running, but cut off from its peers: it cannot reach their peer ports"]
        );
    }

    #[test]
    fn round_trips_are_reported_only_beyond_their_limits() {
        assert_eq!(found(|from, to| Some(if from == 4 || to == 4 { 303 } else { 152 })), [""; 0]);
        assert_eq!(
            found(|from, to| Some(if from.max(to) == 3 { 200 } else { 1 })),
            ["n3: the round trip to n2 takes 200 ms, but the limit between voters is 150 ms"]
        );
        assert_eq!(
            found(|from, to| Some(if from.max(to) == 4 { 400 } else { 1 })),
            ["n4: the round trip to n3 takes 400 ms, but the limit for a learner is 300 ms"]
        );
    }
}
