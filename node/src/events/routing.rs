//! Decides who gets an event. Pure: interests and an event in, listeners out.

use std::{
    collections::{BTreeMap, HashMap},
    sync::atomic::{AtomicU64, Ordering},
};

use compact_str::CompactString;
use rollcall_registry::model::{ids::NodeId, profile::Profile};

use super::Interest;

/// Names an interest on the node whose subscribers have it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct InterestId(pub(crate) u64);

/// An interest that subscribers of one node have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Claim {
    pub(crate) id: InterestId,
    pub(crate) interest: Interest,
    /// How many of them share a queue; 1 without one.
    pub(crate) subscribers: u32,
}

/// A node with subscribers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Holder {
    /// This one.
    Here,
    /// Another one.
    Node(NodeId),
}

/// The interests that an event meets, by node.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Listeners {
    /// Of this node's subscribers.
    pub(super) here: Vec<InterestId>,
    /// Of other nodes'.
    pub(super) nodes: Vec<(NodeId, Vec<InterestId>)>,
}

impl Listeners {
    /// True if nobody wants the event.
    pub(super) fn is_empty(&self) -> bool {
        self.here.is_empty() && self.nodes.is_empty()
    }

    fn add(&mut self, claimed: &Claimed) {
        let Holder::Node(node) = claimed.holder else { return self.here.push(claimed.id) };
        match self.nodes.iter_mut().find(|(known, _)| *known == node) {
            Some((_, interests)) => interests.push(claimed.id),
            None => self.nodes.push((node, vec![claimed.id])),
        }
    }
}

/// All interests, by namespace and group. The group without a name stands for any.
#[derive(Debug, Default)]
pub(super) struct RoutingTable {
    namespaces: HashMap<CompactString, HashMap<CompactString, Vec<Route>>>,
}

/// An interest, and all nodes that have it.
#[derive(Debug)]
struct Route {
    interest: Interest,
    claimed: Vec<Claimed>,
    /// Counts the events of a queue, which its subscribers get by turns.
    turn: AtomicU64,
}

#[derive(Debug)]
struct Claimed {
    holder: Holder,
    id: InterestId,
    subscribers: u64,
}

impl RoutingTable {
    /// A table of the claims of all nodes. Its queues begin with this turn.
    pub(super) fn new<'a>(claims: impl IntoIterator<Item = (Holder, &'a Claim)>, turn: u32) -> Self {
        let mut by_interest: BTreeMap<&Interest, Vec<Claimed>> = BTreeMap::new();
        for (holder, claim) in claims {
            let claimed = Claimed { holder, id: claim.id, subscribers: claim.subscribers.max(1).into() };
            by_interest.entry(&claim.interest).or_default().push(claimed);
        }
        let mut table = Self::default();
        for (interest, claimed) in by_interest {
            let groups = table.namespaces.entry(interest.namespace.clone()).or_default();
            let route = Route { interest: interest.clone(), claimed, turn: AtomicU64::new(turn.into()) };
            groups.entry(interest.group.clone()).or_default().push(route);
        }
        table
    }

    /// Who gets an event of this topic, of a device with this profile.
    pub(super) fn listeners(&self, namespace: &str, topic: &str, device: &Profile) -> Listeners {
        let mut listeners = Listeners::default();
        let Some(groups) = self.namespaces.get(namespace) else { return listeners };
        let names = device.groups.iter().map(CompactString::as_str).chain([""]);
        let routes = names.filter_map(|group| groups.get(group)).flatten();
        for route in routes.filter(|route| route.interest.wants(topic, device)) {
            if route.interest.queue.is_empty() {
                route.claimed.iter().for_each(|claimed| listeners.add(claimed));
            } else if let Some(next) = route.next_in_turn() {
                listeners.add(next);
            }
        }
        listeners
    }
}

impl Route {
    /// The node whose turn it is: each as often as it has subscribers.
    fn next_in_turn(&self) -> Option<&Claimed> {
        let all: u64 = self.claimed.iter().map(|claimed| claimed.subscribers).sum();
        let mut turn = self.turn.fetch_add(1, Ordering::Relaxed).checked_rem(all)?;
        self.claimed.iter().find(|claimed| {
            let is_next = turn < claimed.subscribers;
            turn = turn.saturating_sub(claimed.subscribers);
            is_next
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(id: u64, interest: Interest, subscribers: u32) -> Claim {
        Claim { id: InterestId(id), interest, subscribers }
    }

    fn interest(group: &str, topic: &str, queue: &str) -> Interest {
        let [namespace, group, topic, queue] = ["default", group, topic, queue].map(CompactString::from);
        Interest { namespace, group, topic, queue, ..Interest::default() }
    }

    fn phone() -> Profile {
        Profile::new(["phones", "hz"], [("site", "hz1")], [], 1)
    }

    fn ids(listeners: &Listeners, node: u64) -> Vec<u64> {
        let of_node = listeners.nodes.iter().filter(|(id, _)| *id == NodeId(node));
        of_node.flat_map(|(_, interests)| interests).map(|id| id.0).collect()
    }

    #[test]
    fn each_node_gets_an_event_once_with_all_interests_that_it_meets() {
        let labelled = |value: &str| Interest {
            labels: vec![("site".into(), value.into())],
            ..interest("phones", "", "")
        };
        let claims = [
            (Holder::Node(NodeId(2)), claim(1, interest("phones", "door", ""), 1)),
            (Holder::Node(NodeId(2)), claim(2, interest("", "do*", ""), 1)),
            (Holder::Node(NodeId(2)), claim(3, interest("boards", "door", ""), 1)),
            (Holder::Node(NodeId(3)), claim(1, interest("phones", "light", ""), 1)),
            (Holder::Node(NodeId(4)), claim(7, labelled("hz1"), 1)),
            (Holder::Node(NodeId(5)), claim(7, labelled("hz2"), 1)),
            (Holder::Here, claim(9, interest("hz", "", ""), 1)),
        ];
        let table = RoutingTable::new(claims.iter().map(|(holder, claim)| (*holder, claim)), 0);
        let listeners = table.listeners("default", "door", &phone());
        assert_eq!(listeners.here, [InterestId(9)]);
        assert_eq!(listeners.nodes.len(), 2);
        assert_eq!((ids(&listeners, 2), ids(&listeners, 4)), (vec![1, 2], vec![7]));
        assert!(table.listeners("blue", "door", &phone()).is_empty());
        assert!(table.listeners("default", "light", &Profile::unknown()).is_empty());
    }

    #[test]
    fn a_queue_gives_each_event_to_one_node_by_the_number_of_its_subscribers() {
        let queue = || interest("phones", "door", "workers");
        let claims = [(Holder::Here, claim(1, queue(), 1)), (Holder::Node(NodeId(2)), claim(5, queue(), 3))];
        let table = RoutingTable::new(claims.iter().map(|(holder, claim)| (*holder, claim)), 0);
        let (mut here, mut there) = (0, 0);
        for _ in 0..400 {
            let listeners = table.listeners("default", "door", &phone());
            assert_eq!(listeners.here.len() + listeners.nodes.len(), 1);
            here += listeners.here.len();
            there += ids(&listeners, 2).len();
        }
        assert_eq!((here, there), (100, 300));
    }
}
