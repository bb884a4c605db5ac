//! Who has which interests, on this node and on others. The directory that events are routed by is made of it.

use std::{collections::BTreeMap, sync::Arc};

use rollcall_registry::model::ids::NodeId;

use super::{
    Claim, Interest, InterestId, NodeOutbox, Scope,
    directory::{Directory, Subscribers},
    mailbox::Mailbox,
    routing::{Holder, RoutingTable},
};
use crate::limits::SUBSCRIBERS;

/// All interests. Changed under the hub's lock.
#[derive(Debug, Default)]
pub(super) struct Registrations {
    here: BTreeMap<Interest, (InterestId, Vec<Arc<Mailbox>>)>,
    nodes: BTreeMap<NodeId, (Arc<NodeOutbox>, Vec<Claim>)>,
    last_id: u64,
}

/// What this node's subscribers want from other nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct WantedEvents {
    /// Rises with each change.
    pub(crate) version: u64,
    pub(crate) claims: Vec<Claim>,
}

impl Registrations {
    /// Adds a subscriber of this node. `false`: there are too many. The taps of the node itself, which have a scope of their own, and
    /// other subscribers do not take each other's room.
    pub(super) fn add(&mut self, interest: Interest, mailbox: Arc<Mailbox>) -> bool {
        let alike = self.here.iter().filter(|(known, _)| known.scope == interest.scope);
        if alike.map(|(_, (_, mailboxes))| mailboxes.len()).sum::<usize>() >= SUBSCRIBERS {
            return false;
        }
        let next = InterestId(self.last_id + 1);
        let (id, mailboxes) = self.here.entry(interest).or_insert_with(|| (next, Vec::new()));
        self.last_id = self.last_id.max(id.0);
        mailboxes.push(mailbox);
        true
    }

    /// Removes a subscriber of this node.
    pub(super) fn remove(&mut self, interest: &Interest, mailbox: &Arc<Mailbox>) {
        let Some((_, mailboxes)) = self.here.get_mut(interest) else { return };
        mailboxes.retain(|known| !Arc::ptr_eq(known, mailbox));
        if mailboxes.is_empty() {
            self.here.remove(interest);
        }
    }

    /// Another node wants events. Its former stream, if there is one, gets none from now on.
    pub(super) fn set_node(&mut self, node: NodeId, outbox: Arc<NodeOutbox>, claims: Vec<Claim>) {
        self.nodes.insert(node, (outbox, claims));
    }

    /// The stream to another node has ended.
    pub(super) fn remove_node(&mut self, node: NodeId, outbox: &Arc<NodeOutbox>) {
        if self.nodes.get(&node).is_some_and(|(known, _)| Arc::ptr_eq(known, outbox)) {
            self.nodes.remove(&node);
        }
    }

    /// What other nodes are to be told.
    pub(super) fn wanted(&self) -> Vec<Claim> {
        self.claims().filter(|claim| claim.interest.scope == Scope::Cluster).collect()
    }

    fn claims(&self) -> impl Iterator<Item = Claim> {
        self.here.iter().map(|(interest, (id, mailboxes))| {
            let shares = !interest.queue.is_empty();
            let subscribers = if shares { u32::try_from(mailboxes.len()).unwrap_or(u32::MAX) } else { 1 };
            Claim { id: *id, interest: interest.clone(), subscribers }
        })
    }

    /// The directory as of now. Its turns begin by chance: each subscription makes a new one, and where that happens more often than
    /// events come, the first subscriber of a queue would get them all.
    pub(super) fn directory(&self) -> Directory {
        let here: Vec<_> = self.claims().map(|claim| (Holder::Here, claim)).collect();
        let there = self
            .nodes
            .iter()
            .flat_map(|(node, (_, claims))| claims.iter().map(move |claim| (Holder::Node(*node), claim)));
        let all = here.iter().map(|(holder, claim)| (*holder, claim)).chain(there);
        let subscribers = self.here.iter().map(|(interest, (id, mailboxes))| {
            (*id, Subscribers::new(!interest.queue.is_empty(), mailboxes.clone(), rand::random()))
        });
        Directory {
            wants_presence: all.clone().any(|(_, claim)| claim.interest.is_about_presence()),
            routes: RoutingTable::new(all, rand::random()),
            here: subscribers.collect(),
            nodes: self.nodes.iter().map(|(node, (outbox, _))| (*node, Arc::clone(outbox))).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};

    use bytes::Bytes;
    use rollcall_registry::model::profile::Profile;

    use super::*;

    fn interest(topic: &str, queue: &str) -> Interest {
        Interest { topic: topic.into(), queue: queue.into(), ..Interest::default() }
    }

    fn wanted(registrations: &Registrations) -> Vec<(u64, String, u32)> {
        let claims = registrations.wanted();
        claims.into_iter().map(|it| (it.id.0, it.interest.topic.into(), it.subscribers)).collect()
    }

    #[test]
    fn other_nodes_are_told_of_interests_and_not_of_subscribers() {
        let mut registrations = Registrations::default();
        let mailboxes: Vec<_> = (0..5).map(|_| Arc::new(Mailbox::new())).collect();
        for (mailbox, (topic, queue)) in
            mailboxes.iter().zip([("door", ""), ("door", ""), ("light", "q"), ("light", "q")])
        {
            assert!(registrations.add(interest(topic, queue), Arc::clone(mailbox)));
        }
        let tap = Interest { scope: Scope::Node, ..interest("", "") };
        assert!(registrations.add(tap, Arc::clone(&mailboxes[4])));
        assert_eq!(wanted(&registrations), [(1, "door".into(), 1), (2, "light".into(), 2)]);

        registrations.remove(&interest("light", "q"), &mailboxes[2]);
        registrations.remove(&interest("door", ""), &mailboxes[0]);
        assert_eq!(wanted(&registrations), [(1, "door".into(), 1), (2, "light".into(), 1)]);
        registrations.remove(&interest("door", ""), &mailboxes[1]);
        assert!(registrations.add(interest("door", ""), Arc::clone(&mailboxes[1])));
        assert_eq!(wanted(&registrations)[0].0, 4, "an id is never used twice");
    }

    #[test]
    fn each_subscriber_of_a_queue_gets_events_though_the_directory_is_new_for_each() {
        let mut registrations = Registrations::default();
        let mailboxes = [(); 2].map(|()| Arc::new(Mailbox::new()));
        for mailbox in &mailboxes {
            assert!(registrations.add(interest("door", "q"), Arc::clone(mailbox)));
        }
        let there = Claim { id: InterestId(7), interest: interest("door", "q"), subscribers: 1 };
        registrations.set_node(NodeId(2), Arc::new(NodeOutbox::new()), vec![there]);
        let mut elsewhere = 0;
        // That one of three gets none of these by chance is less likely than 1 in 10^17.
        for _ in 0..100 {
            let directory = registrations.directory();
            let listeners = directory.routes.listeners("", "door", &Profile::unknown());
            elsewhere += listeners.nodes.len();
            for id in listeners.here {
                assert_eq!(directory.here[&id].deliver(&Bytes::from_static(b"event")), 0);
            }
        }
        let context = Context::from_waker(Waker::noop());
        assert_eq!(mailboxes.map(|mailbox| mailbox.poll_next(&context).is_ready()), [true; 2]);
        assert!(elsewhere > 0);
    }

    #[test]
    fn subscribers_are_bounded_and_leave_room_when_they_go() {
        let mut registrations = Registrations::default();
        let first = Arc::new(Mailbox::new());
        assert!(registrations.add(interest("", ""), Arc::clone(&first)));
        while registrations.add(interest("", ""), Arc::new(Mailbox::new())) {}
        registrations.remove(&interest("", ""), &first);
        registrations.remove(&interest("", ""), &first);
        assert!(registrations.add(interest("", ""), Arc::clone(&first)));
        assert!(!registrations.add(interest("", ""), Arc::clone(&first)));
        assert!(registrations.add(Interest { scope: Scope::Node, ..interest("", "") }, first), "a webhook");
    }

    #[test]
    fn the_end_of_an_older_stream_does_not_end_the_newer_one() {
        let mut registrations = Registrations::default();
        let [older, newer] = [(); 2].map(|()| Arc::new(NodeOutbox::new()));
        registrations.set_node(NodeId(2), Arc::clone(&older), Vec::new());
        registrations.set_node(NodeId(2), Arc::clone(&newer), Vec::new());
        registrations.remove_node(NodeId(2), &older);
        assert!(registrations.directory().nodes.contains_key(&NodeId(2)));
        registrations.remove_node(NodeId(2), &newer);
        assert!(registrations.directory().nodes.is_empty());
    }
}
