//! Continues a group call that some devices cannot receive because of its action or size.
//!
//! Only a device's holder has its subscriptions and packet limit, so the origin learns of a
//! *mismatch* from a refusal. One refusal covers many of the holder's devices, so the attempts grow
//! with the number of nodes. A mismatch is no sign of overload, and does not use the reroute budget.
//!
//! Firmware often subscribes to one action at a time. If no device can receive the call while one has
//! only just connected, the origin repeats the search periodically. Waiting at that device instead
//! would occupy its capacity, and would miss a subscription of any other device.

use std::{sync::atomic::Ordering, time::Duration};

use rollcall_registry::Registrar;
use tokio::time::Instant;

use super::{Next, Search, Target};
use crate::{
    calls::{active_call::ActiveCall, engine::Engine, limits::too_late, retry::WaitingGuard},
    limits,
    links::outbound::unreachable,
    model::{
        call::Call,
        call_filter::is_mismatch,
        outcome::{Failure, Reason},
    },
};

/// The part of a [`Search`] that concerns mismatches.
#[derive(Default)]
pub(super) struct Mismatches {
    /// Whether the next attempt is exempt from the reroute budget.
    pub(super) is_exempt: bool,
    /// Whether a node was already asked to pick again.
    picked_again: bool,
    /// Whether a holder reported a new device that may still subscribe.
    may_subscribe: bool,
}

impl Search {
    /// Moves on from a `target` that cannot receive the call.
    pub(super) fn skip_mismatch(&mut self, target: Target, mut failure: Failure) {
        self.mismatches.is_exempt = true;
        self.mismatches.may_subscribe |= failure.retry_after.take().is_some_and(|left| !left.is_zero());
        match &mut self.affinity {
            Some(order) if order.exclusions() < limits::MISMATCH_ATTEMPTS => {
                order.exclude(target, failure.device_id.as_deref().unwrap_or_default());
                // The cause of a refusal for several devices may not be that of the last one.
                failure.device_id.take_if(|last| last.as_str() != order.device());
            }
            Some(_) => (self.affinity, self.ignores_key) = (None, true),
            // The device dropped the action after it was picked, so its node now picks another.
            None if failure.reason == Reason::ActionUnknown
                && failure.device_id.is_some()
                && !self.mismatches.picked_again =>
            {
                self.mismatches.picked_again = true;
            }
            None => {
                self.tried.push(target.node);
                self.allowed += u32::from(self.tried.len() <= limits::MISMATCH_ATTEMPTS);
            }
        }
        if self.failure.as_deref().is_none_or(|earlier| relevance(earlier) < relevance(&failure)) {
            self.failure = Some(Box::new(failure));
        }
    }
}

/// Ranks failures like [`crate::MismatchCause`]: a caller learns most from a device that has the
/// action, and must not get a permanent error if a retry may succeed.
fn relevance(failure: &Failure) -> u8 {
    match failure.reason {
        Reason::ActionUnknown => 0,
        Reason::PayloadTooLarge => 1,
        _ => 2,
    }
}

/// Returns when `call` stops waiting for a subscription. Half of the time that follows `connect_wait`
/// is left for the handler, or for a fallback.
fn end_of_wait(call: &Call) -> Instant {
    let start = call.deadline.min(call.arrived + call.connect_wait);
    start + limits::SUBSCRIBE_WAIT.min((call.deadline - start) / 2)
}

/// Returns the delay before a search is repeated. It grows with the number of `waiting` calls and the
/// size of the payload, because each search sends the payload to other nodes again.
fn recheck_delay(waiting: usize, payload_bytes: usize) -> Duration {
    let cost = waiting.saturating_mul(1 + payload_bytes / limits::SUBSCRIBE_RECHECK_BYTES);
    Duration::from_millis(cost as u64).clamp(limits::SUBSCRIBE_RECHECK, limits::AWAY_RECHECK)
}

impl<R: Registrar> Engine<R> {
    /// Returns the next step of a call that has no target left. The failure of an earlier attempt takes
    /// precedence over `failure`.
    pub(super) fn end_search(&self, call: &Call, search: &mut Search, failure: Failure) -> Next {
        let failure = search.failure.take().map_or(failure, |earlier| *earlier);
        let is_full = matches!(failure.reason, Reason::DeviceBusy | Reason::QueueFull);
        if search.mismatches.may_subscribe && Instant::now() < end_of_wait(call) && !is_full {
            return Next::AwaitSubscription;
        }
        // A mismatch tells the caller not to retry, which is only right if every holder was asked.
        let is_inconclusive = call.device_id.is_none()
            && is_mismatch(&failure)
            && self.has_unreachable_holder(call, &search.tried);
        self.give_up(call, if is_inconclusive { unreachable() } else { failure })
    }

    /// Handles [`Next::AwaitSubscription`].
    pub(in crate::calls) async fn await_subscription(&self, active: &mut ActiveCall) -> Result<(), Failure> {
        let _counted = WaitingGuard::start(&self.waiting)?;
        let delay = recheck_delay(self.waiting.load(Ordering::Relaxed), active.call.payload.len());
        tokio::time::sleep_until(end_of_wait(&active.call).min(Instant::now() + delay)).await;
        if Instant::now() >= active.call.deadline {
            return Err(too_late());
        }
        active.search = Search::default();
        Ok(())
    }
}
