//! Paces subscriber wakeups, so that a large fan-out does not delay calls.
//!
//! The runtime runs tasks in order, so each step of a call would wait behind all the subscribers
//! that one event has woken. With many subscribers, their wakers are queued instead, and one task
//! wakes a few at a time and yields in between. A subscriber that is woken later finds more events,
//! and writes them as one batch.

use std::{
    mem,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    task::Waker,
};

use parking_lot::Mutex;
use tokio::{sync::Notify, task::yield_now};

/// If the node has at most this many subscribers, they are woken directly, because serving all of
/// them takes well under a millisecond.
const DIRECT_SUBSCRIBERS: usize = 16;
/// The number of subscribers woken between two yields.
const WAKEUPS_PER_TURN: usize = 4;

/// The queue of subscribers to wake, with at most one entry for each.
#[derive(Debug, Default)]
pub(super) struct Wakeups {
    is_crowded: AtomicBool,
    queue: Mutex<Vec<Waker>>,
    queued: Notify,
}

impl Wakeups {
    /// Records the node's number of subscribers.
    pub(super) fn set_subscribers(&self, count: usize) {
        self.is_crowded.store(count > DIRECT_SUBSCRIBERS, Relaxed);
    }

    /// Wakes a subscriber immediately, or queues the wakeup if there are many subscribers.
    pub(super) fn wake(&self, waker: Waker) {
        if !self.is_crowded.load(Relaxed) {
            return waker.wake();
        }
        self.queue.lock().push(waker);
        self.queued.notify_one();
    }

    /// Wakes the queued subscribers. Never returns.
    pub(super) async fn run(&self) {
        loop {
            self.queued.notified().await;
            let wakers = mem::take(&mut *self.queue.lock());
            for turn in wakers.chunks(WAKEUPS_PER_TURN) {
                turn.iter().for_each(Waker::wake_by_ref);
                yield_now().await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        pin::pin,
        sync::{Arc, atomic::AtomicUsize},
        task::{Context, Wake},
    };

    use super::*;

    #[derive(Default)]
    struct Woken(AtomicUsize);

    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Relaxed);
        }
    }

    #[test]
    fn wakeups_are_batched_above_subscriber_threshold() {
        let (wakeups, woken) = (Wakeups::default(), Arc::new(Woken::default()));
        wakeups.set_subscribers(DIRECT_SUBSCRIBERS);
        wakeups.wake(Arc::clone(&woken).into());
        assert_eq!(woken.0.swap(0, Relaxed), 1);

        wakeups.set_subscribers(DIRECT_SUBSCRIBERS + 1);
        (0..=2 * WAKEUPS_PER_TURN).for_each(|_| wakeups.wake(Arc::clone(&woken).into()));
        let mut running = pin!(wakeups.run());
        let turns = [(); 4].map(|()| {
            assert!(running.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
            woken.0.swap(0, Relaxed)
        });
        assert_eq!(turns, [WAKEUPS_PER_TURN, WAKEUPS_PER_TURN, 1, 0]);
    }
}
