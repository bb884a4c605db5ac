//! Notifies waiting calls, in FIFO order, whenever a device may have become callable.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::{
    sync::Notify,
    time::{Instant, timeout_at},
};

/// Counts arrivals, which are changes that may have made a device callable. Tasks can wait for the
/// next one.
#[derive(Debug, Default)]
pub(crate) struct Arrivals {
    count: AtomicU64,
    more: Notify,
}

/// A subscription to [`Arrivals`].
#[derive(Debug)]
pub(crate) struct ArrivalWatch<'a> {
    arrivals: &'a Arrivals,
    seen: u64,
}

impl Arrivals {
    /// Signals that a device may have become callable.
    pub(crate) fn add(&self) {
        self.count.fetch_add(1, Ordering::AcqRel);
        self.more.notify_waiters();
    }

    /// Waits until `condition` holds, checking it after each arrival. Returns `false` at `until`.
    pub(crate) async fn wait_for(&self, until: Instant, condition: impl Fn() -> bool) -> bool {
        let mut arrivals = self.watch();
        while !condition() {
            if timeout_at(until, arrivals.next()).await.is_err() {
                return false;
            }
        }
        true
    }

    /// Like [`Self::wait_for`], but also checks periodically, because the end of a session is not an arrival.
    pub(crate) async fn poll_for(&self, until: Instant, condition: impl Fn() -> bool + Copy) {
        let next_check = || until.min(Instant::now() + crate::limits::ROUTE_TIMEOUT);
        while !self.wait_for(next_check(), condition).await && Instant::now() < until {}
    }

    /// Subscribes to future arrivals.
    pub(crate) fn watch(&self) -> ArrivalWatch<'_> {
        ArrivalWatch { arrivals: self, seen: self.count.load(Ordering::Acquire) }
    }
}

impl ArrivalWatch<'_> {
    /// Ignores all arrivals so far.
    pub(crate) fn mark_seen(&mut self) {
        self.seen = self.arrivals.count.load(Ordering::Acquire);
    }

    /// Waits for an arrival that this watch has not seen, returning immediately if there is one.
    ///
    /// # Cancel safety
    /// No arrival is missed if the future is dropped.
    pub(crate) async fn next(&mut self) {
        loop {
            // Create the future before the check so that no notification is missed.
            let more = self.arrivals.more.notified();
            let before = self.seen;
            self.mark_seen();
            if self.seen != before {
                return;
            }
            more.await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn each_arrival_notifies_watcher_once() {
        let arrivals = Arrivals::default();
        let mut arriving = arrivals.watch();
        assert!(arriving.next().now_or_never().is_none());
        arrivals.add();
        assert!(arriving.next().now_or_never().is_some(), "arrival before the wait should be reported");
        assert!(arriving.next().now_or_never().is_none());
        {
            let mut next = std::pin::pin!(arriving.next());
            assert!(next.as_mut().now_or_never().is_none());
            arrivals.add();
            assert!(next.now_or_never().is_some(), "arrival during the wait should be reported");
        }
        arrivals.add();
        arriving.mark_seen();
        assert!(arriving.next().now_or_never().is_none());
    }
}
