//! Buffers the events to relay to another node, and counts the events that are dropped instead.
//!
//! An interest is a subscription filter of that node's subscribers. Losses are counted per
//! interest, so that the node can report them to the affected subscribers.

use std::{
    collections::BTreeMap,
    mem,
    task::{Context, Poll, Waker},
};

use bytes::Bytes;
use parking_lot::Mutex;
use rollcall_transport::MemoryBudget;
use tokio_util::sync::CancellationToken;

use super::{
    InterestId, Loss,
    buffer::{Bounds, Buffer},
};
use crate::limits::{RELAY_BYTES, RELAY_EVENTS, RELAY_MESSAGE_BYTES, RELAY_MESSAGE_EVENTS};

/// The bounded event buffer for another node. Publishers never block: an event that does not fit is
/// lost.
#[derive(Debug)]
pub(crate) struct NodeOutbox {
    contents: Mutex<Contents>,
    /// Cancelled when another stream of the same node has taken over. This outbox then receives no
    /// further events, and its stream must end, so that the node reopens it if it is still in use.
    pub(crate) replaced: CancellationToken,
}

#[derive(Debug)]
struct Contents {
    events: Buffer<Waiting>,
    /// The events lost since the last buffered one.
    lost: Losses,
    /// Wakes the task that relays the events to the node.
    waker: Option<Waker>,
}

/// Losses by interest.
type Losses = BTreeMap<InterestId, Loss>;

/// A buffered event.
#[derive(Debug)]
struct Waiting {
    /// The events lost immediately before this one.
    lost: Losses,
    interests: Vec<InterestId>,
    event: Bytes,
}

impl Waiting {
    /// Returns the accounted size. It includes the bookkeeping, because a short event can have a
    /// thousand interests and as many loss counts.
    fn bytes(&self) -> usize {
        let losses = self.lost.len() * size_of::<(InterestId, Loss)>();
        self.event.len() + size_of_val(self.interests.as_slice()) + losses
    }
}

/// The content of one relay message: events, and the losses that precede the first of them.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Relayed {
    pub(crate) events: Vec<(Vec<InterestId>, Bytes)>,
    pub(crate) lost: Losses,
}

impl NodeOutbox {
    pub(crate) fn new(memory: &MemoryBudget) -> Self {
        let events = Buffer::new(Bounds { events: RELAY_EVENTS, bytes: RELAY_BYTES }, memory);
        let contents = Mutex::new(Contents { events, lost: BTreeMap::new(), waker: None });
        Self { contents, replaced: CancellationToken::new() }
    }

    /// Adds an event for `interests`. Returns `false` if it was dropped.
    pub(super) fn add(&self, interests: Vec<InterestId>, event: &Bytes) -> bool {
        let (has_capacity, waker) = {
            let mut contents = self.contents.lock();
            let next = Waiting { lost: mem::take(&mut contents.lost), interests, event: event.clone() };
            let bytes = next.bytes();
            let has_capacity = contents.events.has_capacity(bytes);
            if has_capacity {
                contents.events.push(next, bytes);
            } else {
                contents.lost = next.lost;
                for interest in next.interests {
                    *contents.lost.entry(interest).or_default() += Loss::of(1);
                }
            }
            (has_capacity, contents.waker.take())
        };
        if let Some(waker) = waker {
            waker.wake();
        }
        has_capacity
    }

    /// Counts events for an interest that were lost before they reached this outbox.
    pub(super) fn lose(&self, interest: InterestId, loss: Loss) {
        let waker = {
            let mut contents = self.contents.lock();
            *contents.lost.entry(interest).or_default() += loss;
            contents.waker.take()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Returns whether this outbox is at least one eighth full. An event that needs to reach only
    /// one subscriber of a shared queue is then routed to another node if possible.
    ///
    /// The threshold is about the same backlog at which a local subscriber is skipped: half of that
    /// subscriber's smaller buffer.
    pub(super) fn is_backlogged(&self) -> bool {
        self.contents.lock().events.is_filled_to(8)
    }

    /// Returns whether there are no events or losses to send.
    pub(super) fn is_empty(&self) -> bool {
        let contents = self.contents.lock();
        contents.events.first().is_none() && contents.lost.is_empty()
    }

    /// Polls for as many events as fit in one message. If events were lost between two buffered
    /// ones, the message ends before the gap, and the next message reports the loss.
    pub(crate) fn poll_next(&self, cx: &Context<'_>) -> Poll<Relayed> {
        let mut contents = self.contents.lock();
        let (mut relayed, mut bytes) = (Relayed::default(), 0);
        while relayed.events.len() < RELAY_MESSAGE_EVENTS
            && bytes < RELAY_MESSAGE_BYTES
            && contents.events.first().is_some_and(|next| relayed.events.is_empty() || next.lost.is_empty())
            && let Some(next) = contents.events.pop()
        {
            bytes += next.bytes();
            relayed.lost.extend(next.lost);
            relayed.events.push((next.interests, next.event));
        }
        if relayed.events.is_empty() {
            relayed.lost = mem::take(&mut contents.lost);
        }
        if relayed == Relayed::default() {
            contents.waker = Some(cx.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(relayed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EVENT: Bytes = Bytes::from_static(b"event");

    /// Returns the number of events in the next message, and the losses before them.
    fn next(outbox: &NodeOutbox) -> Option<(usize, Losses)> {
        match outbox.poll_next(&Context::from_waker(Waker::noop())) {
            Poll::Ready(Relayed { events, lost }) => Some((events.len(), lost)),
            Poll::Pending => None,
        }
    }

    #[test]
    fn losses_are_counted_per_interest_and_reported_at_gap() {
        let outbox = NodeOutbox::new(&Default::default());
        let [one, other] = [InterestId(1), InterestId(2)];
        for _ in 0..RELAY_EVENTS {
            assert!(outbox.add(vec![one], &EVENT));
        }
        assert!(!outbox.add(vec![one, other], &EVENT));
        assert!(!outbox.add(vec![one], &EVENT));
        assert_eq!(
            next(&outbox),
            Some((RELAY_MESSAGE_EVENTS, Losses::new())),
            "events before the gap should carry no losses"
        );
        assert!(outbox.add(vec![one], &EVENT) && outbox.add(vec![other], &EVENT));
        for _ in 1..RELAY_EVENTS / RELAY_MESSAGE_EVENTS {
            assert_eq!(next(&outbox), Some((RELAY_MESSAGE_EVENTS, Losses::new())));
        }
        assert_eq!(next(&outbox), Some((2, [(one, Loss::of(2)), (other, Loss::of(1))].into())));
        assert_eq!(next(&outbox), None);
    }

    #[test]
    fn message_ends_at_gap_and_trailing_loss_is_sent_alone() {
        let (outbox, one) = (NodeOutbox::new(&Default::default()), InterestId(1));
        let fill = || (0..=RELAY_EVENTS).take_while(|_| outbox.add(vec![one], &EVENT)).count();
        assert_eq!(fill(), RELAY_EVENTS);
        assert_eq!(next(&outbox), Some((RELAY_MESSAGE_EVENTS, Losses::new())));
        assert_eq!(fill(), RELAY_MESSAGE_EVENTS);
        let messages: Vec<_> = std::iter::from_fn(|| next(&outbox)).collect();
        let gaps: Vec<_> = messages.iter().filter(|(_, lost)| !lost.is_empty()).collect();
        let lost = Losses::from([(one, Loss::of(1))]);
        assert_eq!(gaps, [&(RELAY_MESSAGE_EVENTS, lost.clone()), &(0, lost)]);
        assert_eq!(messages.iter().map(|(events, _)| events).sum::<usize>(), RELAY_EVENTS);
    }

    #[test]
    fn interest_ids_count_against_byte_limit() {
        let outbox = NodeOutbox::new(&Default::default());
        let interests: Vec<_> = (0..1_000).map(InterestId).collect();
        let added = (0..RELAY_EVENTS).take_while(|_| outbox.add(interests.clone(), &EVENT)).count();
        assert_eq!(added, RELAY_BYTES / (8 * interests.len() + EVENT.len()));
        assert!(!outbox.add(Vec::new(), &EVENT), "pending losses should count against the byte limit");
    }
}
