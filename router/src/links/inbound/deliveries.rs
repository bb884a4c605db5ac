//! Reports to the origin which running calls have reached their devices.
//!
//! After a deadline, the origin waits only briefly for the holder's failure. If jitter or load delays
//! that failure, these earlier reports still attribute the timeout to the device.

use super::{InboundLink, state::Call};
use crate::{limits, sessions::ticket::Ticket};

/// Whether the origin has been told that a call has reached its device.
#[derive(Clone, Copy)]
pub(super) enum DeliveryReport {
    Pending,
    Sent,
}

impl InboundLink {
    /// Returns the calls to list in the response to a heartbeat. Each call is listed at most once.
    pub(super) fn newly_delivered(&self) -> Vec<u64> {
        // Sessions are queried without the link's lock, which their results need.
        let candidates = self.next_candidates().into_iter();
        let delivered: Vec<u64> =
            candidates.filter_map(|(id, ticket)| ticket.is_at_device().then_some(id)).collect();
        let state = &mut *self.state.lock();
        for call_id in &delivered {
            if let Some(Call::Running(.., report)) = state.calls.get_mut(call_id) {
                *report = DeliveryReport::Sent;
            }
        }
        delivered
    }

    pub(super) fn next_candidates(&self) -> Vec<(u64, Ticket)> {
        let state = &mut *self.state.lock();
        if state.unreported.is_empty() {
            let pending = state
                .calls
                .iter()
                .filter(|(_, call)| matches!(call, Call::Running(.., DeliveryReport::Pending)));
            state.unreported = pending.map(|(id, _)| *id).collect();
        }
        let running =
            std::iter::from_fn(|| state.unreported.pop()).filter_map(|id| match state.calls.get(&id)? {
                Call::Running(ticket, ..) => Some((id, ticket.clone())),
                _ => None,
            });
        running.take(limits::DELIVERY_CHECKS).collect()
    }
}
