//! The interests (subscription filters) of local subscribers and of other nodes. The immutable
//! [`Directory`] that routes events is rebuilt from them after each change.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

use compact_str::CompactString;
use rollcall_registry::model::{ids::NodeId, policy::Share};
use thiserror::Error;

use super::{
    Claim, Interest, InterestId, NodeOutbox, Scope,
    directory::{Directory, Subscribers},
    mailbox::Mailbox,
    routing::{Holder, RoutingTable},
};
use crate::limits::SUBSCRIBERS;

/// The number of queues that are remembered after their last local member has left. Other nodes
/// stop sending events for such a queue within a round trip.
const DEPARTED_QUEUES: usize = 64;

/// The node or the namespace has reached its limit of subscribers.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum TooManySubscribers {
    /// All capacity is in use.
    #[error(
        "this node has reached its limit of {most} event subscribers; use another node",
        most = SUBSCRIBERS
    )]
    Node,
    /// The namespace has reached its quota or fair share.
    #[error(
        "namespace `{namespace}` has {used} event subscribers on this node, and its limit is {limit}; use another node, or have an \
         operator raise `quotas.subscribers` in the namespace's policy"
    )]
    Namespace {
        /// The subscriber's namespace.
        namespace: CompactString,
        /// The namespace's number of subscribers on this node.
        used: u64,
        /// The namespace's limit on this node.
        limit: u64,
    },
}

/// All registered interests, guarded by the hub's lock.
#[derive(Debug, Default)]
pub(super) struct Registrations {
    local: BTreeMap<Interest, (InterestId, Vec<Arc<Mailbox>>)>,
    nodes: BTreeMap<NodeId, (Arc<NodeOutbox>, Vec<Claim>)>,
    departed_queues: VecDeque<(InterestId, Arc<Interest>)>,
    last_id: u64,
}

/// The interest list that this node sends to other nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct WantedEvents {
    /// Incremented on each change.
    pub(crate) version: u64,
    pub(crate) claims: Vec<Claim>,
}

impl Registrations {
    /// Adds a local subscriber, within its namespace's `quota` or fair share.
    ///
    /// # Errors
    /// Fails if the node or the namespace has too many subscribers.
    pub(super) fn add(
        &mut self,
        interest: Interest,
        mailbox: Arc<Mailbox>,
        quota: Option<u64>,
    ) -> Result<(), TooManySubscribers> {
        let total_used = self.subscribers().map(|(_, count)| count).sum();
        if total_used >= SUBSCRIBERS as u64 {
            return Err(TooManySubscribers::Node);
        }
        let own = self.subscribers().filter(|(namespace, _)| **namespace == interest.namespace);
        let used = own.map(|(_, count)| count).sum();
        let share = Share { capacity: SUBSCRIBERS as u64, total_used, used, quota };
        if !share.allows(1) {
            let namespace = interest.namespace;
            return Err(TooManySubscribers::Namespace { namespace, used, limit: share.limit() });
        }
        self.insert(interest, mailbox);
        Ok(())
    }

    /// Replaces all taps, the node-local subscriptions that feed webhooks. They are limited by the
    /// number of webhooks, and do not count as subscribers.
    pub(super) fn set_taps(&mut self, taps: impl IntoIterator<Item = (Interest, Arc<Mailbox>)>) {
        self.local.retain(|interest, _| interest.scope != Scope::Node);
        for (interest, mailbox) in taps {
            self.insert(Interest { scope: Scope::Node, ..interest }, mailbox);
        }
    }

    /// Iterates over the namespace and subscriber count of each interest, sorted by namespace.
    pub(super) fn subscribers(&self) -> impl Iterator<Item = (&CompactString, u64)> {
        let subscribed = self.local.iter().filter(|(interest, _)| interest.scope == Scope::Cluster);
        subscribed.map(|(interest, (_, mailboxes))| (&interest.namespace, mailboxes.len() as u64))
    }

    fn insert(&mut self, interest: Interest, mailbox: Arc<Mailbox>) {
        let next = InterestId(self.last_id + 1);
        let (id, mailboxes) = self.local.entry(interest).or_insert_with(|| (next, Vec::new()));
        self.last_id = self.last_id.max(id.0);
        mailboxes.push(mailbox);
    }

    /// Removes a subscriber of this node.
    pub(super) fn remove(&mut self, interest: &Interest, mailbox: &Arc<Mailbox>) {
        let Some((id, mailboxes)) = self.local.get_mut(interest) else { return };
        mailboxes.retain(|known| !Arc::ptr_eq(known, mailbox));
        if !mailboxes.is_empty() {
            return;
        }
        if !interest.queue.is_empty() {
            self.departed_queues.truncate(DEPARTED_QUEUES - 1);
            self.departed_queues.push_front((*id, Arc::new(interest.clone())));
        }
        self.local.remove(interest);
    }

    /// Sets the interests of another node. The node's previous outbox, if it is a different one, is
    /// marked as replaced, and cannot be registered again.
    pub(super) fn set_node(&mut self, node: NodeId, outbox: Arc<NodeOutbox>, claims: Vec<Claim>) {
        if outbox.replaced.is_cancelled() {
            return;
        }
        if let Some((previous, _)) = self.nodes.insert(node, (Arc::clone(&outbox), claims))
            && !Arc::ptr_eq(&previous, &outbox)
        {
            previous.replaced.cancel();
        }
    }

    /// Removes a node's interests, unless a newer stream has replaced `outbox`.
    pub(super) fn remove_node(&mut self, node: NodeId, outbox: &Arc<NodeOutbox>) {
        if self.nodes.get(&node).is_some_and(|(known, _)| Arc::ptr_eq(known, outbox)) {
            self.nodes.remove(&node);
        }
    }

    /// Iterates over the mailboxes of all local interests with `scope`.
    pub(super) fn mailboxes(&self, scope: Scope) -> impl Iterator<Item = &Arc<Mailbox>> {
        let matching = self.local.iter().filter(move |(interest, _)| interest.scope == scope);
        matching.flat_map(|(_, (_, mailboxes))| mailboxes)
    }

    /// Returns the interests to advertise to other nodes.
    pub(super) fn wanted(&self) -> Vec<Claim> {
        self.claims().filter(|claim| claim.interest.scope == Scope::Cluster).collect()
    }

    fn claims(&self) -> impl Iterator<Item = Claim> {
        self.local.iter().map(|(interest, (id, mailboxes))| {
            let shares = !interest.queue.is_empty();
            let available = mailboxes.iter().filter(|mailbox| mailbox.is_available());
            let subscribers = if shares { u32::try_from(available.count()).unwrap_or(u32::MAX) } else { 1 };
            Claim { id: *id, interest: interest.clone(), subscribers }
        })
    }

    /// Builds the current directory. Round-robin starts at a random position, because every
    /// subscription rebuilds the directory. If that happened more often than events arrive, a fixed
    /// start would give all events to a queue's first member.
    pub(super) fn directory(&self) -> Directory {
        let local: Vec<_> = self.claims().map(|claim| (Holder::Local, claim)).collect();
        let there = self
            .nodes
            .iter()
            .flat_map(|(node, (_, claims))| claims.iter().map(move |claim| (Holder::Node(*node), claim)));
        let all = local.iter().map(|(holder, claim)| (*holder, claim)).chain(there);
        let subscribers = self.local.iter().map(|(interest, (id, mailboxes))| {
            (*id, Subscribers::new(!interest.queue.is_empty(), mailboxes.clone(), rand::random()))
        });
        Directory {
            wants_presence: all.clone().any(|(_, claim)| claim.interest.is_about_presence()),
            routes: RoutingTable::new(all, rand::random()),
            local: subscribers.collect(),
            departed_queues: self.departed_queues.clone(),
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
    use crate::events::mailbox::HubHandles;

    fn mailbox() -> Arc<Mailbox> {
        Arc::new(Mailbox::new(HubHandles::default()))
    }

    fn interest(topic: &str, queue: &str) -> Interest {
        Interest { topic: topic.into(), queue: queue.into(), ..Interest::default() }
    }

    fn wanted(registrations: &Registrations) -> Vec<(u64, String, u32)> {
        let claims = registrations.wanted();
        claims.into_iter().map(|it| (it.id.0, it.interest.topic.into(), it.subscribers)).collect()
    }

    #[test]
    fn interests_are_advertised_instead_of_individual_subscribers() {
        let mut registrations = Registrations::default();
        let mailboxes: Vec<_> = (0..5).map(|_| mailbox()).collect();
        for (mailbox, (topic, queue)) in
            mailboxes.iter().zip([("door", ""), ("door", ""), ("light", "q"), ("light", "q")])
        {
            assert_eq!(registrations.add(interest(topic, queue), Arc::clone(mailbox), None), Ok(()));
        }
        registrations.set_taps([(interest("", ""), Arc::clone(&mailboxes[4]))]);
        assert_eq!(wanted(&registrations), [(1, "door".into(), 1), (2, "light".into(), 2)]);

        registrations.remove(&interest("light", "q"), &mailboxes[2]);
        registrations.remove(&interest("door", ""), &mailboxes[0]);
        assert_eq!(wanted(&registrations), [(1, "door".into(), 1), (2, "light".into(), 1)]);
        registrations.remove(&interest("door", ""), &mailboxes[1]);
        assert_eq!(registrations.add(interest("door", ""), Arc::clone(&mailboxes[1]), None), Ok(()));
        assert_eq!(wanted(&registrations)[0].0, 4, "interest IDs should not be reused");
    }

    #[test]
    fn queue_reaches_all_subscribers_across_directory_rebuilds() {
        let mut registrations = Registrations::default();
        let mailboxes = [(); 2].map(|()| mailbox());
        for mailbox in &mailboxes {
            assert_eq!(registrations.add(interest("door", "q"), Arc::clone(mailbox), None), Ok(()));
        }
        let there = Claim { id: InterestId(7), interest: interest("door", "q"), subscribers: 1 };
        registrations.set_node(NodeId(2), Arc::new(NodeOutbox::new(&Default::default())), vec![there]);
        let mut elsewhere = 0;
        // The probability that one of three members receives none of these events is below 1 in
        // 10^17.
        for _ in 0..100 {
            let directory = registrations.directory();
            let listeners = directory.routes.listeners("", "door", &Profile::unknown(), |_| false);
            elsewhere += listeners.nodes.len();
            for id in listeners.local {
                assert_eq!(directory.local[&id].deliver(&Bytes::from_static(b"event").into()), 0);
            }
        }
        let context = Context::from_waker(Waker::noop());
        assert_eq!(mailboxes.map(|mailbox| mailbox.poll_next(&context).is_ready()), [true; 2]);
        assert!(elsewhere > 0);
    }

    #[test]
    fn namespace_subscribers_are_limited_by_quota_or_fair_share() {
        let mut registrations = Registrations::default();
        let of = |namespace: &str| Interest { namespace: namespace.into(), ..Interest::default() };
        let first = mailbox();
        assert_eq!(registrations.add(of("red"), Arc::clone(&first), None), Ok(()));
        registrations.set_taps([(of("red"), mailbox())]);
        let mut fill = |namespace, quota| loop {
            if let Err(refusal) = registrations.add(of(namespace), mailbox(), quota) {
                break refusal;
            }
        };
        let at = |namespace: &str, limit| TooManySubscribers::Namespace {
            namespace: namespace.into(),
            used: limit,
            limit,
        };
        assert_eq!(fill("red", None), at("red", 937));
        assert_eq!(fill("blue", Some(2)), at("blue", 2));
        assert_eq!(fill("green", Some(5_000)), TooManySubscribers::Node);
        registrations.remove(&of("red"), &first);
        registrations.remove(&of("red"), &first);
        assert_eq!(registrations.add(of("white"), mailbox(), None), Ok(()));
        assert_eq!(registrations.add(of("black"), mailbox(), None), Err(TooManySubscribers::Node));
    }

    #[test]
    fn closing_older_stream_keeps_newer_one() {
        let mut registrations = Registrations::default();
        let [older, newer] = [(); 2].map(|()| Arc::new(NodeOutbox::new(&Default::default())));
        registrations.set_node(NodeId(2), Arc::clone(&older), Vec::new());
        registrations.set_node(NodeId(2), Arc::clone(&newer), Vec::new());
        registrations.set_node(NodeId(2), Arc::clone(&older), Vec::new());
        registrations.set_node(NodeId(2), Arc::clone(&newer), Vec::new());
        assert_eq!([&older, &newer].map(|outbox| outbox.replaced.is_cancelled()), [true, false]);
        registrations.remove_node(NodeId(2), &older);
        assert!(registrations.directory().nodes.contains_key(&NodeId(2)));
        registrations.remove_node(NodeId(2), &newer);
        assert!(registrations.directory().nodes.is_empty());
    }
}
