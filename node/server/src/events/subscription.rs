//! The receiving side of a subscription.

use std::{
    future::poll_fn,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use prost::Message;
use rollcall_proto::api;

use super::{EncodedEvent, EventHub, Interest, mailbox::Mailbox};

/// The next item of a subscription: an event, a count of lost events, or both.
#[derive(Debug, Clone, Default)]
pub struct Delivery {
    /// `None` if events were lost and no later event has arrived yet.
    pub event: Option<EncodedEvent>,
    /// How many events were lost before this one.
    pub lost: u64,
}

impl Delivery {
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
    /// While this is held, a stopping node waits for the subscriber to leave.
    pub(super) _open: Arc<()>,
}

impl Subscription {
    /// Waits until all reachable nodes have acknowledged the subscription, for at most
    /// [`SUBSCRIBE_TIMEOUT`](crate::limits::SUBSCRIBE_TIMEOUT).
    pub async fn in_force(&self) {
        self.hub.in_force().await;
    }

    /// Unsubscribes. Buffered events can still be read.
    pub fn end(&self) {
        if let Some(Registered { interest, .. }) = &self.registered {
            self.hub.unsubscribe(interest, &self.mailbox);
        }
    }

    /// If the subscriber shares a queue with others, routes further events to them where possible.
    pub(crate) fn leave_queue(&self) {
        self.mailbox.leave_queue();
    }

    /// Empties the mailbox. Returns the number of buffered events plus the number of unreported
    /// lost events.
    pub(crate) fn discard(&self) -> u64 {
        let (context, mut events) = (Context::from_waker(Waker::noop()), 0);
        while let Poll::Ready(Delivery { event, lost }) = self.mailbox.poll_next(&context) {
            events += lost + u64::from(event.is_some());
        }
        events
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
        self.end();
        if let Some(Registered { interest, .. }) = &self.registered
            && !interest.queue.is_empty()
        {
            self.hub.lose_in_queue(interest, self.discard());
        }
    }
}
