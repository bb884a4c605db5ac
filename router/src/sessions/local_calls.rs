//! Delivers calls to local devices, either to a session by epoch or to the least loaded device of a
//! group. Local and forwarded calls take the same path.

pub(crate) mod idempotent;
mod refusals;

use std::{sync::Arc, time::Duration};

use compact_str::CompactString;
use rollcall_registry::{
    Registrar,
    faults::{self, Failpoint},
    model::{
        ids::{Epoch, LogIndex, NodeId},
        profile::ANY_ACTION,
    },
    view::Route,
};
use tokio::time::Instant;

use self::{
    idempotent::{IdempotentCalls, IdempotentStart},
    refusals::Fitness,
};
use super::{
    connection::{Connection, slot::DeliveryOptions},
    device::Start,
    failures,
    live_device::LiveSession,
    table::{SessionTable, groups::Rotation, transition::Entry},
    ticket::Ticket,
};
use crate::{
    config::Isolation,
    limits,
    model::{
        call_filter::MismatchCause,
        delivery::{Delivery, IdempotencyKey, Queueing, ReplyTo},
        group_query::GroupQuery,
        outcome::{Failure, Reason},
    },
    placement::{affinity::KeyHash, devices::Readiness},
};

/// Maximum number of devices to try for one group call. A pick can fail if concurrent calls fill
/// the device first.
const PICKS: usize = 3;

/// The entry point for calls to local devices.
pub(crate) struct LocalCalls<R> {
    table: Arc<SessionTable<R>>,
    pub(crate) idempotent: Arc<IdempotentCalls>,
}

impl<R: Registrar> LocalCalls<R> {
    pub(crate) fn new(table: Arc<SessionTable<R>>) -> Self {
        Self { idempotent: IdempotentCalls::new(table.context.config.memory.clone()), table }
    }

    /// Returns `true` if a call from `origin` may be sent to a device that has been silent for
    /// `silence`.
    ///
    /// A node that holds its lease serves all calls. Otherwise the [`Isolation`] setting applies,
    /// and only recently active devices are called, because silent devices may have moved to
    /// another node.
    pub(crate) fn serves(&self, origin: NodeId, silence: Duration) -> bool {
        let (registry, config) = (&self.table.registry, &self.table.context.config);
        let isolated = || match config.isolation {
            Isolation::Fence => false,
            Isolation::ServeLocal => origin == registry.node(),
            Isolation::ServeAll => true,
        };
        registry.lease_held() || (isolated() && silence <= config.max_active_silence())
    }

    /// Delivers a call to the session with `epoch`, which the caller named or `key` selected.
    ///
    /// # Errors
    /// Returns `reply` with the failure. The reason is `STALE_ROUTE` if this node has no such
    /// session.
    pub(crate) fn to_session(
        &self,
        epoch: Epoch,
        key: Option<KeyHash>,
        query: GroupQuery<'_>,
        delivery: impl FnOnce() -> Box<Delivery>,
        terms: DeliveryOptions<'_>,
        reply: ReplyTo,
    ) -> Result<Ticket, (ReplyTo, Failure)> {
        let live = match self.session(epoch) {
            Ok(live) => live,
            Err(failure) => return Err((reply, failure)),
        };
        let Some(key) = key else { return self.hand_over(live, delivery, terms, reply) };
        let refused = match live.status.mismatch(query.action, || query.call.size()) {
            Some(mismatch) => Err((reply, mismatch.refusal(terms.now))),
            None => self.hand_over(Arc::clone(&live), delivery, terms, reply),
        };
        refused
            .map_err(|(reply, failure)| (reply, self.extend_refusal(failure, &live, key, query, terms.now)))
    }

    fn session(&self, epoch: Epoch) -> Result<Arc<LiveSession>, Failure> {
        match self.table.entries.get(epoch) {
            Some(Entry::Live(live)) => Ok(live),
            Some(Entry::Resumable(_)) => Err(failures::detached()),
            Some(Entry::Unregistered(_) | Entry::Closing(_)) | None => Err(Failure::not_executed(
                Reason::StaleRoute,
                "the device's session is no longer on this node",
            )),
        }
    }

    /// See [`crate::Router::check_delivery`].
    pub(crate) fn check_delivery(
        &self,
        origin: NodeId,
        epoch: Option<Epoch>,
        query: GroupQuery<'_>,
    ) -> Result<(CompactString, Start), Failure> {
        let check = |live: Arc<LiveSession>| {
            self.check_holder(&live, origin)?;
            if live.status.is_unsubscribed() {
                return Err(MismatchCause::Unsubscribed.failure().on_device(live.key.device.clone()));
            }
            // If no action is given, a route is explained with that of the profile, which may be `*`.
            if !matches!(query.action, "" | ANY_ACTION)
                && let Some(mismatch) = live.status.mismatch(query.action, || query.call.size())
            {
                return Err(mismatch.cause.failure().on_device(live.key.device.clone()));
            }
            Ok((live.key.device.clone(), live.connection.check_delivery(&live)?))
        };
        if let Some(epoch) = epoch {
            return check(self.session(epoch)?);
        }
        let offer = |live, ()| check(live).map_err(|failure| ((), failure));
        self.to_any(query, Queueing::Allowed, Rotation::Keep, (), offer).map_err(|((), failure)| failure)
    }

    /// Delivers a call to the least loaded local device that matches `query`.
    ///
    /// # Errors
    /// Returns `reply` with the failure. If this node has no matching device, the reason is
    /// `HOLDER_DRAINING` while it drains, `NOT_CONNECTED` if the group has resumable sessions, and
    /// `STALE_ROUTE` otherwise.
    pub(crate) fn to_group(
        &self,
        query: GroupQuery<'_>,
        mut delivery: impl FnMut() -> Box<Delivery>,
        terms: DeliveryOptions<'_>,
        reply: ReplyTo,
    ) -> Result<Ticket, (ReplyTo, Failure)> {
        let offer = |live: Arc<LiveSession>, reply| {
            let mut terms = terms;
            // A device that has just moved here may turn out to be busy.
            if live.is_in_handover(terms.now) && terms.queueing == Queueing::Allowed {
                let is_other = |other: &LiveSession| other.epoch != live.epoch;
                if let Some((_, Readiness::Ready)) =
                    self.table.entries.groups.pick(query, Rotation::Keep, is_other)
                {
                    terms.queueing = Queueing::Forbidden;
                }
            }
            self.hand_over(live, &mut delivery, terms, reply)
        };
        self.to_any(query, terms.queueing, Rotation::Advance, reply, offer)
    }

    /// Offers a call to the best devices for `query` until one accepts. A refusal returns `reply`.
    fn to_any<T, Reply>(
        &self,
        query: GroupQuery<'_>,
        queueing: Queueing,
        rotation: Rotation,
        mut reply: Reply,
        mut offer: impl FnMut(Arc<LiveSession>, Reply) -> Result<T, (Reply, Failure)>,
    ) -> Result<T, (Reply, Failure)> {
        let mut refused: Option<Failure> = None;
        for _ in 0..PICKS {
            // The least loaded device may have a full queue while one with less capacity has not.
            let may_take = |live: &LiveSession| {
                refused.as_ref().is_none_or(|refused| {
                    refused.device_id.as_ref() != Some(&live.key.device)
                        && self.fitness(live, None) > Fitness::QueueFull
                })
            };
            let Some((live, readiness)) = self.table.entries.groups.pick(query, rotation, may_take) else {
                match self.group_mismatch(query) {
                    // This failure names no device, because it applies to all of them.
                    Some(mismatch) if refused.is_none() => {
                        return Err((reply, mismatch.refusal(Instant::now())));
                    }
                    // A device may have subscribed since the pick.
                    Some(_) | None => continue,
                }
            };
            if let Err(failure) = check_pick(&live, readiness, queueing) {
                return Err((reply, failure));
            }
            match offer(live, reply) {
                Ok(accepted) => return Ok(accepted),
                // Do not try another device after a non-retryable failure. This device may already
                // have executed the call, and another device could not detect the duplicate.
                Err((unused, failure)) if !failure.retryable() => return Err((unused, failure)),
                Err((unused, failure)) => {
                    reply = unused;
                    refused = Some(failure);
                }
            }
        }
        let mut failure = refused.unwrap_or_else(|| self.no_local_device(query));
        // The node has no device with room, so the origin need not ask for another one.
        failure.device_id.take_if(|_| failure.reason == Reason::DeviceBusy);
        Err((reply, failure))
    }

    /// Returns the failure for a group call that matches no live session on this node.
    fn no_local_device(&self, query: GroupQuery<'_>) -> Failure {
        let may_resume = self.table.entries.resumable_groups.contains(query.namespace, query.group);
        match (self.table.context.is_draining(), may_resume) {
            (true, _) => failures::draining(),
            (false, false) => Failure::not_executed(
                Reason::StaleRoute,
                "no matching device of the group is connected to this node",
            ),
            (false, true) => failures::detached(),
        }
    }

    /// Fails if this node must not call the device on behalf of `origin`.
    fn check_holder(&self, live: &LiveSession, origin: NodeId) -> Result<(), Failure> {
        // Check the lease first, because `silence()` takes the connection's lock.
        if !self.table.registry.lease_held() && !self.serves(origin, live.connection.silence()) {
            return Err(failures::fenced());
        }
        if live.status.is_suspect() {
            return Err(failures::site_lost().on_device(live.key.device.clone()));
        }
        Ok(())
    }

    fn hand_over(
        &self,
        live: Arc<LiveSession>,
        delivery: impl FnOnce() -> Box<Delivery>,
        terms: DeliveryOptions<'_>,
        reply: ReplyTo,
    ) -> Result<Ticket, (ReplyTo, Failure)> {
        if let Err(failure) = self.check_holder(&live, terms.token.origin) {
            return Err((reply, failure));
        }
        if let Some(name) = terms.name.filter(|_| !faults::is_on(Failpoint::Repeats)) {
            return self.enter(live, delivery, terms, name, reply);
        }
        Connection::deliver(live, delivery, terms, reply).map(Ticket::Own)
    }

    /// Delivers an idempotent call: starts a new execution, joins the running one, or returns the
    /// stored result.
    fn enter(
        &self,
        live: Arc<LiveSession>,
        delivery: impl FnOnce() -> Box<Delivery>,
        terms: DeliveryOptions<'_>,
        name: &IdempotencyKey,
        reply: ReplyTo,
    ) -> Result<Ticket, (ReplyTo, Failure)> {
        let (waiter, execution) = match self.idempotent.enter(&live.key, name, reply) {
            IdempotentStart::Execute(waiter, execution) => (waiter, execution),
            IdempotentStart::Joined(waiter) => return Ok(Ticket::Shared(waiter)),
            IdempotentStart::Answered => return Ok(Ticket::Answered),
            IdempotentStart::Refused(reply, failure) => return Err((reply, failure)),
        };
        match Connection::deliver(live, delivery, terms, execution) {
            Ok(call) => {
                waiter.started(call);
                Ok(Ticket::Shared(waiter))
            }
            Err((execution, failure)) => match waiter.not_started(execution, &failure) {
                Some(reply) => Err((reply, failure)),
                // The caller has already received a result.
                None => Ok(Ticket::Answered),
            },
        }
    }

    /// Returns `true` if a missing session may be about to appear. That is the case if the local
    /// replica has not applied the call's route index `index`, or if an attach is in progress.
    pub(crate) fn may_catch_up(&self, index: LogIndex) -> bool {
        self.table.registry.view().applied_index() < index || !self.table.opening.is_empty()
    }

    /// Returns how long a call without an alternative waits for the local replica.
    pub(crate) fn follow_timeout(&self) -> Duration {
        limits::FOLLOW_TIMEOUT + self.table.registry.voter_round_trip() * limits::FOLLOW_ROUND_TRIPS
    }

    /// Waits until the local replica has applied `index`, and the session for which `is_missing` checks has
    /// finished opening. The registry shows a session up to a round trip before it accepts calls.
    pub(crate) async fn catch_up(
        &self,
        index: LogIndex,
        has_alternative: bool,
        is_missing: impl Fn() -> bool,
    ) {
        let timeout = if has_alternative { limits::ROUTE_TIMEOUT } else { self.follow_timeout() };
        let until = Instant::now() + timeout;
        if self.table.registry.view().applied_index() < index {
            drop(self.table.registry.wait_applied(index, timeout).await);
        }
        let is_settled = || has_alternative || self.table.opening.is_empty() || !is_missing();
        self.table.arrivals.poll_for(until, is_settled).await;
    }

    /// Returns `true` if the registry has the session with `epoch`, but the session table does not.
    pub(crate) fn is_session_missing(&self, namespace: &str, device: &str, epoch: Epoch) -> bool {
        let route = self.table.registry.view().route(namespace, device);
        matches!(route, Route::Held { session, .. } if session.epoch == epoch)
            && self.table.entries.get(epoch).is_none()
    }

    /// Returns `true` if the registry has a local device for `query`, but the session table does not.
    pub(crate) fn is_group_missing(&self, query: GroupQuery<'_>) -> bool {
        let (registry, mut holders) = (&self.table.registry, Vec::new());
        registry.view().group_holders(query.namespace, query.group, query.action, query.labels, &mut holders);
        holders.iter().any(|it| it.node == registry.node())
            && !self.has_device(GroupQuery { avoided: &[], ..query })
    }

    /// Returns `true` if a live session would accept or refuse a call for `query`.
    pub(crate) fn has_device(&self, query: GroupQuery<'_>) -> bool {
        self.table.entries.groups.pick(query, Rotation::Keep, |_| true).is_some()
            || self.group_mismatch(query).is_some()
    }
}

/// Fails if `live`, the best local device for a group call, cannot take the call.
fn check_pick(live: &LiveSession, readiness: Readiness, queueing: Queueing) -> Result<(), Failure> {
    match readiness {
        Readiness::Busy if queueing == Queueing::Forbidden => Err(Failure::not_executed(
            Reason::DeviceBusy,
            "all matching devices of the group on this node are at capacity",
        )),
        Readiness::Ready | Readiness::Busy => Ok(()),
        Readiness::Ejected if live.status.is_stopping() => Err(failures::stopping()),
        Readiness::Ejected if live.status.is_suspect() => Err(failures::site_lost()),
        Readiness::Ejected if live.status.is_silent() => Err(failures::silent(live.connection.silence())),
        Readiness::Ejected => Err(failures::ejected()),
    }
}
