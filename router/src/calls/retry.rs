//! The slow path of a call: waiting for a device to connect, and retrying idempotent calls.
//!
//! Two loops wrap [`Engine::attempts`]. The outer loop implements `connect_wait` and starts over
//! whenever a matching device may have connected. The inner loop repeats an idempotent call whose
//! outcome is unknown, as soon as a session is available to take it over. `retry_rules` decides
//! which failures qualify.

use std::sync::atomic::{AtomicUsize, Ordering};

use rollcall_registry::{
    Registrar,
    faults::{self, Failpoint},
};
use tokio::time::Instant;

use super::{
    active_call::ActiveCall,
    choose::{Next, Search, no_device},
    engine::Engine,
    limits::too_late,
    retry_rules::{Repeatable, RetryDecision, decide_retry, found_no_device, may_have_moved, sum_up},
};
use crate::{
    limits,
    model::{
        call::Reply,
        outcome::{Failure, Reason},
    },
};

impl<R: Registrar> Engine<R> {
    /// Checks the call's preconditions, then runs it until it succeeds or may no longer be retried.
    pub(super) async fn wait_and_retry(&self, active: &mut ActiveCall, next: Next) -> Result<Reply, Failure> {
        self.check(&active.call.payload)?;
        self.reach(active.call.min_index, active.call.deadline).await?;
        if active.call.deadline <= Instant::now() {
            return Err(too_late());
        }
        if active.call.connect_wait.is_zero() {
            self.retry(active, next).await
        } else {
            // Box this rarely used future, which would otherwise increase the size of every call's
            // future.
            Box::pin(self.retry_when_connected(active)).await
        }
    }

    /// Retries the call whenever a device may have connected, until `connect_wait` or the deadline
    /// expires.
    async fn retry_when_connected(&self, active: &mut ActiveCall) -> Result<Reply, Failure> {
        let until = active.call.deadline.min(active.call.arrived + active.call.connect_wait);
        let mut arrivals = self.sessions.table.arrivals.watch();
        loop {
            arrivals.mark_seen();
            let failure = match self.retry(active, Next::Attempt).await {
                // Also wait if the device may have moved. Right after a node fails, the registry
                // still lists it as the holder of its devices.
                Err(failure)
                    if found_no_device(&failure) || failure.retryable() && may_have_moved(&failure) =>
                {
                    failure
                }
                ended => return ended,
            };
            active.search = Search::default();
            let _counted = WaitingGuard::start(&self.waiting)?;
            // Wake up after `AWAY_RECHECK` even without a notification. A device that resumes its
            // session on another node causes no registry change, so this node is not notified.
            let recheck_at = until.min(Instant::now() + limits::AWAY_RECHECK);
            drop(tokio::time::timeout_at(recheck_at, arrivals.next()).await);
            if Instant::now() >= until {
                return Err(if until == active.call.deadline { too_late() } else { failure });
            }
            // Coalesce wakeups, because thousands of devices may connect at the same time.
            tokio::time::sleep_until(until.min(Instant::now() + limits::CONNECT_RECHECK)).await;
        }
    }

    /// Runs the call to completion, retrying an idempotent call while its outcome is unknown.
    async fn retry(&self, active: &mut ActiveCall, mut next: Next) -> Result<Reply, Failure> {
        let repeatable = if active.call.idempotent || faults::is_on(Failpoint::UnknownRetried) {
            Repeatable::Yes
        } else {
            Repeatable::No
        };
        if active.call.idempotent {
            self.retries.earn();
        }
        let mut uncertain: Option<Failure> = None;
        let (mut until, mut left) = (active.call.deadline, limits::RETRIES);
        loop {
            let failure = match self.attempts(active, next).await {
                Err(failure) => failure,
                answered => return answered,
            };
            let decision = decide_retry(&failure, repeatable, uncertain.as_ref());
            match decision {
                RetryDecision::Final => return Err(sum_up(failure, uncertain)),
                RetryDecision::AsBefore => {}
                RetryDecision::Again
                    if left > 0 && active.call.deadline > Instant::now() && self.retries.take() =>
                {
                    left -= 1;
                    until = active.call.deadline.min(Instant::now() + limits::RETRY_TIMEOUT);
                    uncertain = Some(failure);
                }
                RetryDecision::Again => return Err(failure),
            }
            if !Box::pin(self.may_try_again(active, decision, uncertain.as_ref(), until)).await {
                return Err(uncertain.unwrap_or_else(no_device));
            }
            self.context.metrics.retries.increment(1);
            (active.search, next) = (Search::default(), Next::Attempt);
        }
    }

    /// Waits until a retry could succeed. Returns `false` if that does not happen by `until`.
    async fn may_try_again(
        &self,
        active: &ActiveCall,
        decision: RetryDecision,
        uncertain: Option<&Failure>,
        until: Instant,
    ) -> bool {
        let session_lost = uncertain.is_some_and(|failure| failure.reason == Reason::DeviceLost);
        let mut arrivals = self.sessions.table.arrivals.watch();
        // If the last retry was refused, wait before the first check, because an immediate retry
        // would be refused too.
        let mut should_check = decision == RetryDecision::Again;
        loop {
            arrivals.mark_seen();
            if should_check && self.has_taken_over(active, session_lost) {
                return true;
            }
            should_check = true;
            if Instant::now() >= until {
                return false;
            }
            // Wake up after `RETRY_RECHECK` even without a notification, because none is sent when
            // a link recovers.
            let recheck_at = until.min(Instant::now() + limits::RETRY_RECHECK);
            drop(tokio::time::timeout_at(recheck_at, arrivals.next()).await);
            // Coalesce wakeups, because thousands of devices may connect at the same time.
            tokio::time::sleep_until(until.min(Instant::now() + limits::CONNECT_RECHECK)).await;
        }
    }

    /// Returns `true` if the call's device is reachable. If `session_lost` is set, the device must
    /// have a newer session than the one last tried.
    fn has_taken_over(&self, active: &ActiveCall, session_lost: bool) -> bool {
        // For a group call, the choose stage checks which devices are available.
        let Some(device) = &active.call.device_id else { return true };
        let Ok(session) = self.session_of(&active.call, device) else { return false };
        if session.epoch <= active.route.epoch && session_lost {
            return false;
        }
        if session.node == self.registry.node() {
            self.sessions.table.entries.live(session.epoch).is_some()
        } else {
            self.peers.get(session.node).is_some_and(|peer| peer.is_up())
        }
    }
}

/// Counts a call against `limits::CONNECT_WAITERS` until dropped.
pub(super) struct WaitingGuard<'a>(&'a AtomicUsize);

impl<'a> WaitingGuard<'a> {
    pub(super) fn start(count: &'a AtomicUsize) -> Result<Self, Failure> {
        let waiting = Self(count);
        if count.fetch_add(1, Ordering::Relaxed) >= limits::CONNECT_WAITERS {
            let message = "too many calls are waiting for devices to connect";
            return Err(Failure::not_executed(Reason::Overloaded, message));
        }
        Ok(waiting)
    }
}

impl Drop for WaitingGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
