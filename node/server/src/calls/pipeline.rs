//! Multiplexes many concurrent calls from one caller. Results are returned in completion order.

use std::{
    collections::VecDeque,
    net::SocketAddr,
    task::{Context, Poll},
};

use hashbrown::HashMap;
use rollcall_registry::Registry;
use rollcall_router::{CallKind, CredentialEnd, Failure, Outcome, Pipeline, Reason};
use rollcall_transport::ConnectionBudget;
use tokio::time::Instant;

use super::{
    CallContext, CallError, CallNames, CallReply, CallRequest, CallService, InvalidField,
    admitted_call::{AdmittedCall, EarlyEnd},
    limiter::CallsInFlight,
    policy::{DenyWatch, InFlightCall, Next, RuledCall},
};
use crate::{
    access::{AccessDenied, CallScope, Identity},
    telemetry::{Caller, traces::CallTrace},
};

/// A caller's concurrent calls, each identified by a caller-chosen tag. Dropping the pipeline
/// cancels them all.
pub struct CallPipeline {
    service: CallService,
    calls: Pipeline<Registry>,
    in_flight: CallsInFlight,
    /// The traces of the calls that are traced, by tag.
    traces: HashMap<u64, Box<CallTrace>>,
    /// The policy state of the calls whose group has rules, by tag.
    ruled: HashMap<u64, RuledCall>,
    /// Replies supplied by `fallback` rules at admission, waiting to be polled.
    answered: VecDeque<(u64, CallReply)>,
    /// Failures that replace the results of calls that are no longer permitted, by tag.
    denied: HashMap<u64, Failure>,
    denies: DenyWatch,
    /// The name of the caller's identity, or an empty string before the first call.
    caller: String,
    /// The caller's address as of its latest call.
    address: Option<SocketAddr>,
}

impl CallPipeline {
    pub(super) fn new(service: CallService, calls: Pipeline<Registry>) -> Self {
        Self {
            calls,
            in_flight: CallsInFlight::default(),
            traces: HashMap::new(),
            ruled: HashMap::new(),
            answered: VecDeque::new(),
            denied: HashMap::new(),
            denies: service.policies().watch_denies(),
            caller: String::new(),
            address: None,
            service,
        }
    }

    /// Returns the number of calls whose results [`Self::poll_result`] has not yet returned.
    pub fn len(&self) -> usize {
        self.calls.len() + self.answered.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Starts a call under `tag`.
    ///
    /// # Errors
    /// Fails if `tag` is in use, or if the call is refused as in [`CallService::invoke`].
    pub fn start(
        &mut self,
        tag: u64,
        request: CallRequest,
        context: CallContext<'_>,
    ) -> Result<(), CallError> {
        self.address = context.address;
        if self.caller.is_empty() {
            self.caller.clone_from(&context.identity.name);
        }
        // A tag stays in use until its result is returned, including while a fallback is pending.
        let is_ruled = !self.ruled.is_empty() && self.ruled.contains_key(&tag);
        let is_answered = || self.answered.iter().any(|(answered, _)| *answered == tag);
        if is_ruled || self.calls.contains(tag) || is_answered() {
            let invalid = InvalidField::new("tag", "a call with this tag is already in flight");
            return Err(self.service.refuse(context, &CallNames::of(&request), invalid));
        }
        match self.service.admit(request, context, &mut self.in_flight) {
            Ok(AdmittedCall { call, trace, ruled }) => {
                if let Some(trace) = trace {
                    self.traces.insert(tag, trace);
                }
                if let Some(ruled) = ruled {
                    self.ruled.insert(tag, *ruled);
                }
                self.calls.start_at(context.arrival.at, tag, call);
            }
            Err(EarlyEnd::Answered(reply)) => self.answered.push_back((tag, *reply)),
            Err(EarlyEnd::Refused(error)) => return Err(error),
        }
        Ok(())
    }

    /// Cancels the call with `tag`, if there is one. Its result is still returned.
    pub fn cancel(&mut self, tag: u64) {
        self.calls.cancel(tag);
        // Drop the policy state so that the cancellation does not trigger a fallback. Breakers need to
        // know where the call was cancelled, so this comes second.
        self.ruled.remove(&tag);
    }

    /// Polls for the next result and its tag. Failures are redacted according to the permissions of
    /// `caller`, and replies are charged to `connection`.
    pub fn poll_result(
        &mut self,
        cx: &mut Context<'_>,
        caller: &Identity,
        connection: &ConnectionBudget,
    ) -> Poll<(u64, Result<CallReply, Failure>)> {
        loop {
            if let Some((tag, reply)) = self.answered.pop_front() {
                return Poll::Ready((tag, Ok(reply)));
            }
            let Poll::Ready(mut ended) = self.calls.poll_ended(cx) else {
                if self.denies.poll_changed(cx).is_pending() {
                    return Poll::Pending;
                }
                self.end_denied(caller);
                continue;
            };
            if let Some(failure) = take(&mut self.denied, ended.tag) {
                ended.result = Err(failure);
            }
            if let Some(mut ruled) = take(&mut self.ruled, ended.tag) {
                if let Next::Call(call) = ruled.ended(&mut ended.result, Instant::now()) {
                    self.ruled.insert(ended.tag, ruled);
                    self.calls.start(ended.tag, *call);
                    continue;
                }
                ruled.name_group(&mut ended.call);
            }
            if ended.call.kind != CallKind::StreamRequest {
                self.in_flight.end_one();
            }
            let trace = take(&mut self.traces, ended.tag);
            let sender = (caller, self.address);
            let result =
                self.service.finish(&mut ended.call, ended.result, trace.as_deref(), sender, connection);
            return Poll::Ready((ended.tag, result));
        }
    }

    /// Cancels the calls in flight that were permitted to `earlier`, but are not to `now`.
    pub fn end_unpermitted(&mut self, earlier: &Identity, now: &Identity) {
        let lost = self.calls.in_flight().filter(|&(tag, [namespace, group, action])| {
            let device = self.calls.named_device(tag);
            !now.may_continue(&CallScope { namespace, group, action, device }, earlier)
        });
        for tag in lost.map(|(tag, _)| tag).collect::<Vec<_>>() {
            let message = AccessDenied::CredentialEnded(CredentialEnd::PermissionsChanged).to_string();
            self.cancel(tag);
            self.denied.insert(tag, Failure::new(Reason::PermissionDenied, Outcome::Unknown, message));
        }
    }

    /// Cancels the calls in flight that a `deny` rule matches.
    fn end_denied(&mut self, caller: &Identity) {
        let policies = self.service.policies();
        let denied = self.calls.in_flight().filter_map(|(tag, [namespace, group, action])| {
            let device = self.calls.named_device(tag);
            let call = InFlightCall {
                caller: &caller.name,
                address: self.address,
                namespace,
                group,
                action,
                device,
            };
            Some((tag, policies.denied(call)?))
        });
        let denied: HashMap<u64, Failure> = denied.collect();
        denied.keys().for_each(|tag| self.calls.cancel(*tag));
        self.denied.extend(denied);
    }
}

impl Drop for CallPipeline {
    fn drop(&mut self) {
        let caller = Caller::new(&self.caller, self.address);
        for (call, device_id) in self.calls.in_flight_metadata() {
            self.service.recorder().abandoned(&call, caller, device_id.unwrap_or_default());
        }
    }
}

/// Removes the entry for `tag`. The maps are empty on most streams, so this avoids hashing the tag.
fn take<T>(of_tags: &mut HashMap<u64, T>, tag: u64) -> Option<T> {
    if of_tags.is_empty() { None } else { of_tags.remove(&tag) }
}
