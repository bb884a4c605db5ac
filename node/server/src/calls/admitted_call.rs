//! The result of admitting a call: either it goes to the router, or it ends early.

use rollcall_router::Call;

use super::{CallError, CallReply, policy::RuledCall};
use crate::telemetry::traces::CallTrace;

/// A call that has passed all checks and is ready for routing.
pub(super) struct AdmittedCall {
    pub(super) call: Call,
    /// Set if the call is traced.
    pub(super) trace: Option<Box<CallTrace>>,
    /// Set if the group's policy has rules.
    pub(super) ruled: Option<Box<RuledCall>>,
}

/// The result of a call that never reaches the router.
pub(super) enum EarlyEnd {
    Refused(CallError),
    /// A `fallback` rule supplied the reply.
    Answered(Box<CallReply>),
}

impl From<CallError> for EarlyEnd {
    fn from(error: CallError) -> Self {
        Self::Refused(error)
    }
}
