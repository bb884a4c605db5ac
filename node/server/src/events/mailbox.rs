//! A subscriber's buffered events and its count of lost events.

use std::{
    mem,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, Waker},
};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{
    Delivery, EncodedEvent, Loss,
    budget::Account,
    buffer::{Bounds, Buffer},
    wakeups::Wakeups,
};
use crate::limits::{SUBSCRIBER_BYTES, SUBSCRIBER_EVENTS, SUBSCRIBER_SHARE_BYTES};

/// The bounded event buffer of one subscriber. Publishers never block: an event that does not fit
/// is lost.
#[derive(Debug)]
pub(super) struct Mailbox {
    contents: Mutex<Contents>,
    handles: HubHandles,
    /// Set when the mailbox is half full, and cleared when it is empty. The remaining capacity
    /// absorbs the events that other nodes send before they learn that this subscriber is not
    /// keeping up.
    is_behind: AtomicBool,
    /// The subscriber's stream is about to end.
    is_leaving: AtomicBool,
}

/// The state that a mailbox shares with the event hub.
#[derive(Debug, Default)]
pub(super) struct HubHandles {
    pub(super) account: Arc<Account>,
    /// If `None`, the reader is always woken directly.
    pub(super) wakeups: Option<Arc<Wakeups>>,
    /// For a member of a queue: notified when [`Mailbox::is_available`] changes.
    pub(super) availability: Option<Arc<Notify>>,
}

#[derive(Debug)]
struct Contents {
    /// Each event with the loss immediately before it.
    events: Buffer<(Loss, EncodedEvent)>,
    /// The loss since the last buffered event.
    lost: Loss,
    /// Wakes the subscriber's stream.
    waker: Option<Waker>,
}

/// The part of a mailbox's bytes that is charged to its namespace.
fn charged(bytes: usize) -> usize {
    bytes.saturating_sub(SUBSCRIBER_SHARE_BYTES)
}

impl Mailbox {
    pub(super) fn new(handles: HubHandles) -> Self {
        let events = Buffer::new(
            Bounds { events: SUBSCRIBER_EVENTS, bytes: SUBSCRIBER_BYTES },
            &handles.account.memory,
        );
        let contents = Mutex::new(Contents { events, lost: Loss::default(), waker: None });
        Self { contents, handles, is_behind: AtomicBool::new(false), is_leaving: AtomicBool::new(false) }
    }

    /// Adds an event. Returns `false` if it does not fit.
    pub(super) fn offer(&self, event: &EncodedEvent) -> bool {
        let bytes = event.proto().len();
        let waker = {
            let mut contents = self.contents.lock();
            let before = contents.events.bytes();
            if !contents.events.has_capacity(bytes)
                || !self.handles.account.try_charge(charged(before + bytes) - charged(before))
            {
                self.set_behind(true);
                return false;
            }
            let lost = mem::take(&mut contents.lost);
            contents.events.push((lost, event.clone()), bytes);
            if contents.events.is_filled_to(2) {
                self.set_behind(true);
            }
            contents.waker.take()
        };
        self.wake(waker);
        true
    }

    /// Records a loss, and wakes the reader.
    pub(super) fn lose(&self, loss: Loss) {
        let waker = {
            let mut contents = self.contents.lock();
            contents.lost += loss;
            contents.waker.take()
        };
        self.wake(waker);
    }

    /// Polls for the next event, or for the number of events lost after the last one.
    pub(super) fn poll_next(&self, cx: &Context<'_>) -> Poll<Delivery> {
        let mut contents = self.contents.lock();
        let before = contents.events.bytes();
        if let Some((lost, event)) = contents.events.pop() {
            self.handles.account.release(charged(before) - charged(contents.events.bytes()));
            if contents.events.first().is_none() {
                self.set_behind(false);
            }
            return Poll::Ready(Delivery::new(Some(event), lost));
        }
        if !contents.lost.is_empty() {
            return Poll::Ready(Delivery::new(None, mem::take(&mut contents.lost)));
        }
        contents.waker = Some(cx.waker().clone());
        Poll::Pending
    }

    /// Returns whether this subscriber is keeping up and is not about to disconnect. A queue, which
    /// delivers each event to only one of its members, prefers the available ones.
    pub(super) fn is_available(&self) -> bool {
        !self.is_behind.load(Relaxed) && !self.is_leaving.load(Relaxed)
    }

    /// Marks this subscriber as about to disconnect, so that its queue prefers other members.
    pub(super) fn leave_queue(&self) {
        self.is_leaving.store(true, Relaxed);
        self.announce_availability();
    }

    /// Updates `is_behind`, and notifies the hub if it has changed. Must be called with `contents`
    /// locked.
    fn set_behind(&self, is_behind: bool) {
        if self.is_behind.load(Relaxed) != is_behind {
            self.is_behind.store(is_behind, Relaxed);
            self.announce_availability();
        }
    }

    fn announce_availability(&self) {
        if let Some(availability) = &self.handles.availability {
            availability.notify_one();
        }
    }

    fn wake(&self, waker: Option<Waker>) {
        match (waker, &self.handles.wakeups) {
            (Some(waker), Some(wakeups)) => wakeups.wake(waker),
            (Some(waker), None) => waker.wake(),
            (None, _) => {}
        }
    }
}

impl Drop for Mailbox {
    fn drop(&mut self) {
        self.handles.account.release(charged(self.contents.get_mut().events.bytes()));
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::{events::budget::Budget, limits::SUBSCRIBERS_BYTES};

    fn next(mailbox: &Mailbox) -> Option<(u64, Option<usize>)> {
        match mailbox.poll_next(&Context::from_waker(Waker::noop())) {
            Poll::Ready(Delivery { event, lost, .. }) => Some((lost, event.map(|event| event.proto().len()))),
            Poll::Pending => None,
        }
    }

    #[test]
    fn stalled_subscribers_leave_memory_for_other_namespaces() {
        const EVENT_BYTES: usize = 64 * 1024;
        let event = EncodedEvent::from(Bytes::from(vec![0; EVENT_BYTES]));
        let fill = |budget: &mut Budget, namespace| {
            let mailbox =
                Mailbox::new(HubHandles { account: budget.account(namespace), ..HubHandles::default() });
            let bytes = EVENT_BYTES * (0..).take_while(|_| mailbox.offer(&event)).count();
            (mailbox, bytes)
        };
        let budget = &mut Budget::default();
        let stalled: Vec<_> =
            (0..=SUBSCRIBERS_BYTES / SUBSCRIBER_BYTES).map(|_| fill(budget, "red")).collect();
        assert_eq!(stalled[0].1, SUBSCRIBER_BYTES);
        assert_eq!(fill(budget, "red").1, SUBSCRIBER_SHARE_BYTES);
        assert_eq!(budget.usage(), [("red".into(), SUBSCRIBERS_BYTES as u64 / 16 * 15)]);
        assert_eq!(fill(budget, "blue").1, SUBSCRIBER_BYTES);
        while next(&stalled[0].0).is_some() {}
        drop(stalled);
        assert_eq!(budget.usage(), []);
    }

    #[test]
    fn subscriber_receives_position_and_size_of_gap() {
        let (mailbox, event) =
            (Mailbox::new(HubHandles::default()), EncodedEvent::from(Bytes::from_static(b"event")));
        let mut lost = 0;
        for _ in 0..SUBSCRIBER_EVENTS + 3 {
            if !mailbox.offer(&event) {
                mailbox.lose(Loss::of(1));
                lost += 1;
            }
        }
        assert_eq!(lost, 3);
        assert_eq!(next(&mailbox), Some((0, Some(5))));
        assert!(mailbox.offer(&event));
        for _ in 1..SUBSCRIBER_EVENTS {
            assert_eq!(next(&mailbox), Some((0, Some(5))));
        }
        assert_eq!(
            next(&mailbox),
            Some((3, Some(5))),
            "loss should be reported with the first event after the gap"
        );
        mailbox.lose(Loss::of(2));
        assert_eq!([next(&mailbox), next(&mailbox)], [Some((2, None)), None]);
    }
}
