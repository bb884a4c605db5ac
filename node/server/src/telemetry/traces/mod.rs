//! OpenTelemetry tracing of calls.
//!
//! A traced call produces a server span, a child span for its delivery and, if the delivery took
//! several attempts, one span per attempt below that. The node that received the call builds all of
//! them after the call has ended, from the node name and timings in the reply, so no spans travel
//! between nodes. The device receives the delivery span as `traceparent` in the call's metadata.
//!
//! A broadcast produces a single span, which all of its devices receive as their `traceparent`.

mod broadcast;
mod context;
mod export;
mod spans;

use std::{
    sync::Arc,
    time::{Duration, SystemTime},
};

use opentelemetry::SpanId;
use opentelemetry_sdk::trace::SpanData;
use rollcall_router::{CallMetadata, FailedAttempts, Failure, Headers, Reply};
use tokio::{sync::mpsc, time::Instant};

pub use broadcast::BroadcastTrace;
pub use context::{TRACEPARENT, TRACESTATE, TraceContext};
pub use export::{Exporting, TraceError, start};

use super::metric_names::TRACES_DROPPED;

/// The trace collector and sampling rate.
#[derive(Debug, Clone, PartialEq)]
pub struct TraceSettings {
    /// The URL of an OTLP/gRPC collector.
    pub endpoint: String,
    /// The fraction of calls to trace, from 0 to 1, among those without a `traceparent`.
    pub sample: f64,
}

/// Describes the API method that carried a call, for its span.
#[derive(Debug)]
pub struct Method {
    /// The value of the `rpc.system.name` attribute.
    pub system: &'static str,
    /// The method's full name.
    pub name: &'static str,
    /// Maps a failure, or `None` for success, to the transport's status name.
    pub status: fn(Option<&Failure>) -> &'static str,
}

/// Samples and records traces. Cheap to clone. The default value records nothing.
#[derive(Debug, Clone, Default)]
pub struct Traces {
    recording: Option<Recording>,
}

#[derive(Debug, Clone)]
struct Recording {
    sample: f64,
    spans: mpsc::Sender<SpanData>,
}

/// The trace state of a sampled call.
#[derive(Debug, Clone)]
pub struct CallTrace {
    method: &'static Method,
    /// The caller's span, or `None` if the trace starts here.
    parent: Option<SpanId>,
    /// The call's server span.
    call: TraceContext,
    /// The delivery span.
    hop: SpanId,
    began: SystemTime,
    failed: Arc<FailedAttempts>,
}

impl CallTrace {
    /// Returns the list in which the router records the call's failed attempts.
    pub fn failed_attempts(&self) -> Arc<FailedAttempts> {
        Arc::clone(&self.failed)
    }
}

impl Traces {
    /// Starts tracing a call if it is sampled, and sets `traceparent` in `headers` for the device.
    pub fn begin(
        &self,
        method: &'static Method,
        headers: &mut Headers,
        arrived: Instant,
    ) -> Option<CallTrace> {
        let (parent, call) = self.recording.as_ref()?.span(headers)?;
        let hop = new_span();
        headers.insert(TRACEPARENT.to_owned(), TraceContext { span: hop, ..call }.to_string());
        Some(CallTrace { method, parent, call, hop, began: ago(arrived.elapsed()), failed: Arc::default() })
    }

    /// Starts tracing a broadcast if it is sampled, and sets `traceparent` in `headers` for its
    /// devices.
    pub fn begin_broadcast(
        &self,
        method: &'static Method,
        headers: &mut Headers,
        call: CallMetadata,
    ) -> Option<BroadcastTrace> {
        let recording = self.recording.as_ref()?;
        let (parent, span) = recording.span(headers)?;
        headers.insert(TRACEPARENT.to_owned(), span.to_string());
        Some(BroadcastTrace::new(recording.clone(), method, parent, span, call))
    }

    /// Queues the spans of a completed call. If the export queue is full, they are dropped and
    /// counted.
    pub fn end(&self, trace: &CallTrace, call: &CallMetadata, result: &Result<Reply, Failure>) {
        let Some(recording) = &self.recording else { return };
        spans::of(trace, call, result).into_iter().for_each(|span| recording.export(span));
    }
}

impl Recording {
    /// Makes the sampling decision. If sampled, returns the caller's span, if any, and a new child.
    fn span(&self, headers: &Headers) -> Option<(Option<SpanId>, TraceContext)> {
        let caller = headers.get(TRACEPARENT).and_then(TraceContext::parse);
        let is_sampled =
            caller.map_or_else(|| rand::random::<f64>() < self.sample, |caller| caller.is_sampled);
        let trace = caller.map_or_else(|| rand::random::<u128>().max(1).into(), |caller| caller.trace);
        let span = TraceContext { trace, span: new_span(), is_sampled };
        is_sampled.then_some((caller.map(|caller| caller.span), span))
    }

    fn export(&self, span: SpanData) {
        if self.spans.try_send(span).is_err() {
            metrics::counter!(TRACES_DROPPED).increment(1);
        }
    }
}

fn new_span() -> SpanId {
    SpanId::from(rand::random::<u64>().max(1))
}

fn ago(since: Duration) -> SystemTime {
    let now = SystemTime::now();
    now.checked_sub(since).unwrap_or(now)
}

/// Copies the trace context from the transport's headers into the call's metadata, unless the
/// metadata already has one.
pub fn adopt<'a>(transport: impl Fn(&'static str) -> Option<&'a str>, call: &mut Headers) {
    if call.get(TRACEPARENT).is_some() {
        return;
    }
    let Some(parent) = transport(TRACEPARENT).filter(|text| TraceContext::parse(text).is_some()) else {
        return;
    };
    call.insert(TRACEPARENT.to_owned(), parent.to_owned());
    if let Some(state) = transport(TRACESTATE) {
        call.insert(TRACESTATE.to_owned(), state.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    static INVOKE: Method = Method { system: "grpc", name: "Invoke", status: |_| "OK" };
    const PARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    fn recording(sample: f64) -> (Traces, mpsc::Receiver<SpanData>) {
        let (spans, receiver) = mpsc::channel(4);
        (Traces { recording: Some(Recording { sample, spans }) }, receiver)
    }

    fn headers(parent: &str) -> Headers {
        let mut headers = Headers::default();
        headers.insert(TRACEPARENT.to_owned(), parent.to_owned());
        headers
    }

    #[test]
    fn caller_trace_continues_under_gateway_span() {
        let (traces, _receiver) = recording(0.0);
        let mut outgoing = headers(PARENT);
        let trace = traces
            .begin(&INVOKE, &mut outgoing, Instant::now())
            .expect("sampled caller trace should be recorded");
        let parent = TraceContext::parse(PARENT).expect("traceparent should parse");
        assert_eq!((trace.call.trace, trace.parent), (parent.trace, Some(parent.span)));
        let device = TraceContext::parse(outgoing.get(TRACEPARENT).unwrap())
            .expect("device should receive a valid traceparent");
        assert_eq!((device.trace, device.span, device.is_sampled), (parent.trace, trace.hop, true));
    }

    #[test]
    fn unsampled_traceparent_is_forwarded_unchanged() {
        let (traces, _receiver) = recording(1.0);
        let parent = PARENT.replace("-01", "-00");
        let mut outgoing = headers(&parent);
        assert!(traces.begin(&INVOKE, &mut outgoing, Instant::now()).is_none());
        assert_eq!(outgoing.get(TRACEPARENT), Some(parent.as_str()));
        let mut off = headers(PARENT);
        assert!(Traces::default().begin(&INVOKE, &mut off, Instant::now()).is_none());
        assert_eq!(
            off.get(TRACEPARENT),
            Some(PARENT),
            "gateway with tracing disabled should forward the traceparent unchanged"
        );
    }

    #[test]
    fn calls_without_traceparent_follow_sampling_ratio() {
        let mut untraced = Headers::default();
        assert!(
            recording(0.0).0.begin(&INVOKE, &mut untraced, Instant::now()).is_none()
                && untraced == Headers::default()
        );
        let trace = recording(1.0)
            .0
            .begin(&INVOKE, &mut untraced, Instant::now())
            .expect("ratio 1.0 should record every call");
        assert!(trace.parent.is_none() && untraced.get(TRACEPARENT).is_some());
    }

    #[test]
    fn transport_trace_headers_apply_when_call_has_none() {
        let adopted = |parent: &'static str, mut call: Headers| {
            adopt(|key| Some(if key == TRACEPARENT { parent } else { "vendor=1" }), &mut call);
            call
        };
        let call = adopted(PARENT, Headers::default());
        assert_eq!((call.get(TRACEPARENT), call.get(TRACESTATE)), (Some(PARENT), Some("vendor=1")));
        assert_eq!(adopted(PARENT, headers("its own")), headers("its own"));
        assert_eq!(adopted("nonsense", Headers::default()), Headers::default());
    }
}
