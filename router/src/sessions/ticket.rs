//! Handles for cancelling calls that a session has accepted.

use std::sync::Arc;

use super::{
    device::calls::Tag, failures::CancelReason, live_device::LiveSession, local_calls::idempotent::Waiter,
};

/// A handle to an accepted call.
#[derive(Clone)]
pub(crate) enum Ticket {
    /// The call has a dedicated execution.
    Own(SessionCall),
    /// The call is idempotent and may share its execution with other callers.
    Shared(Waiter),
    /// The call was completed immediately from a stored result.
    Answered,
}

impl Ticket {
    /// Returns `true` if the call is known to have been written to its device, and has not completed.
    pub(crate) fn is_at_device(&self) -> bool {
        match self {
            Self::Own(call) => call.is_at_device(),
            Self::Shared(waiter) => waiter.execution().is_some_and(|call| call.is_at_device()),
            Self::Answered => false,
        }
    }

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
    fn is_at_device(&self) -> bool {
        self.live.connection.has_written(&self.live, self.tag)
    }

    pub(crate) fn cancel(&self, why: CancelReason) {
        self.live.connection.cancel(&self.live, self.tag, why);
    }
}
