//! Cancels calls in flight when a new `deny` rule matches them.
//!
//! Subscribing to rule changes takes a lock, so only long-running calls subscribe. See
//! [`Policies::unless_denied`].

use std::{
    future::poll_fn,
    net::SocketAddr,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    task::{Context, Poll, Waker},
};

use futures::future::BoxFuture;
use rollcall_router::{CallMetadata, Failure};
use tokio::sync::{Notify, futures::OwnedNotified};

use super::{Policies, access::AccessRules};
use crate::calls::CallContext;

/// The attributes of a call in flight that a `deny` rule can test.
#[derive(Debug, Clone, Copy)]
pub(in crate::calls) struct InFlightCall<'a> {
    pub(in crate::calls) caller: &'a str,
    pub(in crate::calls) address: Option<SocketAddr>,
    pub(in crate::calls) namespace: &'a str,
    pub(in crate::calls) group: &'a str,
    pub(in crate::calls) action: &'a str,
    /// The device that the call names, if any.
    pub(in crate::calls) device: Option<&'a str>,
}

impl<'a> InFlightCall<'a> {
    pub(in crate::calls) fn new(
        context: CallContext<'a>,
        metadata: &'a CallMetadata,
        device: &'a str,
    ) -> Self {
        let (caller, address) = (context.identity.name.as_str(), context.address);
        Self {
            device: Some(device).filter(|device| !device.is_empty()),
            ..Self::of(caller, address, metadata)
        }
    }

    pub(in crate::calls) fn of(
        caller: &'a str,
        address: Option<SocketAddr>,
        metadata: &'a CallMetadata,
    ) -> Self {
        let CallMetadata { namespace, group, action, .. } = metadata;
        Self { caller, address, namespace, group, action, device: None }
    }

    /// Returns the attributes of this call after a rule has redirected it to `group`.
    pub(in crate::calls) fn redirected_to(self, group: &'a str) -> Self {
        Self { group, ..self }
    }
}

/// Notifies calls in flight when the `deny` rules may have changed.
#[derive(Debug, Default)]
pub(super) struct DenyChanges {
    /// The last announced value of `PolicyTable::deny_changes`.
    count: AtomicU64,
    waiters: Arc<Notify>,
}

impl DenyChanges {
    /// Wakes all waiters if `count` differs from the last announced value.
    pub(super) fn announce(&self, count: u64) {
        if self.count.swap(count, Relaxed) != count {
            self.waiters.notify_waiters();
        }
    }
}

impl Policies {
    /// Returns the failure for `call` if a current `deny` rule matches it.
    pub(in crate::calls) fn denied(&self, call: InFlightCall<'_>) -> Option<Failure> {
        let InFlightCall { caller, address, namespace, group, action, device } = call;
        let ends = |rules: &AccessRules| rules.ends(caller, address.map(|address| address.ip()), action);
        let table = self.table();
        let chain = table.get(namespace, group).and_then(|rules| rules.chain.as_deref());
        chain
            .and_then(|chain| ends(&chain.access))
            .or_else(|| table.check_other_groups(&self.inner.view, (namespace, group, device?), ends))
    }

    /// Waits until a `deny` rule matches `call`.
    pub(in crate::calls) async fn wait_denied(&self, call: InFlightCall<'_>) -> Failure {
        loop {
            // Subscribe before checking, so that no change is missed.
            let changed = self.inner.deny_changes.waiters.notified();
            if let Some(failure) = self.denied(call) {
                return failure;
            }
            changed.await;
        }
    }

    /// Awaits `routed`, but fails early if a `deny` rule starts to match `call`.
    ///
    /// A call that completes within [`rollcall_router::limits::LONG_CALL`] is woken only once, by
    /// its result. Only a call that is still pending after a wake-up subscribes to rule changes.
    pub(in crate::calls) async fn unless_denied<T>(
        &self,
        mut routed: BoxFuture<'_, Result<T, Failure>>,
        call: InFlightCall<'_>,
    ) -> Result<T, Failure> {
        let mut was_woken = false;
        let ended = poll_fn(|cx| match routed.as_mut().poll(cx) {
            Poll::Ready(result) => Poll::Ready(Some(result)),
            Poll::Pending if std::mem::replace(&mut was_woken, true) => Poll::Ready(None),
            Poll::Pending => Poll::Pending,
        });
        if let Some(result) = ended.await {
            return result;
        }
        tokio::select! {
            biased;
            result = routed => result,
            failure = Box::pin(self.wait_denied(call)) => Err(failure),
        }
    }

    /// Returns one subscription to `deny` changes, for a task that drives many calls.
    pub(in crate::calls) fn watch_denies(&self) -> DenyWatch {
        DenyWatch::new(Arc::clone(&self.inner.deny_changes))
    }
}

/// A subscription to `deny` changes. Polling is lock-free while nothing has changed.
pub(in crate::calls) struct DenyWatch {
    changes: Arc<DenyChanges>,
    seen: u64,
    next: Pin<Box<OwnedNotified>>,
    /// The waker that is registered with `next`.
    task: Option<Waker>,
}

impl DenyWatch {
    fn new(changes: Arc<DenyChanges>) -> Self {
        let seen = changes.count.load(Relaxed);
        let next = Box::pin(Arc::clone(&changes.waiters).notified_owned());
        Self { changes, seen, next, task: None }
    }

    /// Returns `Ready` once after a change. Consecutive changes may be coalesced.
    pub(in crate::calls) fn poll_changed(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let will_be_woken = self.task.as_ref().is_some_and(|task| task.will_wake(cx.waker()));
        if will_be_woken && self.changes.count.load(Relaxed) == self.seen {
            return Poll::Pending;
        }
        if self.next.as_mut().poll(cx).is_pending() {
            self.task = Some(cx.waker().clone());
            return Poll::Pending;
        }
        *self = Self::new(Arc::clone(&self.changes));
        Poll::Ready(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_change_wakes_a_task_once() {
        let changes = Arc::<DenyChanges>::default();
        let mut watch = DenyWatch::new(Arc::clone(&changes));
        let announcing = Arc::clone(&changes);
        let announcer = tokio::spawn(async move {
            for count in [1, 1, 2] {
                tokio::time::sleep(Duration::from_secs(1)).await;
                announcing.announce(count);
            }
        });
        let mut wakeups = 0;
        let counting = async {
            loop {
                poll_fn(|cx| watch.poll_changed(cx)).await;
                wakeups += 1;
            }
        };
        assert!(tokio::time::timeout(Duration::from_secs(9), counting).await.is_err());
        announcer.await.expect("announcer task should not panic");
        assert_eq!(wakeups, 2);
    }
}
