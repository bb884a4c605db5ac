//! Handles for cancelling calls that a session has accepted.

use std::sync::Arc;

use super::{
    device::calls::Tag, failures::CancelReason, live_device::LiveSession, local_calls::idempotent::Waiter,
};

/// A handle to an accepted call.
pub(crate) enum Ticket {
    /// The call has a dedicated execution.
    Own(SessionCall),
    /// The call is idempotent and may share its execution with other callers.
    Shared(Waiter),
    /// The call was completed immediately from a stored result.
    Answered,
}

impl Ticket {
    /// Cancels the call. The caller gets a failure immediately, and the device is told to cancel if
    /// it has received the call and no other caller is waiting for it.
    pub(crate) fn cancel(&self, why: CancelReason) {
        match self {
            Self::Own(call) => call.cancel(why),
            Self::Shared(waiter) => waiter.cancel(why),
            Self::Answered => {}
        }
    }
}

/// Identifies a call by its session and tag.
#[derive(Clone)]
pub(crate) struct SessionCall {
    /// The version of the session that accepted the call.
    pub(crate) live: Arc<LiveSession>,
    pub(crate) tag: Tag,
}

impl SessionCall {
    pub(crate) fn cancel(&self, why: CancelReason) {
        self.live.connection.cancel(&self.live, self.tag, why);
    }
}
