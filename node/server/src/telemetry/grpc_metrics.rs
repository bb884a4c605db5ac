//! Tower middleware that counts and times RPCs, using the metric names of go-grpc-middleware.

use std::{
    collections::HashMap,
    pin::Pin,
    sync::{Arc, OnceLock},
    task::{Context, Poll},
    time::Instant,
};

use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use http_body::{Body, Frame};
use metrics::{Counter, Histogram, counter, histogram};
use pin_project_lite::pin_project;
use prost::Message;
use prost_types::FileDescriptorSet;
use rollcall_proto::grpc_messages::MessageScanner;
use tonic::Code;
use tower::{Layer, Service};

use super::metric_names::{GRPC_HANDLED, GRPC_RECEIVED, GRPC_SECONDS, GRPC_SENT, GRPC_STARTED};

/// The gRPC status codes by number, spelled as in go-grpc-middleware.
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];
const OK: usize = 0;
const CANCELED: usize = 1;
const UNKNOWN: usize = 2;

/// One method's metric handles. They are cached because a lookup costs ten times as much as an
/// update.
struct Method {
    started: Counter,
    received: Counter,
    sent: Counter,
    handled: [OnceLock<Counter>; CODES.len()],
    seconds: Histogram,
    labels: Labels,
}

type Labels = [(&'static str, String); 3];

impl Method {
    fn new(labels: Labels) -> Self {
        let [started, received, sent] =
            [GRPC_STARTED, GRPC_RECEIVED, GRPC_SENT].map(|name| counter!(name, &labels));
        let seconds = histogram!(GRPC_SECONDS, &labels);
        Self { started, received, sent, handled: Default::default(), seconds, labels }
    }

    fn handled(&self, code: usize) -> &Counter {
        self.handled[code].get_or_init(|| {
            let [kind, service, method] = self.labels.clone();
            counter!(GRPC_HANDLED, &[kind, service, method, ("grpc_code", CODES[code].to_owned())])
        })
    }
}

/// A method whose series appear with its first RPC, because most methods are never called.
struct LazyMethod(Labels, OnceLock<Arc<Method>>);

impl LazyMethod {
    fn new(kind: &str, service: &str, method: &str) -> Self {
        let labels = [("grpc_type", kind), ("grpc_service", service), ("grpc_method", method)];
        Self(labels.map(|(key, value)| (key, value.to_owned())), OnceLock::new())
    }

    fn get(&self) -> &Arc<Method> {
        self.1.get_or_init(|| Arc::new(Method::new(self.0.clone())))
    }
}

/// Counts and times RPCs. Unknown paths are labelled `other`, so callers cannot create new series.
#[derive(Clone)]
pub struct GrpcMetricsLayer {
    methods: Arc<Methods>,
}

struct Methods {
    by_path: HashMap<String, LazyMethod>,
    other: LazyMethod,
}

impl GrpcMetricsLayer {
    /// Measures every method of `services`, as found in the encoded `descriptors`. The
    /// metrics recorder must already be installed.
    pub fn new(descriptors: &[u8], services: &[&str]) -> Self {
        // The descriptors are embedded at build time. If decoding failed, all RPCs would count as
        // `other`.
        let descriptors = FileDescriptorSet::decode(descriptors).unwrap_or_default();
        let mut by_path = HashMap::new();
        for file in &descriptors.file {
            for service in &file.service {
                let name = format!("{}.{}", file.package(), service.name());
                if !services.contains(&name.as_str()) {
                    continue;
                }
                for method in &service.method {
                    let kind = kind(method.client_streaming(), method.server_streaming());
                    let metrics = LazyMethod::new(kind, &name, method.name());
                    by_path.insert(format!("/{name}/{}", method.name()), metrics);
                }
            }
        }
        let other = LazyMethod::new("unary", "other", "other");
        Self { methods: Arc::new(Methods { by_path, other }) }
    }

    /// Returns the metrics of the method at `path`, for a service that bypasses this layer. All of its
    /// series start at zero, so that Prometheus sees the first failure as an increase.
    pub fn method(&self, path: &str) -> MethodMetrics {
        let method = self.methods.of(path);
        (0..CODES.len()).for_each(|code| method.handled(code).increment(0));
        MethodMetrics(Arc::clone(method))
    }
}

/// The metrics of one method.
#[derive(Clone)]
pub struct MethodMetrics(Arc<Method>);

impl MethodMetrics {
    /// Records the start of an RPC.
    pub fn start(&self) -> Meter {
        Meter::start(Arc::clone(&self.0))
    }
}

impl Methods {
    fn of(&self, path: &str) -> &Arc<Method> {
        self.by_path.get(path).unwrap_or(&self.other).get()
    }
}

fn kind(client_streams: bool, server_streams: bool) -> &'static str {
    match (client_streams, server_streams) {
        (false, false) => "unary",
        (true, false) => "client_stream",
        (false, true) => "server_stream",
        (true, true) => "bidi_stream",
    }
}

impl<S> Layer<S> for GrpcMetricsLayer {
    type Service = Metered<S>;

    fn layer(&self, inner: S) -> Self::Service {
        Metered { inner, methods: Arc::clone(&self.methods) }
    }
}

/// A service wrapped by [`GrpcMetricsLayer`].
#[derive(Clone)]
pub struct Metered<S> {
    inner: S,
    methods: Arc<Methods>,
}

impl<S, B, A> Service<Request<B>> for Metered<S>
where
    S: Service<Request<ReceivedBody<B>>, Response = Response<A>>,
{
    type Response = Response<MeteredBody<A>>;
    type Error = S::Error;
    type Future = Metering<S::Future>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let method = self.methods.of(request.uri().path());
        let meter = Meter::start(Arc::clone(method));
        let received = method.received.clone();
        let request =
            request.map(|inner| ReceivedBody { inner, messages: MessageScanner::default(), received });
        Metering { inner: self.inner.call(request), meter: Some(meter) }
    }
}

/// Measures one RPC, which counts as cancelled if this is dropped before a status is recorded.
pub struct Meter {
    method: Arc<Method>,
    started: Instant,
    ended: bool,
}

impl Meter {
    fn start(method: Arc<Method>) -> Self {
        method.started.increment(1);
        Self { method, started: Instant::now(), ended: false }
    }

    /// Counts a received request message.
    pub fn received(&self) {
        self.method.received.increment(1);
    }

    /// Counts a sent response message.
    pub fn sent(&self) {
        self.method.sent.increment(1);
    }

    /// Records the RPC's status and duration. Later calls have no effect.
    pub fn end_with(&mut self, code: Code) {
        self.end(code as usize);
    }

    fn end(&mut self, code: usize) {
        if self.ended {
            return;
        }
        self.ended = true;
        self.method.handled(code).increment(1);
        self.method.seconds.record(self.started.elapsed());
    }

    /// Records the status in `headers`, if they contain one.
    fn end_by(&mut self, headers: &HeaderMap) {
        if let Some(status) = headers.get("grpc-status") {
            let code = status.to_str().ok().and_then(|text| text.parse().ok());
            self.end(code.filter(|code| *code < CODES.len()).unwrap_or(UNKNOWN));
        }
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        self.end(CANCELED);
    }
}

pin_project! {
    /// The response future of [`Metered`].
    pub struct Metering<F> {
        #[pin]
        inner: F,
        meter: Option<Meter>,
    }
}

impl<F, A, E> Future for Metering<F>
where
    F: Future<Output = Result<Response<A>, E>>,
{
    type Output = Result<Response<MeteredBody<A>>, E>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        this.inner.poll(cx).map_ok(|response| {
            let mut meter = this.meter.take();
            if let Some(meter) = &mut meter {
                meter.end_by(response.headers());
            }
            response.map(|inner| MeteredBody { inner, messages: MessageScanner::default(), meter })
        })
    }
}

pin_project! {
    /// A response body that counts its messages and records the status from its trailers.
    pub struct MeteredBody<A> {
        #[pin]
        inner: A,
        messages: MessageScanner,
        meter: Option<Meter>,
    }
}

impl<A: Body<Data = Bytes>> Body for MeteredBody<A> {
    type Data = Bytes;
    type Error = A::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Self::Data>, Self::Error>>> {
        let this = self.project();
        let polled = this.inner.poll_frame(cx);
        if let Poll::Ready(frame) = &polled
            && let Some(meter) = this.meter
        {
            match frame {
                Some(Ok(frame)) => {
                    if let Some(data) = frame.data_ref() {
                        meter.method.sent.increment(this.messages.count(data));
                    }
                    if let Some(trailers) = frame.trailers_ref() {
                        meter.end_by(trailers);
                    }
                }
                Some(Err(_)) => meter.end(UNKNOWN),
                None => meter.end(OK),
            }
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> http_body::SizeHint {
        self.inner.size_hint()
    }
}

pin_project! {
    /// A request body that counts its messages.
    pub struct ReceivedBody<B> {
        #[pin]
        inner: B,
        messages: MessageScanner,
        received: Counter,
    }
}

impl<B: Body<Data = Bytes>> Body for ReceivedBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Self::Data>, Self::Error>>> {
        let this = self.project();
        let polled = this.inner.poll_frame(cx);
        if let Poll::Ready(Some(Ok(frame))) = &polled
            && let Some(data) = frame.data_ref()
        {
            this.received.increment(this.messages.count(data));
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> http_body::SizeHint {
        self.inner.size_hint()
    }
}
