//! Builds the spans of a call, following OpenTelemetry's RPC semantic conventions (1.44) where they
//! apply.

use std::{
    borrow::Cow,
    time::{Duration, SystemTime},
};

use opentelemetry::{
    InstrumentationScope, KeyValue, SpanId,
    trace::{SpanContext, SpanKind, Status, TraceState},
};
use opentelemetry_sdk::trace::{SpanData, SpanEvents, SpanLinks};
use rollcall_router::{CallMetadata, FailedAttempt, Failure, Reason, Reply, Timings};

use super::{CallTrace, Method, TraceContext, new_span};

/// The start time and duration of a span.
type SpanTiming = (SystemTime, Duration);

/// Builds the spans of a completed call: the server span, a delivery span if the call was handed to
/// a device or node, and one span per attempt if there were several.
pub(super) fn of(trace: &CallTrace, call: &CallMetadata, result: &Result<Reply, Failure>) -> Vec<SpanData> {
    let when = (trace.began, call.arrived.elapsed());
    let failed = trace.failed.so_far();
    let whole = SpanHeader {
        name: trace.method.name,
        kind: SpanKind::Server,
        context: trace.call,
        parent: trace.parent,
        failed: result.as_ref().err().filter(|failure| is_servers_fault(failure)),
    };
    let rpc = of_rpc(trace.method, result.as_ref().err());
    let mut spans = vec![whole.span(when, [rpc, of_call(call), of_end(result)].concat())];
    let location = location(result);
    let has_device = result.as_ref().err().is_none_or(|failure| failure.device_id.is_some());
    if !has_device && failed.is_empty() {
        return spans;
    }
    let last = hop_of(when, result);
    let began = |attempt: &FailedAttempt| trace.began + attempt.began.saturating_duration_since(call.arrived);
    let first = failed.first().map_or(last.0, began).min(last.0);
    let end = last.0 + last.1;
    let delivery = SpanHeader {
        name: "rollcall deliver",
        kind: SpanKind::Client,
        context: TraceContext { span: trace.hop, ..trace.call },
        parent: Some(trace.call.span),
        failed: result.as_ref().err(),
    };
    let error = result.as_ref().err().map(error_type);
    let attributes = location.iter().cloned().chain(error).collect();
    spans.push(delivery.span((first, end.duration_since(first).unwrap_or_default()), attributes));
    if failed.len() + usize::from(result.is_ok()) > 1 {
        let attempt = |when: SpanTiming, attributes, failed| {
            let part = SpanHeader {
                name: "rollcall attempt",
                kind: SpanKind::Client,
                context: TraceContext { span: new_span(), ..trace.call },
                parent: Some(trace.hop),
                failed,
            };
            part.span(when, attributes)
        };
        spans.extend(failed.iter().map(|one| {
            let error = vec![error_type(&one.failure)];
            let attributes = [failure_location(&one.failure), error, of_failure(&one.failure)].concat();
            attempt((began(one), one.took), attributes, Some(&one.failure))
        }));
        spans.extend(result.is_ok().then(|| attempt(last, location, None)));
    }
    spans
}

/// Estimates the timing of the last hop, which is the final attempt to deliver the call. The hop
/// ends with the call, and its duration is the sum of the reply's timings. Earlier time was spent
/// on this node, waiting for a device or trying stale routes. A failed call has no timings, so its
/// whole duration is used.
fn hop_of((began, took): SpanTiming, result: &Result<Reply, Failure>) -> SpanTiming {
    let Ok(reply) = result else { return (began, took) };
    let Timings { queue, forward, write, device, total: _ } = reply.timings;
    let hop = [queue, forward, write, device].into_iter().flatten().sum::<Duration>().min(took);
    (began + (took - hop), hop)
}

/// Returns the RPC attributes.
pub(super) fn of_rpc(method: &Method, failure: Option<&Failure>) -> Vec<KeyValue> {
    let status = (method.status)(failure);
    let mut rpc = vec![
        KeyValue::new("rpc.system.name", method.system),
        KeyValue::new("rpc.method", method.name),
        KeyValue::new("rpc.response.status_code", status),
    ];
    if failure.is_some_and(is_servers_fault) {
        rpc.push(KeyValue::new("error.type", status));
    }
    rpc
}

/// Returns whether a failure marks the server span as an error. That applies to the statuses that
/// the conventions list, and to `ABORTED`, which replaces `UNAVAILABLE` for calls that are unsafe
/// to retry. Caller errors and load shedding never mark the span as an error.
pub(super) fn is_servers_fault(failure: &Failure) -> bool {
    match failure.reason {
        Reason::StaleRoute
        | Reason::HolderUnreachable
        | Reason::HolderFenced
        | Reason::HolderDraining
        | Reason::DeviceEjected
        | Reason::DeviceLost
        | Reason::DeviceError
        | Reason::Deadline
        | Reason::ReplyLost
        | Reason::NoLeader
        | Reason::IssuerUnavailable
        | Reason::ShuttingDown
        | Reason::Internal => true,
        Reason::NoDevice
        | Reason::NotConnected
        | Reason::DeviceBusy
        | Reason::QueueFull
        | Reason::DeviceDisabled
        | Reason::ActionUnknown
        | Reason::Cancelled
        | Reason::PayloadTooLarge
        | Reason::RequestIdConflict
        | Reason::Overloaded
        | Reason::RateLimited
        | Reason::Unauthenticated
        | Reason::PermissionDenied
        | Reason::Rejected
        | Reason::InvalidArgument
        | Reason::SiteLost => false,
    }
}

/// Returns the `error.type` attribute of a client span, where every failure is an error.
fn error_type(failure: &Failure) -> KeyValue {
    KeyValue::new("error.type", failure.reason.as_str())
}

/// Returns the attributes that identify the call.
pub(super) fn of_call(call: &CallMetadata) -> Vec<KeyValue> {
    vec![
        KeyValue::new("rollcall.group", call.group.to_string()),
        KeyValue::new("rollcall.action", call.action.to_string()),
        KeyValue::new("rollcall.request_id", call.request_id.to_string()),
    ]
}

/// The identity and status of a span, without its timing and attributes.
pub(super) struct SpanHeader<'a> {
    pub(super) name: &'static str,
    pub(super) kind: SpanKind,
    pub(super) context: TraceContext,
    pub(super) parent: Option<SpanId>,
    pub(super) failed: Option<&'a Failure>,
}

impl SpanHeader<'_> {
    /// Completes the span with its timing and attributes.
    pub(super) fn span(self, (began, took): SpanTiming, attributes: Vec<KeyValue>) -> SpanData {
        let (context, state) = (self.context, TraceState::NONE);
        SpanData {
            span_context: SpanContext::new(context.trace, context.span, context.flags(), false, state),
            parent_span_id: self.parent.unwrap_or(SpanId::INVALID),
            parent_span_is_remote: self.kind == SpanKind::Server && self.parent.is_some(),
            span_kind: self.kind,
            name: Cow::Borrowed(self.name),
            start_time: began,
            end_time: began + took,
            attributes,
            dropped_attributes_count: 0,
            events: SpanEvents::default(),
            links: SpanLinks::default(),
            status: self
                .failed
                .map_or(Status::Unset, |failure| Status::error(failure.loggable_message().to_owned())),
            instrumentation_scope: InstrumentationScope::builder("rollcall").build(),
        }
    }
}

/// Returns the attributes that describe the call's result.
fn of_end(result: &Result<Reply, Failure>) -> Vec<KeyValue> {
    match result {
        Ok(reply) => vec![KeyValue::new("rollcall.attempts", i64::from(reply.attempts))],
        Err(failure) => of_failure(failure),
    }
}

/// Returns the attributes that describe a failure.
pub(super) fn of_failure(failure: &Failure) -> Vec<KeyValue> {
    vec![
        KeyValue::new("rollcall.reason", failure.reason.as_str()),
        KeyValue::new("rollcall.outcome", failure.outcome.as_str()),
        KeyValue::new("rollcall.fault", failure.reason.fault().as_str()),
    ]
}

fn text(key: &'static str, value: &str) -> KeyValue {
    KeyValue::new(key, value.to_owned())
}

/// Returns the attributes for the node and device that handled the call, and the timings of a
/// reply.
fn location(result: &Result<Reply, Failure>) -> Vec<KeyValue> {
    match result {
        Ok(reply) => {
            let mut location =
                vec![text("rollcall.node", &reply.node), text("rollcall.device_id", &reply.device_id)];
            let parts = [
                ("rollcall.queue_ms", reply.timings.queue),
                ("rollcall.forward_ms", reply.timings.forward),
                ("rollcall.write_ms", reply.timings.write),
                ("rollcall.device_ms", reply.timings.device),
            ];
            let milliseconds = |part: Duration| part.as_secs_f64() * 1_000.0;
            location.extend(
                parts.into_iter().filter_map(|(key, part)| Some(KeyValue::new(key, milliseconds(part?)))),
            );
            location
        }
        Err(failure) => failure_location(failure),
    }
}

/// Returns the attributes for the device, node and stage of a failure, as far as they are known.
fn failure_location(failure: &Failure) -> Vec<KeyValue> {
    let device = failure.device_id.as_deref().map(|device| text("rollcall.device_id", device));
    let node = failure.node.as_deref().map(|node| text("rollcall.node", node));
    let stage = failure.stage.map(|stage| text("rollcall.stage", stage.as_str()));
    device.into_iter().chain(node).chain(stage).collect()
}

#[cfg(test)]
mod tests {
    use rollcall_registry::model::ids::{Epoch, LogIndex};
    use rollcall_router::Outcome;

    use super::*;
    use crate::messages;

    static INVOKE: Method =
        Method { system: "grpc", name: "rollcall.v1.InvokeService/Invoke", status: messages::name_of_end };

    #[test]
    fn span_omits_the_error_of_a_handler() {
        let status = |reason| {
            let failure = Failure::new(reason, Outcome::Executed, "cannot join with hunter2");
            let context =
                TraceContext::parse("00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01").unwrap();
            let header = SpanHeader {
                name: "call",
                kind: SpanKind::Server,
                context,
                parent: None,
                failed: Some(&failure),
            };
            header.span((std::time::UNIX_EPOCH, Duration::ZERO), Vec::new()).status
        };
        assert_eq!(status(Reason::Internal), Status::error("cannot join with hunter2"));
        assert_eq!(
            status(Reason::DeviceError),
            Status::error("the handler failed; `rollcall devices status` shows its error")
        );
    }

    #[test]
    fn only_server_faults_mark_span_as_error() {
        let rpc = |reason, outcome| {
            let failure = Failure::new(reason, outcome, "why");
            let rpc_attributes = of_rpc(&INVOKE, Some(&failure));
            let value = |key: &str| {
                rpc_attributes
                    .iter()
                    .find(|it| it.key.as_str() == key)
                    .map(|it| it.value.as_str().into_owned())
            };
            assert_eq!(value("rpc.method").as_deref(), Some("rollcall.v1.InvokeService/Invoke"));
            (value("rpc.response.status_code").unwrap(), value("error.type"))
        };
        for (reason, outcome, code, is_error) in [
            (Reason::NoDevice, Outcome::NotExecuted, "FAILED_PRECONDITION", false),
            (Reason::InvalidArgument, Outcome::NotExecuted, "INVALID_ARGUMENT", false),
            (Reason::ActionUnknown, Outcome::NotExecuted, "UNIMPLEMENTED", false),
            (Reason::Cancelled, Outcome::Unknown, "CANCELLED", false),
            (Reason::DeviceBusy, Outcome::NotExecuted, "RESOURCE_EXHAUSTED", false),
            (Reason::Deadline, Outcome::Unknown, "DEADLINE_EXCEEDED", true),
            (Reason::DeviceError, Outcome::Executed, "UNKNOWN", true),
            (Reason::HolderUnreachable, Outcome::NotExecuted, "UNAVAILABLE", true),
            (Reason::HolderUnreachable, Outcome::Unknown, "ABORTED", true),
        ] {
            let error = is_error.then(|| code.to_owned());
            assert_eq!(rpc(reason, outcome), (code.to_owned(), error), "{reason}");
        }
        let answered = of_rpc(&INVOKE, None);
        assert!(answered.contains(&KeyValue::new("rpc.response.status_code", "OK")));
        assert!(answered.iter().all(|it| it.key.as_str() != "error.type"));
    }

    #[test]
    fn hop_span_uses_reply_timings_and_ends_with_call() {
        let ms = Duration::from_millis;
        let timings = Timings {
            queue: Some(ms(5)),
            forward: Some(ms(2)),
            write: Some(ms(1)),
            device: Some(ms(12)),
            total: Some(ms(100)),
        };
        let reply = Reply {
            payload: Default::default(),
            headers: Default::default(),
            device_id: "phone-1".into(),
            epoch: Epoch(1),
            node: "n2".into(),
            attempts: 1,
            index: LogIndex(1),
            timings,
        };
        let began = SystemTime::UNIX_EPOCH;
        assert_eq!(hop_of((began, ms(100)), &Ok(reply.clone())), (began + ms(80), ms(20)));
        assert_eq!(
            hop_of((began, ms(15)), &Ok(reply)),
            (began, ms(15)),
            "hop should not be longer than the call"
        );
    }
}
