//! Matches events against interests, which are the filters of subscribers. Subscribers that share a
//! queue receive each event only once among them, so this module also selects one node for each
//! event of a queue.

use std::{
    collections::{BTreeMap, HashMap},
    slice,
    sync::atomic::{AtomicU64, Ordering},
};

use compact_str::CompactString;
use rollcall_registry::model::{ids::NodeId, profile::Profile};
use rollcall_router::DroppedEvents;
use rollcall_session::RESERVED_TOPICS;
use smallvec::SmallVec;

use super::{Interest, Loss};

/// Identifies an interest. Unique only within the node that registered the interest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct InterestId(pub(crate) u64);

/// An interest of one node's subscribers, as advertised to the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Claim {
    pub(crate) id: InterestId,
    pub(crate) interest: Interest,
    /// The number of available queue members, or 1 if the interest has no queue.
    pub(crate) subscribers: u32,
}

/// A node with subscribers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Holder {
    /// This node.
    Local,
    /// Another node.
    Node(NodeId),
}

/// The interests that match an event, by node. It is built for each event, so typical sizes are
/// stored inline.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Listeners {
    /// The interests of local subscribers.
    pub(super) local: SmallVec<[InterestId; 4]>,
    /// The interests of other nodes.
    pub(super) nodes: SmallVec<[(NodeId, Vec<InterestId>); 4]>,
}

impl Listeners {
    pub(super) fn is_empty(&self) -> bool {
        self.local.is_empty() && self.nodes.is_empty()
    }

    fn add(&mut self, claimed: &Claimed) {
        let Holder::Node(node) = claimed.holder else { return self.local.push(claimed.id) };
        match self.nodes.iter_mut().find(|(known, _)| *known == node) {
            Some((_, interests)) => interests.push(claimed.id),
            None => self.nodes.push((node, vec![claimed.id])),
        }
    }
}

/// All interests, indexed by namespace and group. The empty group name matches any group.
#[derive(Debug, Default)]
pub(super) struct RoutingTable {
    namespaces: HashMap<CompactString, HashMap<CompactString, Vec<Route>>>,
}

/// An interest, and all nodes that have it.
#[derive(Debug)]
struct Route {
    interest: Interest,
    claimed: Vec<Claimed>,
    /// The round-robin counter of a queue.
    turn: AtomicU64,
}

#[derive(Debug)]
struct Claimed {
    holder: Holder,
    id: InterestId,
    subscribers: u64,
}

impl RoutingTable {
    /// Builds the table from the claims of all nodes. `turn` is the initial round-robin position of
    /// its queues.
    pub(super) fn new<'a>(claims: impl IntoIterator<Item = (Holder, &'a Claim)>, turn: u32) -> Self {
        let mut by_interest: BTreeMap<&Interest, Vec<Claimed>> = BTreeMap::new();
        for (holder, claim) in claims {
            let claimed = Claimed { holder, id: claim.id, subscribers: claim.subscribers.into() };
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

    /// Returns the receivers of an event with `topic` from `device`. Queues avoid the nodes for
    /// which `is_backlogged` returns `true`.
    pub(super) fn listeners(
        &self,
        namespace: &str,
        topic: &str,
        device: &Profile,
        is_backlogged: impl Fn(NodeId) -> bool,
    ) -> Listeners {
        let mut listeners = Listeners::default();
        for route in self.routes(namespace, device) {
            if route.interest.is_about(topic) && route.interest.includes(device) {
                route.receivers(&is_backlogged).iter().for_each(|claimed| listeners.add(claimed));
            }
        }
        listeners
    }

    /// Returns the interests that would have received the `dropped` events, each with its number of
    /// lost events. Events whose topic was not recorded count as lost for every topic filter,
    /// except for filters on the built-in topics, which devices cannot emit.
    pub(super) fn losers(
        &self,
        dropped: &DroppedEvents,
        is_backlogged: impl Fn(NodeId) -> bool,
    ) -> Vec<((Holder, InterestId), Loss)> {
        let mut losers = Vec::new();
        for route in self.routes(&dropped.device.namespace, &dropped.profile) {
            let interest = &route.interest;
            if interest.topic.starts_with(RESERVED_TOPICS) || !interest.includes(&dropped.profile) {
                continue;
            }
            let matching = dropped.by_topic.iter().filter(|(topic, _)| interest.is_about(topic));
            let events = dropped.other_topics + matching.map(|(_, events)| events).sum::<u64>();
            let loss = Loss { events, has_gap: dropped.has_gap };
            if !loss.is_empty() {
                let receivers = route.receivers(&is_backlogged).iter();
                losers.extend(receivers.map(|claimed| ((claimed.holder, claimed.id), loss)));
            }
        }
        losers
    }

    /// Selects a node that has a member of `queue`.
    pub(super) fn member_of(
        &self,
        queue: &Interest,
        is_backlogged: impl Fn(NodeId) -> bool,
    ) -> Option<(Holder, InterestId)> {
        let routes = self.namespaces.get(&queue.namespace)?.get(&queue.group)?;
        let claimed = routes.iter().find(|route| route.interest == *queue)?.next_in_turn(is_backlogged)?;
        Some((claimed.holder, claimed.id))
    }

    /// Returns the routes for each of the device's groups, and the routes that match any group.
    fn routes<'a>(
        &'a self,
        namespace: &str,
        device: &'a Profile,
    ) -> impl Iterator<Item = &'a Route> + use<'a> {
        let groups = self.namespaces.get(namespace);
        let names = device.groups.iter().map(CompactString::as_str).chain([""]);
        names.filter_map(move |group| groups?.get(group)).flatten()
    }
}

impl Route {
    /// The nodes that get the next event: all of them, or one for a queue.
    fn receivers(&self, is_backlogged: impl Fn(NodeId) -> bool) -> &[Claimed] {
        if self.interest.queue.is_empty() || self.claimed.len() == 1 {
            return &self.claimed;
        }
        self.next_in_turn(is_backlogged).map_or(&[], slice::from_ref)
    }

    /// Selects the next node by round-robin, weighted by its number of available members. If no
    /// node has an available member, all nodes have equal weight.
    fn next_in_turn(&self, is_backlogged: impl Fn(NodeId) -> bool) -> Option<&Claimed> {
        let weight = |claimed: &Claimed| match claimed.holder {
            Holder::Node(node) if is_backlogged(node) => 0,
            Holder::Node(_) | Holder::Local => claimed.subscribers,
        };
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        let by_weight = turn.checked_rem(self.claimed.iter().map(weight).sum()).and_then(|mut turn| {
            self.claimed.iter().find(|claimed| {
                let weight = weight(claimed);
                let is_next = turn < weight;
                turn = turn.saturating_sub(weight);
                is_next
            })
        });
        by_weight.or_else(|| self.claimed.get((turn as usize).checked_rem(self.claimed.len())?))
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
    fn event_is_routed_once_per_node_with_matching_interests() {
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
            (Holder::Local, claim(9, interest("hz", "", ""), 1)),
        ];
        let table = RoutingTable::new(claims.iter().map(|(holder, claim)| (*holder, claim)), 0);
        let listeners = table.listeners("default", "door", &phone(), |_| false);
        assert_eq!(listeners.local[..], [InterestId(9)]);
        assert_eq!(listeners.nodes.len(), 2);
        assert_eq!((ids(&listeners, 2), ids(&listeners, 4)), (vec![1, 2], vec![7]));
        assert!(table.listeners("blue", "door", &phone(), |_| false).is_empty());
        assert!(table.listeners("default", "light", &Profile::unknown(), |_| false).is_empty());
    }

    #[test]
    fn queue_weights_nodes_by_subscriber_count() {
        let queue = || interest("phones", "door", "workers");
        let claims = [(Holder::Local, claim(1, queue(), 1)), (Holder::Node(NodeId(2)), claim(5, queue(), 3))];
        let table = RoutingTable::new(claims.iter().map(|(holder, claim)| (*holder, claim)), 0);
        let (mut local, mut there) = (0, 0);
        for _ in 0..400 {
            let listeners = table.listeners("default", "door", &phone(), |_| false);
            assert_eq!(listeners.local.len() + listeners.nodes.len(), 1);
            local += listeners.local.len();
            there += ids(&listeners, 2).len();
        }
        assert_eq!((local, there), (100, 300));
    }

    #[test]
    fn queue_prefers_nodes_with_available_members() {
        let shares = |members: [u32; 2], backlogged: u64| {
            let claims = members.map(|members| claim(1, interest("phones", "door", "workers"), members));
            let table =
                RoutingTable::new([2, 3].map(|id| Holder::Node(NodeId(id))).into_iter().zip(&claims), 0);
            let next = || table.listeners("default", "door", &phone(), |node| node == NodeId(backlogged));
            let events: Vec<_> = (0..10).map(|_| next()).collect();
            [2, 3].map(|node| events.iter().map(|listeners| ids(listeners, node).len()).sum::<usize>())
        };
        assert_eq!(shares([0, 1], 0), [0, 10]);
        assert_eq!(shares([1, 4], 3), [10, 0]);
        assert_eq!(shares([0, 0], 0), [5, 5]);
    }
}
