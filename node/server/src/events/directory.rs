//! An immutable snapshot of all subscriptions, used to route events. It is replaced as a whole when
//! subscriptions change.

use std::{
    collections::{HashMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use rollcall_registry::model::ids::NodeId;

use super::{
    EncodedEvent, Interest, InterestId, Loss, NodeOutbox,
    mailbox::Mailbox,
    routing::{Holder, RoutingTable},
};

/// The routing table, with the local mailboxes and node outboxes that it refers to.
#[derive(Debug, Default)]
pub(super) struct Directory {
    pub(super) routes: RoutingTable,
    pub(super) local: HashMap<InterestId, Subscribers>,
    pub(super) nodes: HashMap<NodeId, Arc<NodeOutbox>>,
    /// The queues whose last local member has recently left, with the IDs that they had.
    pub(super) departed_queues: VecDeque<(InterestId, Arc<Interest>)>,
    /// Whether any interest matches connect or disconnect events.
    pub(super) wants_presence: bool,
}

impl Directory {
    /// Returns whether the outbox of `node` is backlogged or missing.
    pub(super) fn is_backlogged(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_none_or(|outbox| outbox.is_backlogged())
    }

    /// Handles events for an interest that no longer has local subscribers. If the interest was a
    /// queue, the events are reported as lost to a remaining member.
    pub(super) fn lose_for_departed(&self, interest: InterestId, loss: Loss) {
        if let Some((_, queue)) = self.departed_queues.iter().find(|(known, _)| *known == interest) {
            self.lose_in_queue(queue, loss);
        }
    }

    /// Reports `loss` to one member of `queue`, on any node.
    pub(super) fn lose_in_queue(&self, queue: &Interest, loss: Loss) {
        if !loss.is_empty()
            && let Some(member) = self.routes.member_of(queue, |node| self.is_backlogged(node))
        {
            self.lose(member, loss);
        }
    }

    /// Reports `loss` to the subscribers with `interest` on `holder`.
    pub(super) fn lose(&self, (holder, interest): (Holder, InterestId), loss: Loss) {
        match holder {
            Holder::Local => {
                if let Some(subscribers) = self.local.get(&interest) {
                    subscribers.lose(loss);
                }
            }
            Holder::Node(node) => {
                if let Some(outbox) = self.nodes.get(&node) {
                    outbox.lose(interest, loss);
                }
            }
        }
    }
}

/// The local subscribers that share one interest.
#[derive(Debug)]
pub(super) struct Subscribers {
    /// Whether they form a queue, in which each event goes to only one member.
    share: bool,
    mailboxes: Vec<Arc<Mailbox>>,
    turn: AtomicUsize,
}

impl Subscribers {
    /// Creates a set of subscribers. If they form a queue, `turn` is its initial round-robin
    /// position.
    pub(super) fn new(share: bool, mailboxes: Vec<Arc<Mailbox>>, turn: u32) -> Self {
        Self { share, mailboxes, turn: AtomicUsize::new(turn as usize) }
    }

    /// Returns whether each event goes to more than one subscriber.
    pub(super) fn fans_out(&self) -> bool {
        !self.share && self.mailboxes.len() > 1
    }

    /// Delivers an event, and returns the number of subscribers that lost it.
    pub(super) fn deliver(&self, event: &EncodedEvent) -> u64 {
        if self.share {
            if self.by_turns().any(|mailbox| mailbox.offer(event)) {
                return 0;
            }
            return self.lose(Loss::of(1));
        }
        let mut lost = 0;
        for full in self.mailboxes.iter().filter(|mailbox| !mailbox.offer(event)) {
            full.lose(Loss::of(1));
            lost += 1;
        }
        lost
    }

    /// Reports `loss` to each subscriber, or to one member of a queue. Returns the sum of the reported
    /// counts.
    pub(super) fn lose(&self, loss: Loss) -> u64 {
        if self.share {
            self.by_turns().take(1).for_each(|mailbox| mailbox.lose(loss));
            return loss.events;
        }
        self.mailboxes.iter().for_each(|mailbox| mailbox.lose(loss));
        self.mailboxes.len() as u64 * loss.events
    }

    /// Iterates over a queue's members in round-robin order: first the available members, and then
    /// all members as a fallback.
    fn by_turns(&self) -> impl Iterator<Item = &Arc<Mailbox>> {
        let first = self.turn.fetch_add(1, Ordering::Relaxed) % self.mailboxes.len().max(1);
        let all = self.mailboxes.iter().cycle().skip(first).take(self.mailboxes.len());
        all.clone().filter(|mailbox| mailbox.is_available()).chain(all)
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Poll, Waker};

    use bytes::Bytes;

    use super::*;
    use crate::{
        events::{Delivery, mailbox::HubHandles},
        limits::SUBSCRIBER_EVENTS,
    };

    /// Drains a mailbox, and returns the numbers of delivered and lost events.
    fn read(mailbox: &Mailbox) -> (usize, u64) {
        let (mut events, mut lost) = (0, 0);
        while let Poll::Ready(Delivery { event, lost: more, .. }) =
            mailbox.poll_next(&Context::from_waker(Waker::noop()))
        {
            events += event.iter().len();
            lost += more;
        }
        (events, lost)
    }

    #[test]
    fn each_event_is_delivered_or_reported_lost() {
        let mailboxes = [(); 2].map(|()| Arc::new(Mailbox::new(HubHandles::default())));
        let subscribers = Subscribers::new(false, mailboxes.to_vec(), 0);
        let event = EncodedEvent::from(Bytes::from_static(b"event"));
        let mut lost = 0;
        for _ in 0..SUBSCRIBER_EVENTS + 10 {
            lost += subscribers.deliver(&event);
            // Only the first subscriber reads.
            assert_eq!(read(&mailboxes[0]), (1, 0));
        }
        assert_eq!((lost, read(&mailboxes[1])), (10, (SUBSCRIBER_EVENTS, 10)));
        assert_eq!(subscribers.lose(Loss::of(3)), 6);
        assert_eq!(mailboxes.map(|mailbox| read(&mailbox)), [(0, 3); 2]);
    }

    #[test]
    fn queue_skips_subscriber_with_full_mailbox() {
        let mailboxes = [(); 3].map(|()| Arc::new(Mailbox::new(HubHandles::default())));
        let subscribers = Subscribers::new(true, mailboxes.to_vec(), 0);
        let event = EncodedEvent::from(Bytes::from_static(b"event"));
        for _ in 0..30 {
            assert_eq!(subscribers.deliver(&event), 0);
        }
        assert_eq!(mailboxes.each_ref().map(|mailbox| read(mailbox)), [(10, 0); 3]);
        while mailboxes[0].offer(&event) {}
        assert_eq!((0..30).map(|_| subscribers.deliver(&event)).sum::<u64>(), 0);
        assert_eq!(read(&mailboxes[1]).0 + read(&mailboxes[2]).0, 30);
    }
}
