//! The choose stage: picks the target of a call's next attempt and decides how to proceed when an
//! attempt fails.
//!
//! There are three ways to pick a target:
//!
//! - A call that names a device goes to that device's session (`device`).
//! - A call with an affinity key tries the group's devices in an order derived from the key
//!   (`affinity`).
//! - Any other call goes to a node chosen by load, and that node picks the device (`group`).
//!
//! After a retryable failure, a group call moves on to another node or device, up to
//! `limits::PLACEMENT_ATTEMPTS` in total and subject to the node's reroute budget. `STALE_ROUTE`
//! means that the device has a newer session than the local registry replica shows. In that case
//! the call waits briefly for the replica to catch up and then follows the device to its new
//! session.
//!
//! A node whose devices are full refuses a call that still has other nodes to try. If none of those
//! has a working device, the call returns to that node and queues there. So does a call whose device
//! left or was ejected before receiving it. If the last attempt of a call with an affinity key finds
//! its device unusable, the call continues as if it had no key.
//!
//! `mismatch` handles devices whose connections cannot carry a call's action or size.

mod affinity;
mod device;
mod group;
mod group_cache;
mod mismatch;

use rollcall_registry::{
    Registrar,
    model::ids::{Epoch, InstanceId, NodeId},
    view::SessionView,
};
use tokio::time::Instant;

use self::{affinity::AffinityOrder, mismatch::Mismatches};
pub(super) use self::{group::no_device, group_cache::GroupCache};
use super::{active_call::ActiveCall, engine::Engine};
use crate::{
    limits,
    metrics::Path,
    model::{
        call_filter::is_mismatch,
        delivery::Queueing,
        outcome::{Failure, Outcome, Reason},
    },
    placement::affinity::KeyHash,
};

/// The destination of an attempt.
#[derive(Debug, Clone, Copy)]
pub(super) struct Target {
    /// The node to which the device is connected (its holder).
    pub(super) node: NodeId,
    /// The session's epoch and agent instance, or `None` to let `node` pick a device of the group.
    pub(super) session: Option<(Epoch, InstanceId)>,
    /// Whether the call may be queued if the device has no spare capacity.
    pub(super) queueing: Queueing,
    /// Whether this is the last node or device that the call can try.
    pub(super) last: bool,
}

impl Target {
    fn session(session: SessionView, queueing: Queueing, last: bool) -> Self {
        Self { node: session.node, session: Some((session.epoch, session.instance)), queueing, last }
    }
}

/// The next step of a call.
pub(super) enum Next {
    /// Choose a target and make an attempt.
    Attempt,
    /// The target refused the call because the device has a newer session. Wait for that session to
    /// appear in the local registry replica, then make another attempt.
    Follow(Target, Box<Failure>),
    /// No device can receive the call, but a new one may still subscribe. Wait, then search again.
    AwaitSubscription,
    /// Fail the call.
    End(Box<Failure>),
}

/// State of the search for a target, carried from one attempt to the next.
#[derive(Default)]
pub(super) struct Search {
    /// Maximum number of nodes or devices to try, or 0 before the first attempt.
    allowed: u32,
    /// Nodes on which an attempt has already failed.
    tried: Vec<NodeId>,
    /// The position in `tried` of a node that may still take the call: its devices were full, or the
    /// one that it picked stopped taking calls.
    return_to: Option<u8>,
    /// Number of attempts that failed because the device picked by the holder had just moved.
    moves: u32,
    affinity: Option<Box<AffinityOrder>>,
    /// Whether the affinity key has led only to unusable devices.
    ignores_key: bool,
    /// A target that is already chosen for the next attempt, such as the newer session of a device
    /// that refused the call.
    newer: Option<Box<Target>>,
    /// Whether the call was already redirected to a newer session of the current device after
    /// `STALE_ROUTE`. This happens at most once per device.
    followed: bool,
    mismatches: Mismatches,
    /// The failure of an earlier attempt, which is returned to the caller if no target is left.
    failure: Option<Box<Failure>>,
}

impl Search {
    /// Returns the device currently selected by the call's affinity key, if it has one.
    pub(super) fn device(&self) -> Option<&str> {
        self.affinity.as_ref().map(|order| order.device())
    }

    /// Returns the affinity key that selected the current device.
    pub(super) fn key(&self) -> Option<KeyHash> {
        self.affinity.as_ref().map(|order| order.key)
    }

    /// Plans a last attempt at `node`, which is about to enter `tried` but may have other devices.
    fn plan_return_to(&mut self, node: NodeId) {
        let has_attempts = self.tried.len() as u32 + 1 < self.allowed;
        if has_attempts && self.return_to.is_none() && !self.tried.contains(&node) {
            self.return_to = u8::try_from(self.tried.len()).ok();
        }
    }

    /// Returns a last attempt at the node in [`Self::return_to`].
    fn return_to_node(&mut self) -> Option<Target> {
        let node = *self.tried.get(usize::from(self.return_to.take()?))?;
        Some(Target { node, session: None, queueing: Queueing::Allowed, last: true })
    }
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
        let (call, search) = (&active.call, &mut active.search);
        let target = match search.newer.take() {
            Some(newer) => *newer,
            None => {
                if search.failure.is_some() && !std::mem::take(&mut search.mismatches.is_exempt) {
                    // Charge the reroute budget, but proceed even if other calls have emptied it.
                    // The budget was already checked before the first attempt.
                    let _ = self.reroutes.take();
                }
                let found = match (&call.device_id, &call.affinity_key) {
                    (Some(device), _) => self
                        .session_of(call, device)
                        .map(|session| Target::session(session, Queueing::Allowed, true)),
                    (None, Some(key)) if !search.ignores_key => self.by_affinity(call, key, search),
                    (None, _) => self.by_load(call, search, cache, now),
                };
                match found {
                    Ok(target) => target,
                    Err(failure) => {
                        search.return_to_node().ok_or_else(|| self.end_search(call, search, failure))?
                    }
                }
            }
        };
        let path = if target.node == self.registry.node() { Path::Local } else { Path::Peer };
        active.attempt(target, path, self.registry.view().applied_index(), now);
        Ok(target)
    }

    /// Pins a call that names its device to the local session with `epoch`. The call fails with
    /// `STALE_ROUTE` if the device's current session is a different one.
    pub(super) fn aim_at(&self, active: &mut ActiveCall, epoch: Epoch) -> Next {
        let device = active.call.device_id.as_deref().unwrap_or_default();
        let failure = match self.session_of(&active.call, device) {
            Ok(session) if session.epoch == epoch && session.node == self.registry.node() => {
                active.search.newer = Some(Target::session(session, Queueing::Reserved, true).into());
                active.search.followed = true;
                return Next::Attempt;
            }
            Ok(_) => Failure::not_executed(Reason::StaleRoute, "the device has moved to a different session"),
            Err(failure) => failure,
        };
        Next::End(Box::new(failure))
    }

    /// Returns how many nodes or devices a group call may try, and adds the call's contribution to
    /// the reroute budget.
    ///
    /// While the budget is exhausted, the call gets a single attempt, which may queue at its
    /// target.
    fn allowed_attempts(&self) -> u32 {
        self.reroutes.earn();
        if self.reroutes.has_token() { limits::PLACEMENT_ATTEMPTS } else { 1 }
    }

    /// Decides how to proceed after an attempt at `target` failed with `failure`.
    pub(super) fn next(&self, active: &mut ActiveCall, target: Target, failure: Failure) -> Next {
        let search = &mut active.search;
        if is_stale(&failure) {
            if target.session.is_some() && !search.followed {
                search.followed = true;
                return Next::Follow(target, Box::new(failure));
            }
            if target.session.is_none() && failure.device_id.is_some() {
                search.moves += 1;
                return Next::Follow(target, Box::new(failure));
            }
        }
        if active.call.device_id.is_none() && is_mismatch(&failure) {
            search.skip_mismatch(target, failure);
            return Next::Attempt;
        }
        if target.session.is_none() && has_lost_device(&failure) {
            search.plan_return_to(target.node);
        }
        let is_full = matches!(failure.reason, Reason::DeviceBusy | Reason::QueueFull);
        let may_return = search.return_to.is_some() && !is_full;
        let over = target.last && (target.session.is_some() || !(may_have_moved(&failure) || may_return));
        if over || !failure.retryable() {
            return self.give_up(&active.call, failure);
        }
        if target.session.is_none() {
            if is_full && target.queueing == Queueing::Forbidden {
                search.return_to = u8::try_from(search.tried.len()).ok();
            }
            search.tried.push(target.node);
        }
        if let Some(order) = search.affinity.as_mut().filter(|_| !is_full) {
            order.mark_unusable();
            if target.queueing == Queueing::Allowed && self.reroutes.has_token() {
                (search.affinity, search.ignores_key) = (None, true);
            }
        }
        // If no other device is there, the loss of the first one remains the cause.
        let found_none = matches!(failure.reason, Reason::StaleRoute | Reason::NotConnected);
        let is_loss = |earlier: &Failure| has_lost_device(earlier) && may_have_moved(earlier);
        if !(found_none && search.failure.as_deref().is_some_and(is_loss)) {
            search.failure = Some(Box::new(failure));
        }
        Next::Attempt
    }

    /// Handles [`Next::Follow`]: waits up to `limits::ROUTE_TIMEOUT` for the local registry replica
    /// to show the device's newer session.
    pub(super) async fn follow(&self, active: &mut ActiveCall, target: Target, refused: Failure) -> Next {
        let Some((stale, _)) = target.session else {
            // The holder picked a device that has since moved. Wait for the replica to show the
            // move, so that the next attempt sees whether that node still holds devices of the
            // group.
            self.await_move(&active.call, &refused, target.node).await;
            active.search.failure = Some(Box::new(refused));
            return Next::Attempt;
        };
        let device = active.device().unwrap_or_default();
        match self.newer_session_of(&active.call, device, stale).await {
            Ok(Some(newer)) => {
                active.search.newer = Some(Target::session(newer, target.queueing, target.last).into());
                Next::Attempt
            }
            Ok(None) => self.next(active, target, refused),
            Err(failure) => self.next(active, target, failure),
        }
    }
}

/// Returns `true` if the call was refused because the device has a newer session.
fn is_stale(failure: &Failure) -> bool {
    failure.reason == Reason::StaleRoute && failure.outcome == Outcome::NotExecuted
}

/// Returns `true` if one particular device has stopped taking calls.
fn has_lost_device(failure: &Failure) -> bool {
    failure.device_id.is_some()
        && matches!(failure.reason, Reason::DeviceLost | Reason::NotConnected | Reason::DeviceEjected)
}

/// Returns `true` if `failure` suggests that the device moved to another node. In that case a new
/// target may exist even though the failed one was the last candidate.
pub(super) fn may_have_moved(failure: &Failure) -> bool {
    matches!(
        failure.reason,
        Reason::StaleRoute
            | Reason::NotConnected
            | Reason::DeviceLost
            | Reason::HolderUnreachable
            | Reason::HolderFenced
            | Reason::HolderDraining
    )
}

/// Returns `true` if the call failed because no matching device is connected.
pub(super) fn is_nobody_there(failure: &Failure) -> bool {
    failure.outcome == Outcome::NotExecuted
        && matches!(failure.reason, Reason::NoDevice | Reason::NotConnected)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Call;

    #[test]
    fn search_and_call_stay_within_size_limits() {
        assert!(size_of::<Search>() <= 64, "{}", size_of::<Search>());
        assert!(size_of::<Call>() <= 400, "{}", size_of::<Call>());
    }
}
