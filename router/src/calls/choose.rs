//! The choose stage: picks the target of a call's next attempt, and decides how to proceed when an
//! attempt fails.
//!
//! [`search`] has the rule, `refusal` classifies failures for it, and `candidates` looks up its
//! candidates in the registry. This file connects them to a call, and waits where the rule says so.

mod candidates;
mod group_cache;
pub(super) mod refusal;
mod saturation;
pub(super) mod search;

use std::{sync::atomic::Ordering, time::Duration};

use rollcall_registry::{Registrar, model::ids::NodeId};
use tokio::time::Instant;

pub(super) use self::{
    candidates::no_device,
    group_cache::GroupCache,
    saturation::Saturation,
    search::{Search, Target},
};
use self::{
    refusal::Selection,
    search::{Skip, Step, Verdict},
};
use super::{active_call::ActiveCall, engine::Engine, limits::too_late, retry::WaitingGuard};
use crate::{
    limits,
    metrics::Path,
    model::{
        call::{Call, Reply},
        delivery::Queueing,
        outcome::{Failure, Outcome, Reason},
    },
    placement::affinity::KeyHash,
};

/// The next step of a call.
pub(super) enum Next {
    /// Choose a target and make an attempt.
    Attempt,
    /// The target refused the call because the device has a newer session, or the group's last device
    /// has left it. Wait for the local registry replica to show that, then make another attempt.
    AwaitMove(Target, Box<Failure>),
    /// No device can receive the call, but a new one may still subscribe. Wait, then search again.
    AwaitSubscription,
    /// Fail the call.
    End(Box<Failure>),
}

impl<R: Registrar> Engine<R> {
    /// Picks the target of the next attempt and records the attempt in `active`.
    ///
    /// # Errors
    /// Returns the call's next step if no target is left.
    pub(super) fn choose(
        &self,
        active: &mut ActiveCall,
        cache: &mut GroupCache,
        now: Instant,
    ) -> Result<Target, Next> {
        let target = match &active.call.device_id {
            Some(device) => self.named_target(active, device).map_err(|it| self.give_up(&active.call, it))?,
            None => self.group_target(active, cache, now)?,
        };
        let path = if target.node == self.registry.node() { Path::Local } else { Path::Peer };
        active.attempt(target, path, self.registry.view().applied_index(), now);
        Ok(target)
    }

    fn named_target(&self, active: &ActiveCall, device: &str) -> Result<Target, Failure> {
        let session = self.session_of(&active.call, device)?;
        let queueing = match active.pinned {
            None => Queueing::Allowed,
            Some(epoch) if session.epoch == epoch && session.node == self.registry.node() => {
                Queueing::Reserved
            }
            Some(_) => {
                return Err(Failure::not_executed(
                    Reason::StaleRoute,
                    "the device has moved to a different session",
                ));
            }
        };
        Ok(Target { node: session.node, session: Some((session.epoch, session.instance)), queueing })
    }

    fn group_target(
        &self,
        active: &mut ActiveCall,
        cache: &mut GroupCache,
        now: Instant,
    ) -> Result<Target, Next> {
        let ActiveCall { call, search, keyed, .. } = active;
        if search.out().attempts() == 0 {
            search.is_saturated = self.saturation.enter(call);
        }
        *keyed = None;
        let best = |skip: Skip<'_>| {
            let key = match &call.affinity_key {
                // A holder must never pick for a limited call. Request IDs spread such calls evenly.
                key if self.is_limited(call) => key.as_deref().unwrap_or(&call.request_id),
                Some(key) if skip.attempts() < limits::AFFINITY_ATTEMPTS => key,
                Some(_) | None => return self.best_by_load(call, skip, cache, now),
            };
            let key = KeyHash::new(key);
            let (best, device) = self.best_by_key(call, key, skip)?;
            *keyed = Some(Box::new((key, device)));
            Ok(best)
        };
        match search.next(best) {
            Step::Try(target) => Ok(target),
            Step::Wait(_) if now < search.end_of_wait(call, now) => Err(Next::AwaitSubscription),
            Step::Wait(failure) | Step::Fail(failure) => Err(self.give_up(call, *failure)),
        }
    }

    /// Records that the attempt at `target` failed, and returns the call's next step.
    pub(super) fn after_failure(
        &self,
        active: &mut ActiveCall,
        target: Target,
        mut failure: Failure,
    ) -> Next {
        if failure.device_id.is_none() {
            failure.device_id = active.device().map(Into::into);
        }
        let verdict = decide_retry(active, target, &mut failure);
        active.call.attempt_failed(active.route.began, &failure);
        self.act_on(verdict, &active.call, target, failure)
    }

    fn act_on(&self, verdict: Verdict, call: &Call, target: Target, failure: Failure) -> Next {
        match verdict {
            Verdict::Continue => Next::Attempt,
            Verdict::AwaitMove => Next::AwaitMove(target, Box::new(failure)),
            Verdict::Final => self.give_up(call, failure),
        }
    }

    /// Handles [`Next::AwaitMove`].
    pub(super) async fn await_move(
        &self,
        active: &mut ActiveCall,
        target: Target,
        mut refused: Failure,
    ) -> Next {
        if refused.device_id.is_none() {
            self.await_holder(active, target.node).await;
            return Next::Attempt;
        }
        let (call, table) = (&active.call, &self.sessions.table);
        let current =
            || self.session_of(call, refused.device_id.as_deref()?).ok().filter(|it| it.node == target.node);
        let stale = target.session.map(|(epoch, _)| epoch).or_else(|| Some(current()?.epoch));
        // A new session is in the registry shortly before it accepts calls, so the target itself may
        // have become usable.
        let has_opened = |epoch| target.session.is_some() && table.entries.live(epoch).is_some();
        let has_moved = || current().is_none_or(|it| Some(it.epoch) > stale || has_opened(it.epoch));
        let is_opening = || {
            let session = refused.device_id.as_deref().and_then(|device| self.session_of(call, device).ok());
            session
                .is_some_and(|it| it.node == self.registry.node() && table.entries.live(it.epoch).is_none())
                && !table.opening.is_empty()
        };
        // A call has no alternative if it was allowed to queue at one device, or was sent to a draining node.
        let is_last_device = target.session.is_some() && target.queueing != Queueing::Forbidden;
        let must_follow = is_last_device || self.registry.view().is_draining(target.node);
        let timeout =
            if must_follow { self.sessions.local_calls.follow_timeout() } else { limits::ROUTE_TIMEOUT };
        let until = call.deadline.min(Instant::now() + timeout);
        if table.arrivals.wait_for(until, || has_moved() && !is_opening()).await || target.session.is_none() {
            return Next::Attempt;
        }
        let verdict = decide_retry(active, target, &mut refused);
        self.act_on(verdict, &active.call, target, refused)
    }

    /// Waits until the group has a candidate again, or the replica shows that its devices have left `vacated`.
    async fn await_holder(&self, active: &mut ActiveCall, vacated: NodeId) {
        let ActiveCall { call, search, .. } = active;
        let (local, table, me) = (&self.sessions.local_calls, &self.sessions.table, self.registry.node());
        let labels: Vec<_> = call.labels().collect();
        let has_local_device = || local.has_device(call.query(&labels));
        // Another node has waited for its opening sessions before it refused. This one has not.
        let is_eligible = |node| !search.out().node(node) || (node == me && vacated == me);
        let is_candidate = |node| is_eligible(node) && (node != me || has_local_device());
        let is_changing =
            |node| node == vacated || (node == me && is_eligible(me) && !table.opening.is_empty());
        let is_settled = || {
            let holders = self.holders(call.query(&labels)).unwrap_or_default();
            holders.iter().any(|it| is_candidate(it.node)) || !holders.iter().any(|it| is_changing(it.node))
        };
        table.arrivals.poll_for(call.deadline.min(Instant::now() + local.follow_timeout()), is_settled).await;
        if vacated == me && has_local_device() {
            search.retry_last();
        }
    }

    /// Handles [`Next::AwaitSubscription`]. Waiting at the new device instead would occupy its capacity,
    /// and would miss a subscription of any other device.
    pub(super) async fn await_subscription(&self, active: &mut ActiveCall) -> Result<(), Failure> {
        let _counted = WaitingGuard::start(&self.waiting)?;
        // Each search sends the payload to other nodes again.
        let cost = 1 + active.call.payload.len() / limits::SUBSCRIBE_RECHECK_BYTES;
        let delay = Duration::from_millis(self.waiting.load(Ordering::Relaxed).saturating_mul(cost) as u64);
        let delay = delay.clamp(limits::SUBSCRIBE_RECHECK, limits::AWAY_RECHECK);
        let now = Instant::now();
        tokio::time::sleep_until(active.search.end_of_wait(&active.call, now).min(now + delay)).await;
        active.search.restart();
        if Instant::now() < active.call.deadline { Ok(()) } else { Err(too_late()) }
    }

    /// Charges the refusals of a search that found no room to the group's budget.
    pub(super) fn end_search(&self, active: &ActiveCall, result: &Result<Reply, Failure>) {
        let was_futile = || match result {
            Ok(reply) => reply.timings.queue != Some(Duration::ZERO),
            Err(failure) => failure.outcome == Outcome::NotExecuted,
        };
        if active.search.full_refusals > 0 && was_futile() {
            self.saturation.charge(&active.call, active.search.full_refusals);
        }
    }
}

fn decide_retry(active: &mut ActiveCall, target: Target, failure: &mut Failure) -> Verdict {
    let selection = match active.keyed.as_deref() {
        _ if active.pinned.is_some() => return Verdict::Final,
        _ if active.call.device_id.is_some() => Selection::Name,
        Some((key, device)) => Selection::Key(*key, device),
        None => Selection::Holder,
    };
    active.search.refused(target, selection, failure)
}
