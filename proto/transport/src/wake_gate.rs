//! Polls a part of a task only after that part has been woken.
//!
//! A task polls all its parts whenever one of them is ready. With thousands of connections, each part that is
//! polled in vain costs cache misses, and some take locks that all connections share.
//!
//! The gate also absorbs the wakeups that a part causes while it runs. Tokio would wake another worker thread for
//! each of them, which costs more than a small call.

use std::{
    future::poll_fn,
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering},
    },
    task::{Context, Poll},
};

use futures::{
    FutureExt,
    task::{ArcWake, AtomicWaker, waker_ref},
};

/// State bit: the part needs polling.
const WOKEN: u8 = 1;
/// State bit: the part is being polled, and [`WOKEN`] will be checked afterwards.
const RUNNING: u8 = 2;
/// How often a part that keeps waking itself is polled before other tasks get a turn.
const ROUNDS: usize = 4;

/// The gate of one part of a task. It starts open.
pub struct WakeGate(Arc<Relay>);

/// Records a wakeup, and passes it on to the task.
struct Relay {
    bits: AtomicU8,
    task: AtomicWaker,
}

impl ArcWake for Relay {
    fn wake_by_ref(relay: &Arc<Self>) {
        if relay.bits.fetch_or(WOKEN, Ordering::AcqRel) & RUNNING == 0 {
            relay.task.wake();
        }
    }
}

impl Default for WakeGate {
    fn default() -> Self {
        Self(Arc::new(Relay { bits: AtomicU8::new(WOKEN), task: AtomicWaker::new() }))
    }
}

impl WakeGate {
    /// Calls `poll`, unless it returned `Pending` the last time and has not been woken since.
    pub fn poll<T>(
        &mut self,
        cx: &Context<'_>,
        mut poll: impl FnMut(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        let Relay { bits, task } = &*self.0;
        task.register(cx.waker());
        if bits.load(Ordering::Acquire) & WOKEN == 0 {
            return Poll::Pending;
        }
        for _ in 0..ROUNDS {
            bits.swap(RUNNING, Ordering::AcqRel);
            let polled = poll(&mut Context::from_waker(&waker_ref(&self.0)));
            if polled.is_ready() {
                bits.store(WOKEN, Ordering::Release);
                return polled;
            }
            if bits.fetch_and(!RUNNING, Ordering::AcqRel) & WOKEN == 0 {
                return Poll::Pending;
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Lets the next poll through, for a change that causes no wakeup.
    pub fn open(&mut self) {
        self.0.bits.fetch_or(WOKEN, Ordering::AcqRel);
    }
}

/// Puts `future` behind a [`WakeGate`].
pub fn when_woken<F: Future + Unpin>(mut future: F) -> impl Future<Output = F::Output> + Unpin {
    let mut gate = WakeGate::default();
    poll_fn(move |cx| gate.poll(cx, |cx| future.poll_unpin(cx)))
}

#[cfg(test)]
mod tests {
    use std::{sync::atomic::AtomicUsize, time::Duration};

    use futures::poll;
    use tokio::{sync::oneshot, task::yield_now, time::timeout};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn future_is_polled_only_after_a_wakeup_even_if_it_moves() {
        let (sender, mut receiver) = oneshot::channel();
        let mut polls = 0;
        let mut counted = when_woken(poll_fn(move |cx| {
            polls += 1;
            receiver.poll_unpin(cx).map(|_| polls)
        }));
        assert!(poll!(&mut counted).is_pending());
        let moved = tokio::spawn(async move {
            for _ in 0..10 {
                assert!(poll!(&mut counted).is_pending());
            }
            counted.await
        });
        yield_now().await;
        sender.send(()).unwrap();
        assert_eq!(timeout(Duration::from_secs(1), moved).await.unwrap().unwrap(), 2);
    }

    #[derive(Default)]
    struct Wakeups(AtomicUsize);

    impl ArcWake for Wakeups {
        fn wake_by_ref(wakeups: &Arc<Self>) {
            wakeups.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns the polls of a part that wakes itself `times` times, and the wakeups of its task.
    fn waking_itself(times: usize) -> (usize, usize) {
        let (wakeups, mut polls) = (Arc::new(Wakeups::default()), 0);
        let _ = WakeGate::default().poll(&Context::from_waker(&waker_ref(&wakeups)), |cx| {
            polls += 1;
            if polls <= times {
                cx.waker().wake_by_ref();
            }
            Poll::<()>::Pending
        });
        (polls, wakeups.0.load(Ordering::Relaxed))
    }

    #[test]
    fn part_that_wakes_itself_runs_again_but_cannot_keep_the_thread() {
        assert_eq!(waking_itself(1), (2, 0));
        assert_eq!(waking_itself(usize::MAX), (ROUNDS, 1));
    }
}
