//! Decides whether a node without a cluster should join an existing cluster, found (create) a new
//! one, or wait. Free of I/O.
//!
//! The node polls every address in its join list. If any peer belongs to a cluster, the node joins
//! it. Otherwise, once the expected number of nodes respond, the node with the lowest name proposes
//! a new cluster.
//!
//! Each founding member durably consents to at most one proposal, and founding requires unanimous
//! consent, so two proposals can never both succeed. In the worst case none succeeds, and the nodes
//! log the reason. The proposal includes the cluster's token key, so any founding member can write
//! the first entry if the proposer fails.

use std::collections::BTreeMap;

use crate::model::{
    feature_level::FeatureLevel,
    ids::{ClusterId, NodeId, StorageId},
    node::Addresses,
};

/// A node's response to the `Describe` RPC.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerDescription {
    pub name: String,
    /// The id of the node's data directory.
    pub storage: StorageId,
    pub addresses: Addresses,
    /// The node's cluster and node id, once that cluster has been founded.
    pub member_of: Option<(ClusterId, NodeId)>,
    /// The candidate whose proposal the node has consented to. Cleared once the cluster is founded.
    pub consented_to: Option<String>,
    /// The newest level that the node supports, or 0 if it did not report one.
    pub feature_level: FeatureLevel,
}

/// The next action of a bootstrapping node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BootstrapStep {
    /// A cluster exists. Send a join request to its members, in order.
    Join {
        /// Peer addresses.
        addresses: Vec<String>,
    },
    /// Propose a new cluster with these members, which are sorted by name. All of them responded
    /// and none belongs to a cluster.
    Propose(Vec<PeerDescription>),
    /// Poll again later. The string is the reason to log.
    Wait(String),
    /// Fail with this reason.
    Stop(String),
}

/// Chooses the next step from one round of `Describe` responses.
///
/// `answers` has one element per address in the join list, in order, with `None` for an address
/// that did not respond. `expect` is the number of founding members; if it is 0, this node never
/// founds a cluster.
pub fn next_step(
    me: &PeerDescription,
    expect: usize,
    answers: &[(String, Option<PeerDescription>)],
) -> BootstrapStep {
    let others = answers.iter().filter_map(|(address, answer)| answer.as_ref().map(|it| (address, it)));
    let belonging = others.clone().filter(|(_, it)| it.member_of.is_some());
    let addresses: Vec<_> = belonging.map(|(address, _)| address.clone()).collect();
    if !addresses.is_empty() {
        return BootstrapStep::Join { addresses };
    }
    if expect == 0 {
        return BootstrapStep::Wait("no node in the join list belongs to a cluster yet".to_owned());
    }
    let mut members: BTreeMap<&str, &PeerDescription> = BTreeMap::new();
    for (address, answer) in others {
        if let Some(duplicate) = members.insert(&answer.name, answer)
            && duplicate.storage != answer.storage
        {
            return BootstrapStep::Stop(format!(
                "{address} has the same name as another node: {}",
                answer.name
            ));
        }
    }
    match members.get(me.name.as_str()) {
        Some(found) if found.storage != me.storage => {
            return BootstrapStep::Stop(format!(
                "another node in the join list has this node's name: {}",
                me.name
            ));
        }
        _ if members.len() < expect => {
            let unreachable_peers =
                answers.iter().filter(|(_, answer)| answer.is_none()).map(|(address, _)| address.as_str());
            let unreachable_peers = unreachable_peers.collect::<Vec<_>>().join(", ");
            return BootstrapStep::Wait(format!(
                "{} of {expect} nodes are reachable; no response from {unreachable_peers}",
                members.len()
            ));
        }
        None => {
            return BootstrapStep::Wait(
                "this node is not in its own join list; waiting for the others to found the cluster"
                    .to_owned(),
            );
        }
        Some(_) => {}
    }
    if let Some(candidate) = me.consented_to.as_deref().filter(|candidate| *candidate != me.name) {
        return BootstrapStep::Wait(format!(
            "accepted the proposal of {candidate}; waiting for it to found the cluster"
        ));
    }
    // Wait if another node has consented to a proposal but this node has not. Either this node was
    // not asked, or it has since lost its data directory.
    let earlier = members.values().find(|it| it.name != me.name && it.consented_to.is_some());
    if let (None, Some(earlier)) = (&me.consented_to, earlier) {
        let candidate = earlier.consented_to.as_deref().unwrap_or_default();
        return BootstrapStep::Wait(format!(
            "{} has accepted a proposal by {candidate}; waiting for it to found the cluster. If this \
             persists, empty the data directories of all founding nodes and restart them",
            earlier.name
        ));
    }
    match members.first_key_value() {
        Some((first, _)) if *first == me.name => {
            BootstrapStep::Propose(members.into_values().cloned().collect())
        }
        Some((first, _)) => BootstrapStep::Wait(format!(
            "all {expect} nodes are reachable; waiting for {first} to found the cluster"
        )),
        None => BootstrapStep::Wait("no node in the join list responded".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn empty(name: &str) -> PeerDescription {
        PeerDescription {
            name: name.to_owned(),
            storage: StorageId(name.bytes().map(u128::from).sum()),
            addresses: Addresses::default(),
            member_of: None,
            consented_to: None,
            feature_level: FeatureLevel::NEWEST,
        }
    }

    fn answers(of: &[Option<PeerDescription>]) -> Vec<(String, Option<PeerDescription>)> {
        (1..).zip(of).map(|(at, answer)| (format!("h{at}:7402"), answer.clone())).collect()
    }

    #[test]
    fn node_joins_existing_member_instead_of_bootstrapping() {
        let member = PeerDescription { member_of: Some((ClusterId(9), NodeId(1))), ..empty("n2") };
        let seen = answers(&[Some(empty("n1")), Some(member), Some(empty("n3"))]);
        assert_eq!(
            next_step(&empty("n1"), 3, &seen),
            BootstrapStep::Join { addresses: vec!["h2:7402".to_owned()] }
        );
    }

    #[test]
    fn lowest_name_proposes_when_all_peers_are_empty() {
        let seen = answers(&[Some(empty("n3")), Some(empty("n1")), Some(empty("n2"))]);
        let BootstrapStep::Propose(members) = next_step(&empty("n1"), 3, &seen) else {
            panic!("n1 should propose a cluster")
        };
        assert_eq!(members.iter().map(|it| it.name.as_str()).collect::<Vec<_>>(), ["n1", "n2", "n3"]);
        assert!(matches!(next_step(&empty("n2"), 3, &seen), BootstrapStep::Wait(_)));
    }

    #[test]
    fn bootstrap_waits_for_unreachable_peer() {
        let seen = answers(&[Some(empty("n1")), None, Some(empty("n3"))]);
        let BootstrapStep::Wait(reason) = next_step(&empty("n1"), 3, &seen) else { panic!("n1 should wait") };
        assert!(reason.contains("h2:7402"), "{reason}");
    }

    #[test]
    fn node_outside_bootstrap_list_never_proposes() {
        let seen = answers(&[Some(empty("n1")), Some(empty("n2")), Some(empty("n3"))]);
        assert!(matches!(next_step(&empty("n0"), 3, &seen), BootstrapStep::Wait(_)));
        assert!(matches!(next_step(&empty("n1"), 0, &seen), BootstrapStep::Wait(_)));
    }

    #[test]
    fn node_that_accepted_another_proposal_never_proposes() {
        let me = PeerDescription { consented_to: Some("n0".to_owned()), ..empty("n1") };
        let seen = answers(&[Some(me.clone()), Some(empty("n2")), Some(empty("n3"))]);
        assert!(matches!(next_step(&me, 3, &seen), BootstrapStep::Wait(_)));
    }

    #[test]
    fn wiped_node_does_not_propose_again_after_peers_accepted() {
        let other = PeerDescription { consented_to: Some("n1".to_owned()), ..empty("n2") };
        let seen = answers(&[Some(empty("n1")), Some(other), Some(empty("n3"))]);
        let BootstrapStep::Wait(reason) = next_step(&empty("n1"), 3, &seen) else { panic!("n1 should wait") };
        assert!(reason.contains("n2 has accepted a proposal by n1"), "{reason}");
    }

    #[test]
    fn duplicate_node_name_aborts_bootstrap() {
        let duplicate = PeerDescription { storage: StorageId(1), ..empty("n1") };
        let seen = answers(&[Some(empty("n1")), Some(duplicate), Some(empty("n3"))]);
        assert!(matches!(next_step(&empty("n1"), 3, &seen), BootstrapStep::Stop(_)));
    }
}
