//! Finds zones whose loss would break the quorum.

use std::collections::BTreeSet;

use rollcall_proto::api::{Node, NodeRole, Problem, ProblemKind, ProblemSeverity};

/// Reports nodes that lack a zone while others have one, and zones that hold so many voters that
/// the rest cannot form a quorum. Reports nothing if all nodes are in one zone or none has a zone.
pub(super) fn find(nodes: &[Node]) -> Vec<Problem> {
    let zones: BTreeSet<&str> = nodes.iter().map(|node| node.zone.as_str()).collect();
    if zones.len() < 2 {
        return Vec::new();
    }
    let warning = |node: Option<&Node>, what, advice| {
        super::finding(ProblemKind::Zones, ProblemSeverity::Warning, node, what, advice)
    };
    if zones.contains("") {
        let without = nodes.iter().filter(|node| node.zone.is_empty());
        let finding = |node: &Node| {
            let what = "has no zone, although other nodes have one".to_owned();
            warning(Some(node), what, "set `zone` on every node, so that voters are spread across zones")
        };
        return without.map(finding).collect();
    }
    let votes = |node: &&Node| matches!(node.role(), NodeRole::Leader | NodeRole::Voter);
    let voters: Vec<&str> = nodes.iter().filter(votes).map(|node| node.zone.as_str()).collect();
    let quorum = voters.len() / 2 + 1;
    let too_many = |zone: &str| {
        let lost = voters.iter().filter(|other| **other == zone).count();
        let what =
            format!("{zone} has {lost} of {} voters: losing this zone would lose the quorum", voters.len());
        let finding = || {
            warning(
                None,
                what,
                "run nodes in at least three zones, with a majority of the voters outside this one",
            )
        };
        // A cluster with a single voter is reported separately.
        (lost > 1 && voters.len() - lost < quorum).then(finding)
    };
    zones.into_iter().filter_map(too_many).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the findings for voters and one learner in the given zones.
    fn found(voters: &[&str], learner: &str) -> Vec<String> {
        let node = |number: usize, role: NodeRole, zone: &str| Node {
            name: format!("n{number}"),
            role: role as i32,
            zone: zone.to_owned(),
            ..Node::default()
        };
        let voters = (1..).zip(voters).map(|(number, zone)| node(number, NodeRole::Voter, zone));
        let nodes: Vec<Node> = voters.chain([node(9, NodeRole::Learner, learner)]).collect();
        find(&nodes).into_iter().map(|finding| finding.summary).collect()
    }

    #[test]
    fn zone_required_for_quorum_is_reported() {
        let needed = |what: &str| vec![format!("zones: {what}: losing this zone would lose the quorum")];
        assert_eq!(found(&["a", "b", "c"], "a"), [""; 0]);
        assert_eq!(found(&["a", "a", "b"], "b"), needed("a has 2 of 3 voters"));
        assert_eq!(found(&["a", "a", "a"], "b"), needed("a has 3 of 3 voters"));
        assert_eq!(found(&["a", "a", "b", "b", "c"], "c"), [""; 0]);
        assert_eq!(found(&["a", "a", "b", "b", "b"], "c"), needed("b has 3 of 5 voters"));
        assert_eq!(found(&["a"], "b"), [""; 0]);
    }

    #[test]
    fn missing_zone_is_reported_if_other_nodes_have_zones() {
        assert_eq!(found(&["a", "", "b"], "c"), ["n2: has no zone, although other nodes have one"]);
        assert_eq!(found(&["a", "a", "a"], "a"), [""; 0], "single-zone cluster should have no findings");
        assert_eq!(found(&["", "", ""], ""), [""; 0]);
    }
}
