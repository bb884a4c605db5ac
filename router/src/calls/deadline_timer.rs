//! A single timer shared by the deadlines of many calls. A timer per call would cost more than all
//! the other work of a short call.

use std::{
    future::Future,
    pin::Pin,
    task::{Context, Poll, ready},
};

use tokio::time::{Instant, Sleep, sleep_until};

/// Fires when the earliest of the added deadlines has passed.
///
/// Only the earliest deadline is stored. When the timer fires, its owner must scan all calls and
/// add the remaining deadlines again.
#[derive(Default)]
pub(super) struct DeadlineTimer {
    /// A lower bound on all deadlines. It may be the deadline of a call that has already ended.
    earliest: Option<Instant>,
    /// Allocated on first use.
    sleep: Option<Pin<Box<Sleep>>>,
}

impl DeadlineTimer {
    pub(super) fn add(&mut self, deadline: Instant) {
        if self.earliest.is_none_or(|earliest| deadline < earliest) {
            self.earliest = Some(deadline);
        }
    }

    /// Returns `Ready` once the earliest deadline has passed, and clears the timer.
    pub(super) fn poll_passed(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(earliest) = self.earliest else { return Poll::Pending };
        let sleep = self.sleep.get_or_insert_with(|| Box::pin(sleep_until(earliest)));
        if sleep.deadline() != earliest {
            sleep.as_mut().reset(earliest);
        }
        ready!(sleep.as_mut().poll(cx));
        self.earliest = None;
        Poll::Ready(())
    }
}

#[cfg(test)]
mod tests {
    use std::{future::poll_fn, time::Duration};

    use futures::FutureExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn timer_fires_at_earliest_deadline_and_discards_others() {
        let (mut timer, start) = (DeadlineTimer::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        assert!(poll_fn(|cx| timer.poll_passed(cx)).now_or_never().is_none());
        for seconds in [7, 3, 5] {
            timer.add(at(seconds));
            // Poll between additions, as a real task would.
            assert!(poll_fn(|cx| timer.poll_passed(cx)).now_or_never().is_none());
        }
        poll_fn(|cx| timer.poll_passed(cx)).await;
        assert_eq!(Instant::now(), at(3));
        assert!(poll_fn(|cx| timer.poll_passed(cx)).now_or_never().is_none());
        timer.add(at(5));
        poll_fn(|cx| timer.poll_passed(cx)).await;
        assert_eq!(Instant::now(), at(5));
    }
}
