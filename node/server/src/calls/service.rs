//! The entry point for all calls on this node. Applies limits, access rules and the group policy
//! before routing, and records metrics, logs and traces afterwards.

use std::{
    net::SocketAddr,
    sync::{Arc, OnceLock},
};

use compact_str::CompactString;
use futures::{FutureExt, future::BoxFuture};
use rollcall_registry::{Registry, RegistryView};
use rollcall_router::{Call, CallKind, CallMetadata, DeviceSet, Failure, Reason, Reply, Router};
use rollcall_session::stream::{self, Operation};
use rollcall_transport::ConnectionBudget;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{
    Arrival, BroadcastReplies, BroadcastRequest, CallError, CallNames, CallPipeline, CallRequest,
    OpenStreams,
    admitted_call::{AdmittedCall, EarlyEnd},
    broadcast::BroadcastEnds,
    compression, from_device,
    limiter::{CallLimiter, CallsInFlight},
    memory,
    policy::{CopiedCall, GroupRules, InFlightCall, Next, Policies, RuledCall},
    recorder::{BroadcastRecorder, CallRecorder, PendingCall},
    streams::{self, Control, StreamMetrics},
    validate,
};
use crate::{
    access::{AccessDenied, CallScope, Identity, Verb, audit},
    config::{CallLimits, RateLimits},
    telemetry::{
        CallStats, Caller, EndedCall,
        traces::{CallTrace, Method, Traces},
    },
};

/// The caller and transport details of a call.
#[derive(Debug, Clone, Copy)]
pub struct CallContext<'a> {
    pub identity: &'a Identity,
    /// The budget of the caller's connection, to which payloads are charged.
    pub connection: &'a ConnectionBudget,
    pub address: Option<SocketAddr>,
    pub arrival: Arrival,
    /// The API method that carried the call, which names its span.
    pub method: &'static Method,
}

impl<'a> CallContext<'a> {
    pub(crate) fn caller(self) -> Caller<'a> {
        Caller::new(&self.identity.name, self.address)
    }
}

/// A device's reply, with the identifiers that the caller may need later.
#[derive(Debug, Clone)]
pub struct CallReply {
    pub reply: Reply,
    /// The request ID that the caller set or the node generated.
    pub request_id: CompactString,
    /// The cluster that the reply's epoch and index refer to. Empty before the cluster is
    /// bootstrapped.
    pub cluster_id: Arc<str>,
}

/// The configuration of a [`CallService`].
#[derive(Clone)]
pub struct CallOptions {
    pub policies: Policies,
    /// Timeouts and size limits.
    pub limits: CallLimits,
    /// Per-caller and per-group limits.
    pub rates: RateLimits,
    pub recorder: CallRecorder,
    pub traces: Traces,
    /// Cancelled once the node has drained, which ends running broadcasts.
    pub drained: CancellationToken,
    pub streams: OpenStreams,
}

/// Executes calls on behalf of any front end. Cheap to clone.
#[derive(Clone)]
pub struct CallService {
    inner: Arc<Inner>,
}

struct Inner {
    router: Router<Registry>,
    view: RegistryView,
    limits: CallLimits,
    policies: Policies,
    limiter: CallLimiter,
    recorder: CallRecorder,
    stream_metrics: StreamMetrics,
    traces: Traces,
    drained: CancellationToken,
    streams: OpenStreams,
    cluster_id: OnceLock<Arc<str>>,
}

impl CallService {
    /// Creates the service. The metrics recorder must already be installed.
    pub fn new(router: Router<Registry>, view: RegistryView, options: CallOptions) -> Self {
        let CallOptions { policies, limits, rates, recorder, traces, drained, streams } = options;
        let inner = Inner {
            router,
            view,
            limits,
            policies,
            limiter: CallLimiter::new(rates),
            recorder,
            stream_metrics: StreamMetrics::new(),
            traces,
            drained,
            streams,
            cluster_id: OnceLock::new(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Admits a call immediately, and returns a future that delivers it and waits for the reply.
    ///
    /// # Errors
    /// Fails if the request is invalid, is denied, exceeds a limit, or fails in delivery or
    /// execution.
    ///
    /// # Cancel safety
    /// Dropping the future cancels the call at the device.
    pub fn invoke(
        &self,
        request: CallRequest,
        context: CallContext<'_>,
    ) -> impl Future<Output = Result<CallReply, CallError>> + Send {
        // Admit outside the future, which would otherwise reserve space for the request until the
        // call ends.
        let mut in_flight = CallsInFlight::default();
        let admitted =
            self.admit(request, context, &mut in_flight).map(|AdmittedCall { call, trace, ruled }| {
                let pending = PendingCall {
                    recorder: &self.inner.recorder,
                    caller: context.caller(),
                    call: CallMetadata::of(&call),
                    device_id: call.device_id.clone().unwrap_or_default(),
                    has_ended: false,
                };
                let routed = if streams::is_watch(&call) {
                    streams::unless_draining(self.inner.router.invoke(call), &self.inner.streams).boxed()
                } else {
                    self.inner.router.invoke(call).boxed()
                };
                (pending, routed, trace, ruled)
            });
        async move {
            let _until_its_end = in_flight;
            let (mut pending, routed, trace, ruled) = match admitted {
                Ok(admitted) => admitted,
                Err(EarlyEnd::Answered(reply)) => return Ok(*reply),
                Err(EarlyEnd::Refused(error)) => return Err(error),
            };
            let (facts, device) = (&mut pending.call, pending.device_id.as_str());
            let result = match ruled {
                None => {
                    self.inner.policies.unless_denied(routed, InFlightCall::new(context, facts, device)).await
                }
                Some(ruled) => Box::pin(self.follow_rules(routed, ruled, facts, device, context)).await,
            };
            pending.has_ended = true;
            let sender = (context.identity, context.address);
            Ok(self.finish(&mut pending.call, result, trace.as_deref(), sender, context.connection)?)
        }
    }

    /// Awaits a call whose group has rules, and makes any fallback calls that they require.
    async fn follow_rules(
        &self,
        routed: BoxFuture<'_, Result<Reply, Failure>>,
        mut ruled: Box<RuledCall>,
        facts: &mut CallMetadata,
        device: &str,
        context: CallContext<'_>,
    ) -> Result<Reply, Failure> {
        let mut routed = routed;
        let result = loop {
            let direct = InFlightCall::new(context, facts, device);
            let call = ruled.redirected_to().map_or(direct, |group| direct.redirected_to(group));
            let mut result = self.inner.policies.unless_denied(routed, call).await;
            match ruled.ended(&mut result, Instant::now()) {
                Next::Call(call) => routed = self.inner.router.invoke(*call).boxed(),
                Next::End => break result,
            }
        };
        ruled.name_group(facts);
        result
    }

    /// Starts a broadcast to all matching devices.
    ///
    /// # Errors
    /// Fails for the same admission errors as [`Self::invoke`]. No device has been called then.
    ///
    /// # Cancel safety
    /// Dropping the returned stream stops further sends and cancels the calls in flight.
    pub async fn broadcast(
        &self,
        mut request: BroadcastRequest,
        context: CallContext<'_>,
    ) -> Result<BroadcastReplies, CallError> {
        let arrival = context.arrival;
        let names =
            CallNames::new(&request.namespace, &request.group, &request.action, "", &request.request_id);
        request.payload = memory::hold_request(context.connection, request.payload)
            .map_err(|failure| self.refuse(context, &names, failure))?;
        let rules = self.rules_of(&request.namespace, &request.group);
        let limits = self.limits_of(rules.as_deref());
        let mut broadcast = validate::broadcast(request, arrival, &limits)
            .map_err(|invalid| self.refuse(context, &names, invalid))?;
        let (facts, mut in_flight) = (CallMetadata::of_broadcast(&broadcast), CallsInFlight::default());
        let scope = CallScope {
            namespace: &facts.namespace,
            group: &facts.group,
            action: &facts.action,
            device: None,
        };
        broadcast.among = self
            .permit(context, &scope, &mut in_flight)
            .map_err(|failure| self.refused(&facts, context, failure.into()))?;
        let refusal = match validate::group(&self.inner.view, &facts.namespace, &facts.group) {
            Ok(()) => rules.and_then(|rules| rules.refuses(&broadcast, context)).map(CallError::from),
            Err(invalid) => Some(invalid.into()),
        };
        if let Some(error) = refusal {
            self.inner.limiter.refund_group(&facts.namespace, &facts.group);
            return Err(self.refused(&facts, context, error));
        }
        broadcast.caller = context.identity.name.as_str().into();
        broadcast.gate = Some(self.inner.policies.label_gate(&broadcast, context));
        let request_id = broadcast.request_id.clone();
        let decompress_up_to = broadcast.idempotent.then_some(self.inner.limits.max_payload_bytes);
        let (policies, caller, address) =
            (self.inner.policies.clone(), context.identity.name.clone(), context.address);
        let recorder = BroadcastRecorder {
            recorder: self.inner.recorder.clone(),
            call: facts.clone(),
            caller: caller.clone(),
            address: context.caller().address,
        };
        let watched = facts.clone();
        let denied =
            Box::pin(async move { policies.wait_denied(InFlightCall::of(&caller, address, &watched)).await });
        let mut trace = self.inner.traces.begin_broadcast(context.method, &mut broadcast.headers, facts);
        let started = self.inner.router.broadcast(broadcast).await.inspect_err(|failure| {
            if let Some(trace) = &mut trace {
                trace.failed(failure);
            }
            self.inner.recorder.record(&recorder.call, context.caller(), "", Err(failure));
        })?;
        let ends = BroadcastEnds { drained: Box::pin(self.inner.drained.clone().cancelled_owned()), denied };
        Ok(BroadcastReplies::new(started, request_id, self.cluster_id(), ends, in_flight, trace, recorder)
            .decompressing(decompress_up_to))
    }

    pub(crate) fn streams(&self) -> &OpenStreams {
        &self.inner.streams
    }

    pub(super) fn policies(&self) -> &Policies {
        &self.inner.policies
    }

    pub(super) fn limiter(&self) -> &CallLimiter {
        &self.inner.limiter
    }

    pub(super) fn recorder(&self) -> &CallRecorder {
        &self.inner.recorder
    }

    pub(super) fn pressure(&self) -> u32 {
        self.inner.router.pressure()
    }

    /// Creates a pipeline for a caller with many concurrent calls.
    pub fn pipeline(&self) -> CallPipeline {
        CallPipeline::new(self.clone(), self.inner.router.pipeline())
    }

    pub(crate) fn stats(&self) -> &CallStats {
        &self.inner.recorder.stats
    }

    /// Records a call that was rejected before it passed validation, and returns the error.
    pub fn refuse(
        &self,
        context: CallContext<'_>,
        names: &CallNames,
        error: impl Into<CallError>,
    ) -> CallError {
        self.refused_for(&names.metadata(context.arrival.at), &names.device_id, context, error.into())
    }

    /// Runs all admission checks. On success, the call has been added to `in_flight`.
    ///
    /// # Errors
    /// Returns an [`EarlyEnd`] if the call is refused or a rule replies to it. The call has then
    /// already been recorded in the metrics and the access log.
    pub(super) fn admit(
        &self,
        mut request: CallRequest,
        context: CallContext<'_>,
        in_flight: &mut CallsInFlight,
    ) -> Result<AdmittedCall, EarlyEnd> {
        let arrival = context.arrival;
        if let Some(namespace) = &context.identity.device_namespace {
            from_device::adapt(&mut request, &context.identity.name, namespace)
                .map_err(|invalid| self.refuse(context, &CallNames::of(&request), invalid))?;
        }
        request.payload = memory::hold_request(context.connection, request.payload).map_err(|failure| {
            let names = CallNames::new(
                &request.namespace,
                &request.group,
                &request.action,
                &request.device_id,
                &request.request_id,
            );
            self.refuse(context, &names, failure)
        })?;
        let rules = self.rules_of(&request.namespace, &request.group);
        let mut opens = None;
        if let Some(text) = request.headers.get(stream::KEY) {
            match streams::control(text, &request) {
                Ok(Control::Open(kind)) => opens = Some(kind),
                Ok(Control::Request(control)) => {
                    return Ok(self.admit_stream_request(request, control, rules.as_deref(), context)?);
                }
                Err(invalid) => return Err(self.refuse(context, &CallNames::of(&request), invalid).into()),
            }
        }
        let limits = self.limits_of(rules.as_deref());
        validate::check_call(&request, &limits)
            .map_err(|invalid| self.refuse(context, &CallNames::of(&request), invalid))?;
        let mut call = validate::to_call(request, arrival, &limits);
        call.caller = context.identity.name.as_str().into();
        call.among = self.permit(context, &CallScope::of(&call), in_flight).map_err(|failure| {
            let device_id = call.device_id.as_deref().unwrap_or_default();
            self.refused_for(&CallMetadata::of(&call), device_id, context, failure.into())
        })?;
        self.inner.policies.close_groups(&mut call, context);
        let begun =
            rules.and_then(|rules| self.inner.policies.begin(&rules, &mut call, context, || self.pressure()));
        let mut ruled = None;
        if let Some((mut begun, refused)) = begun {
            if let Some(failure) = refused {
                self.inner.limiter.refund_group(&call.namespace, &call.group);
                let mut result = Err(failure);
                match begun.ended(&mut result, Instant::now()) {
                    Next::Call(other) => (call, opens) = (*other, None),
                    Next::End => {
                        if result.as_ref().is_err_and(|failure| failure.reason == Reason::RateLimited) {
                            self.inner.limiter.refund_caller(in_flight);
                        }
                        in_flight.end_one();
                        return Err(self.end_early(CallMetadata::from(call), result, context));
                    }
                }
            }
            begun.take_copies().into_iter().for_each(|copied| self.copy(copied, context));
            ruled = Some(Box::new(begun));
        }
        // Only now, so that the calls that rules make to other groups get whole replies.
        if let Some(kind) = opens {
            streams::open(&mut call, kind);
        }
        let trace = self.inner.traces.begin(context.method, &mut call.headers, call.arrived).map(Box::new);
        call.failed_attempts = trace.as_deref().map(CallTrace::failed_attempts);
        Ok(AdmittedCall { call, trace, ruled })
    }

    /// Admits a request about an open stream. It is not added to the caller's calls in flight.
    fn admit_stream_request(
        &self,
        request: CallRequest,
        control: stream::Request,
        rules: Option<&GroupRules>,
        context: CallContext<'_>,
    ) -> Result<AdmittedCall, CallError> {
        validate::check_call(&request, &self.inner.limits)
            .map_err(|invalid| self.refuse(context, &CallNames::of(&request), invalid))?;
        let mut call = validate::to_call(request, context.arrival, &self.inner.limits);
        // A caller whose stream a rule has ended may still stop its handler.
        let rules = rules.filter(|_| control.operation != Operation::Close);
        let permitted = authorize(context, &CallScope::of(&call));
        let refusal = permitted.map(|among| call.among = among).err();
        if let Some(failure) = refusal.or_else(|| rules?.refuses_call(&call, context)) {
            let device_id = call.device_id.as_deref().unwrap_or_default();
            return Err(self.refused_for(&CallMetadata::of(&call), device_id, context, failure.into()));
        }
        if control.operation != Operation::Close {
            self.inner.policies.close_groups(&mut call, context);
        }
        if control == stream::PROBE {
            // With a key, this node picks a device of the group. A holder does not learn the action.
            call.affinity_key = call.device_id.is_none().then(|| call.request_id.to_string());
        } else {
            let display_name = context.identity.display_name.as_deref().unwrap_or_default();
            self.inner.streams.callers().record(control, &call, context.caller(), display_name);
        }
        streams::to_request(&mut call);
        Ok(AdmittedCall { call, trace: None, ruled: None })
    }

    /// Sends an operator's `request` about the stream that `call` names, regardless of all rules.
    pub(crate) async fn administer_stream(
        &self,
        mut call: Call,
        request: stream::Request,
    ) -> Result<Reply, Failure> {
        call.headers.insert(stream::KEY.to_owned(), request.to_string());
        streams::to_request(&mut call);
        call.headers.insert(stream::INSPECT_KEY.to_owned(), "1".to_owned());
        self.inner.router.invoke(call).boxed().await
    }

    /// Logs and records the failure of a stream that this node was reading. An HTTP caller sees only an
    /// aborted response.
    pub(crate) fn stream_failed(&self, names: &CallNames, caller: Caller<'_>, failure: &Failure) {
        // The stream's duration would distort the latency of calls.
        let call = names.metadata(Instant::now());
        let ended = EndedCall { device_id: &names.device_id, ..EndedCall::new(&call, caller, Err(failure)) };
        self.inner.recorder.stats.refused(&ended, || self.inner.recorder.has_group(&call));
    }

    /// Sends a call produced by a `copy` rule in the background and discards its result.
    fn copy(&self, copied: CopiedCall, context: CallContext<'_>) {
        let (inner, caller, address) =
            (Arc::clone(&self.inner), context.identity.name.clone(), context.address);
        tokio::spawn(async move {
            let CopiedCall { call, place: _until_its_end } = copied;
            let facts = CallMetadata::of(&call);
            let copy = InFlightCall::of(&caller, address, &facts);
            let _ = inner.policies.unless_denied(inner.router.invoke(*call).boxed(), copy).await;
        });
    }

    /// Records a call that a rule refused or replied to.
    fn end_early(
        &self,
        mut facts: CallMetadata,
        result: Result<Reply, Failure>,
        context: CallContext<'_>,
    ) -> EarlyEnd {
        if let Err(failure) = result {
            return EarlyEnd::Refused(self.refused(&facts, context, failure.into()));
        }
        match self.finish(&mut facts, result, None, (context.identity, context.address), context.connection) {
            Ok(reply) => EarlyEnd::Answered(Box::new(reply)),
            Err(failure) => EarlyEnd::Refused(failure.into()),
        }
    }

    /// Checks the access rules and rate limits, and adds the call to `in_flight`. Returns the
    /// devices to which the call is limited, if any.
    ///
    /// # Errors
    /// Fails if the call is denied or rate-limited.
    fn permit(
        &self,
        context: CallContext<'_>,
        scope: &CallScope<'_>,
        in_flight: &mut CallsInFlight,
    ) -> Result<Option<Arc<DeviceSet>>, Failure> {
        let among = authorize(context, scope)?;
        self.inner.limiter.begin(context.identity, scope.namespace, scope.group, in_flight)?;
        Ok(among)
    }

    /// Records a completed call and returns the result to send to the caller.
    pub(super) fn finish(
        &self,
        call: &mut CallMetadata,
        mut result: Result<Reply, Failure>,
        trace: Option<&CallTrace>,
        (identity, address): (&Identity, Option<SocketAddr>),
        connection: &ConnectionBudget,
    ) -> Result<CallReply, Failure> {
        let reply_bytes = result.as_ref().map_or(0, |reply| reply.payload.len());
        if let Ok(reply) = &result
            && let Err(failure) = compression::check_declared_size(reply, self.inner.limits.max_payload_bytes)
        {
            result = Err(failure);
        }
        if call.must_decompress
            && let Ok(reply) = &mut result
            && let Err(failure) = compression::undo(reply, self.inner.limits.max_payload_bytes)
        {
            result = Err(failure);
        }
        if let Ok(reply) = &mut result
            && let Err(over_budget) = memory::hold_reply(connection, reply)
        {
            result = Err(over_budget);
        }
        if let Some(trace) = trace {
            self.inner.traces.end(trace, call, &result);
        }
        let caller = Caller::new(&identity.name, address);
        if call.kind == CallKind::StreamRequest {
            self.inner.stream_metrics.count(call, &result);
        } else {
            let ended = EndedCall { reply_bytes, ..EndedCall::new(call, caller, result.as_ref()) };
            self.inner.recorder.stats.ended(&ended, || self.inner.recorder.has_group(call));
        }
        if let (CallKind::OpensTunnel, Ok(reply)) = (call.kind, &result) {
            streams::audit_tunnel(call, reply, identity, caller);
        }
        let reply = result.map_err(|failure| visible_to(identity, failure))?;
        Ok(CallReply {
            reply,
            request_id: std::mem::take(&mut call.request_id),
            cluster_id: self.cluster_id(),
        })
    }

    fn refused(&self, call: &CallMetadata, context: CallContext<'_>, error: CallError) -> CallError {
        self.refused_for(call, "", context, error)
    }

    /// Records a refused call that names `device_id`, or no device if that is empty.
    fn refused_for(
        &self,
        call: &CallMetadata,
        device_id: &str,
        context: CallContext<'_>,
        error: CallError,
    ) -> CallError {
        let failure = Failure::from(error.clone());
        self.inner.router.refused(&failure);
        let mut ended = EndedCall::new(call, context.caller(), Err(&failure));
        if !device_id.is_empty() {
            ended.device_id = device_id;
        }
        self.inner.recorder.stats.refused(&ended, || self.inner.recorder.has_group(call));
        error
    }

    /// Returns the effective policy of a group.
    pub(super) fn rules_of(&self, namespace: &str, group: &str) -> Option<Arc<GroupRules>> {
        self.inner.policies.of(validate::namespace(namespace), group)
    }

    /// Returns the timeouts and size limits for a group with the policy `rules`.
    pub(super) fn limits_of(&self, rules: Option<&GroupRules>) -> CallLimits {
        rules.map_or(self.inner.limits, |rules| rules.limits_within(&self.inner.limits))
    }

    /// Returns the cluster ID, which is cached because it never changes once set.
    fn cluster_id(&self) -> Arc<str> {
        if let Some(known) = self.inner.cluster_id.get() {
            return Arc::clone(known);
        }
        match self.inner.view.cluster_id() {
            Some(id) => Arc::clone(self.inner.cluster_id.get_or_init(|| id.to_string().into())),
            None => Arc::default(),
        }
    }
}

/// Like [`Identity::permitted_devices`], and audits a denial.
fn authorize(context: CallContext<'_>, scope: &CallScope<'_>) -> Result<Option<Arc<DeviceSet>>, Failure> {
    context.identity.permitted_devices(scope).map_err(|denied| {
        audit::refused_to(context.identity, context.address, &scope.to_string(), "not permitted");
        access_failure(denied)
    })
}

/// Returns the failure for a denied call, which does not reveal whether the group, action or device
/// exists.
pub(super) fn access_failure(denied: AccessDenied) -> Failure {
    let reason = match denied {
        AccessDenied::Unauthenticated => Reason::Unauthenticated,
        AccessDenied::IssuerUnavailable => Reason::IssuerUnavailable,
        _ => Reason::PermissionDenied,
    };
    Failure::not_executed(reason, denied.to_string())
}

/// Redacts a failure for `caller`. Without the cluster-wide `invoke` permission, a caller must not
/// learn whether a named device is disabled, belongs to another group or does not exist.
pub(super) fn visible_to(caller: &Identity, failure: Failure) -> Failure {
    let reveals_device = matches!(failure.reason, Reason::NoDevice | Reason::DeviceDisabled);
    match &failure.device_id {
        Some(device) if reveals_device && !caller.may_everywhere(Verb::Invoke) => {
            let hidden = Failure::not_executed(Reason::NotConnected, "the device is not connected");
            hidden.on_device(device.clone())
        }
        _ => failure,
    }
}
