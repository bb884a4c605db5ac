//! Makes the admission decisions for a call without sending, charging or counting it.

use rollcall_router::{Call, Failure};
use tokio::time::Instant;

use super::{
    CallContext, CallRequest, CallService, InvalidField,
    policy::{Next, RuledCall},
    service::{access_failure, visible_to},
    validate,
};
use crate::access::{CallScope, Identity};

/// The results of the admission checks for one call, in the order in which they apply.
pub struct DryRun {
    /// The call as the router would receive it, after any `steer` rule.
    pub call: Call,
    pub access: Result<(), Failure>,
    /// The node's limits `caller_rate`, `caller_in_flight` and `group_rate`.
    pub limits: Result<(), Failure>,
    /// The rules of the group's policy. `None` if it has no rules.
    pub policy: Option<Result<(), Failure>>,
    ruled: Option<RuledCall>,
}

/// What a group's policy does after a call has failed.
pub enum AfterFailure {
    /// The caller receives this failure.
    Fail(Failure),
    /// A `fallback` rule replies.
    Reply,
    /// A `fallback` rule sends this call to another group.
    Redirect(Box<Call>),
}

impl CallService {
    /// Evaluates the checks of [`Self::invoke`] that precede routing. Unlike a real call, it
    /// continues after a failed check.
    ///
    /// # Errors
    /// Fails if the request is invalid.
    pub fn dry_run(&self, request: CallRequest, context: CallContext<'_>) -> Result<DryRun, InvalidField> {
        let rules = self.rules_of(&request.namespace, &request.group);
        let mut call = validate::call(request, context.arrival, &self.limits_of(rules.as_deref()))?;
        let permitted = context.identity.permitted_devices(&CallScope::of(&call));
        let access = permitted.map(|among| call.among = among).map_err(access_failure);
        let limits = self.limiter().check(context.identity, &call.namespace, &call.group);
        let (ruled, refused) = self.policies().dry_run(&mut call, context, || self.pressure()).unzip();
        let policy = refused.map(|refused| refused.map_or(Ok(()), Err));
        Ok(DryRun { call, access, limits, policy, ruled })
    }
}

impl DryRun {
    /// Returns the name of the `steer` rule that restricts the call, if any.
    pub fn steered_by(&self) -> Option<&str> {
        self.ruled.as_ref()?.steered_by()
    }

    /// Applies the group's `fallback` rules to a failure of the policy or of routing.
    pub fn after_failure(&mut self, failure: Failure, caller: &Identity) -> AfterFailure {
        let mut result = Err(failure);
        let next = self.ruled.as_mut().map_or(Next::End, |ruled| ruled.ended(&mut result, Instant::now()));
        match (next, result) {
            (Next::Call(call), _) => AfterFailure::Redirect(call),
            (Next::End, Ok(_)) => AfterFailure::Reply,
            (Next::End, Err(failure)) => AfterFailure::Fail(visible_to(caller, failure)),
        }
    }
}
