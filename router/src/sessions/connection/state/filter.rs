//! Holds back the calls for which a new MQTT device may still subscribe.
//!
//! Such a call keeps its place in the device's capacity, but is not written. It is therefore certainly
//! not executed if its session ends or its deadline passes. When the wait is over, the call is written,
//! and the transport refuses it.

use std::{cell::RefCell, sync::Arc};

use tokio::time::Instant;

use super::{Slot, State};
use crate::{
    model::call_filter::{CallFilter, CallSize, end_of_subscribe_wait},
    sessions::connection::{effects::Effects, host::Request, slot::PayloadKey},
};

/// The filter of a connection, and the calls that wait for it to change.
pub(super) struct Filtered {
    pub(super) filter: Arc<dyn CallFilter>,
    /// In the order in which they became ready. Bounded by the capacity of the devices.
    held: Vec<PayloadKey>,
    /// The time of the next [`State::held_calls_due`].
    due: Option<Instant>,
}

impl State {
    /// Sets or removes the filter of the connection's current and future sessions.
    pub(crate) fn set_filter(&mut self, filter: Option<&Arc<dyn CallFilter>>) {
        self.release_held_calls();
        let due = self.filtered.take().and_then(|previous| previous.due);
        self.filtered =
            filter.map(|filter| Box::new(Filtered { filter: Arc::clone(filter), held: Vec::new(), due }));
        self.open_devices().for_each(|open| open.live.status.set_filter(filter.cloned()));
    }

    /// Checks the held calls again, unless the timer for `due` has been replaced by an earlier one.
    pub(crate) fn held_calls_due(&mut self, due: Instant) {
        if self.filtered.as_mut().and_then(|filtered| filtered.due.take_if(|at| *at == due)).is_some() {
            self.release_held_calls();
        }
    }

    /// Returns `true` if the ready call `key` must not be written yet, and keeps it.
    pub(super) fn hold_back(&mut self, key: PayloadKey, now: Instant, effects: &mut Effects) -> bool {
        let (Some(filtered), Some(Slot::Open(open))) = (&mut self.filtered, self.slots.get(&key.0)) else {
            return false;
        };
        let Some((call, since, deadline)) = open.device.ready(key.1) else { return false };
        let size =
            CallSize::new(call.payload.len() as usize, call.headers.content_type(), call.headers.metadata())
                .with_caller(&call.caller);
        let until =
            filtered.filter.mismatch(&call.action, size).and_then(|mismatch| mismatch.subscribe_deadline);
        let until = until.map(|until| until.min(end_of_subscribe_wait(since, deadline)));
        let Some(until) = until.filter(|until| now < *until) else { return false };
        filtered.held.retain(|(slot, tag)| *slot != key.0 || open.device.ready(*tag).is_some());
        filtered.held.push(key);
        if filtered.due.is_none_or(|due| until < due) {
            filtered.due = Some(until);
            effects.requests.push(Request::ReleaseHeldCalls(until));
        }
        true
    }

    /// Discards the held calls of `slot`.
    pub(super) fn forget_held_calls(&mut self, slot: u32) {
        if let Some(filtered) = &mut self.filtered {
            filtered.held.retain(|(of, _)| *of != slot);
        }
    }

    /// Returns the held calls to the outbox, ahead of the calls that became ready after them.
    fn release_held_calls(&mut self) {
        let Some(filtered) = self.filtered.as_mut().filter(|filtered| !filtered.held.is_empty()) else {
            return;
        };
        let calls = RefCell::new(std::mem::take(&mut filtered.held));
        let take = |key: &PayloadKey| {
            calls.borrow_mut().push(*key);
            false
        };
        self.outbox.retain_calls(take, |_| true);
        calls.into_inner().into_iter().for_each(|key| self.outbox.push_small(key));
    }
}
