//! The receiving side of a subscription.

use std::{
    future::poll_fn,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use prost::Message;
use rollcall_proto::api;

use super::{EncodedEvent, EventHub, Interest, Loss, mailbox::Mailbox};

/// The next item of a subscription: an event, a report of missing events, or both.
#[derive(Debug, Clone, Default)]
pub struct Delivery {
    /// `None` if events were lost and no later event has arrived yet.
    pub event: Option<EncodedEvent>,
    /// How many events were lost before this one.
    pub lost: u64,
    /// Whether an unknown number of earlier events may be missing.
    pub gap: bool,
}

impl Delivery {
    pub(super) fn new(event: Option<EncodedEvent>, loss: Loss) -> Self {
        Self { event, lost: loss.events, gap: loss.has_gap }
    }

    pub(crate) fn loss(&self) -> Loss {
        Loss { events: self.lost, has_gap: self.gap }
    }

    /// Decodes the event, if there is one.
    pub fn decode(&self) -> Option<api::Event> {
        // Decoding is not expected to fail, because a node encoded the event.
        api::Event::decode(self.event.as_ref()?.proto().clone()).ok()
    }
}

/// A handle to a subscription that receives only the events that enter the cluster through this
/// node; see [`EventHub::set_taps`].
#[derive(Debug, Clone)]
pub(crate) struct Tap(pub(super) Arc<Mailbox>);

/// An open subscription. Dropping it unsubscribes.
#[derive(Debug)]
pub struct Subscription {
    pub(super) hub: EventHub,
    /// `None` for the reader of a [`Tap`].
    pub(super) registered: Option<Registered>,
    pub(super) mailbox: Arc<Mailbox>,
}

/// The registration of a subscriber.
#[derive(Debug)]
pub(super) struct Registered {
    pub(super) interest: Interest,
    /// Whether the node has ended the subscription, rather than the subscriber or its connection.
    pub(super) has_ended: bool,
    /// While this is held, a stopping node waits for the subscriber to leave.
    pub(super) _open: Arc<()>,
}

impl Subscription {
    /// Waits until all reachable nodes have acknowledged the subscription, for at most
    /// [`SUBSCRIBE_TIMEOUT`](crate::limits::SUBSCRIBE_TIMEOUT). If any node has not, the subscription
    /// begins with a gap notice.
    pub async fn in_force(&self) {
        if !self.hub.in_force().await {
            self.mailbox.lose(Loss::GAP);
        }
    }

    /// Unsubscribes. Buffered events can still be read.
    pub fn end(&mut self) {
        if let Some(Registered { interest, has_ended, .. }) = &mut self.registered {
            *has_ended = true;
            self.hub.unsubscribe(interest, &self.mailbox);
        }
    }

    /// If the subscriber shares a queue with others, routes further events to them where possible.
    pub(crate) fn leave_queue(&self) {
        self.mailbox.leave_queue();
    }

    /// Empties the mailbox. Returns its events and its unreported losses as one loss.
    pub(super) fn discard(&self) -> Loss {
        let (context, mut loss) = (Context::from_waker(Waker::noop()), Loss::default());
        while let Poll::Ready(delivery) = self.mailbox.poll_next(&context) {
            loss += delivery.loss();
            loss += Loss::of(delivery.event.is_some().into());
        }
        loss
    }

    /// Waits for the next event or count of lost events.
    ///
    /// # Cancel safety
    /// Dropping the future loses no events.
    pub async fn next(&mut self) -> Delivery {
        poll_fn(|cx| self.poll_next(cx)).await
    }

    /// The polling form of [`Self::next`].
    pub(crate) fn poll_next(&mut self, cx: &Context<'_>) -> Poll<Delivery> {
        let next = self.mailbox.poll_next(cx);
        if let Poll::Ready(Delivery { event: Some(_), .. }) = next {
            self.hub.count_sent();
        }
        next
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        // Events that were in transit to a departed queue member cannot be counted.
        let has_gap = self.registered.as_ref().is_some_and(|registered| !registered.has_ended);
        self.end();
        if let Some(Registered { interest, .. }) = &self.registered
            && !interest.queue.is_empty()
        {
            let mut loss = self.discard();
            loss.has_gap |= has_gap;
            self.hub.lose_in_queue(interest, loss);
        }
    }
}
