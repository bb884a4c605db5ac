//! A fast path for unary `Invoke`, which accounts for nearly all requests.
//!
//! A single future does the work that the middleware, the router and the generated server do for
//! other methods, and skips the steps that a call does not need.
//!
//! This saves 18% of a unary call's instructions with 256 calls in flight.

use std::{
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use bytes::Bytes;
use futures::{
    TryFutureExt,
    future::{Either as EitherFuture, MapOk},
};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, header::CONTENT_TYPE};
use http_body::{Body as HttpBody, Frame};
use http_body_util::Either;
use rollcall_router::{Outcome, Reason};
use rollcall_transport::{ConnectionBudget, Peer};
use tokio::time::timeout_at;
use tonic::{Code, Status};
use tower::{BoxError, Layer, Service};

use super::{call_message, reply_message::framed_reply, request_message, service::method};
use crate::{
    access::{AccessDenied, Admission, Admitted, Decision},
    api::{
        error::{Refusal, status},
        grpc::{
            GRPC_ENCODING,
            layers::{deadline::grpc_timeout, read_timeout::TimedBody},
        },
    },
    calls::{Arrival, CallContext, CallRequest, CallService, Headers, memory::unread_response},
    field_limit,
    telemetry::{Meter, MethodMetrics, traces},
};

/// The request path of `Invoke`.
pub const INVOKE: &str = "/rollcall.v1.InvokeService/Invoke";

static METHOD: traces::Method = method("rollcall.v1.InvokeService/Invoke");

const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");
const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
const GRPC_TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");

/// A layer that serves `Invoke` itself and passes all other requests to the inner service.
#[derive(Clone)]
pub struct UnaryCallLayer {
    server: Arc<UnaryCalls>,
}

/// The dependencies and limits of the fast path.
pub struct UnaryCalls {
    pub calls: CallService,
    pub admission: Admission,
    /// The request metrics of `Invoke`.
    pub metrics: MethodMetrics,
    /// The base timeout for receiving a request. Large requests get additional time.
    pub request_timeout: Duration,
    /// The size limit of a request message.
    pub message_bytes: usize,
}

impl UnaryCallLayer {
    /// Creates the layer, which must be the outermost one.
    pub fn new(server: UnaryCalls) -> Self {
        Self { server: Arc::new(server) }
    }
}

impl<S> Layer<S> for UnaryCallLayer {
    type Service = UnaryCallService<S>;

    fn layer(&self, others: S) -> Self::Service {
        UnaryCallService { others, server: Arc::clone(&self.server) }
    }
}

/// The service produced by [`UnaryCallLayer`].
#[derive(Clone)]
pub struct UnaryCallService<S> {
    others: S,
    server: Arc<UnaryCalls>,
}

/// A response from either the fast path or the inner service.
type EitherResponse<A> = Response<Either<CallResponse, A>>;

impl<S, B, A> Service<Request<B>> for UnaryCallService<S>
where
    S: Service<Request<B>, Response = Response<A>> + 'static,
    S::Error: 'static,
    B: HttpBody<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
    A: 'static,
{
    type Response = EitherResponse<A>;
    type Error = S::Error;
    type Future =
        EitherFuture<CallFuture<A, S::Error>, MapOk<S::Future, fn(Response<A>) -> EitherResponse<A>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.others.poll_ready(cx)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        // Compressed calls take the general path, where `RequestLayer` decompresses them.
        if request.uri().path() != INVOKE
            || request.headers().contains_key(GRPC_ENCODING)
            || !self.server.admission.expects_call(request.headers())
        {
            return EitherFuture::Right(self.others.call(request).map_ok(|answer| answer.map(Either::Right)));
        }
        let server = Arc::clone(&self.server);
        EitherFuture::Left(server.serve(request))
    }
}

type CallFuture<A, E> = Pin<Box<dyn Future<Output = Result<EitherResponse<A>, E>> + Send>>;

/// The parts of a request head that a call needs. The rest is dropped, so that it does not stay in
/// memory for the duration of the call.
struct CallHead {
    arrival: Arrival,
    connection: ConnectionBudget,
    address: Option<SocketAddr>,
    /// The trace context from the request headers.
    trace: Headers,
}

impl CallHead {
    /// Splits `request` into its `CallHead` and its body.
    fn take<B>(request: Request<B>, arrival: Arrival) -> (Self, B) {
        let (mut parts, body) = request.into_parts();
        let (connection, address) = match parts.extensions.remove::<Peer>() {
            Some(peer) => (peer.budget, peer.address),
            None => Default::default(),
        };
        let mut trace = Headers::default();
        traces::adopt(|key| parts.headers.get(key)?.to_str().ok(), &mut trace);
        (Self { arrival, connection, address, trace }, body)
    }
}

impl UnaryCalls {
    /// Serves one call. The future captures as little as possible, because it is moved and
    /// thousands can be pending.
    fn serve<B, A, E>(self: Arc<Self>, request: Request<B>) -> CallFuture<A, E>
    where
        B: HttpBody<Data = Bytes> + Send + 'static,
        B::Error: Into<BoxError>,
    {
        let mut meter = self.metrics.start();
        let timeout = request.headers().get(GRPC_TIMEOUT).and_then(|time| grpc_timeout(time.as_bytes()));
        let arrival = Arrival::now(timeout);
        let decision = self.admission.decide(&request);
        let (head, body) = CallHead::take(request, arrival);
        Box::pin(async move {
            let response = match self.answer(&head, decision, body, &meter).await {
                Ok(parts) => {
                    let mut response = Response::new(CallResponse { parts, meter: Some(meter) });
                    response.headers_mut().insert(CONTENT_TYPE, GRPC);
                    response
                }
                Err(status) => {
                    meter.end_with(status.code());
                    status.into_http()
                }
            };
            Ok(response.map(Either::Left))
        })
    }

    async fn answer<B>(
        &self,
        head: &CallHead,
        decision: Decision,
        body: B,
        meter: &Meter,
    ) -> Result<[Bytes; 2], Status>
    where
        B: HttpBody<Data = Bytes> + Send,
        B::Error: Into<BoxError>,
    {
        let Admitted { identity, .. } = match decision {
            Decision::Admitted(admitted) => admitted,
            Decision::Denied(denied) => return Err(denied.into()),
            Decision::Pending(decided) => decided.await?,
            // Calls always require an identity.
            Decision::Anonymous(_) => return Err(AccessDenied::Unauthenticated.into()),
        };
        let CallHead { arrival, ref connection, address, .. } = *head;
        let message = self.read(body, arrival, connection.clone()).await?;
        meter.received();
        let context = CallContext { identity: &identity, connection, address, arrival, method: &METHOD };
        let call = self.calls.invoke(self.call_request(message, head, context)?, context);
        let (head, payload) = framed_reply(call.await?);
        // The payload is already charged to the connection. Charge the other reply fields too,
        // since device metadata can be large.
        let head = connection.hold_response(head);
        let head = head.map_err(|_over_limit| status::of_failure(&unread_response(Outcome::Executed)))?;
        Ok([head, payload])
    }

    /// Decodes the call in `message`. Its payload may remain a slice of the message.
    fn call_request(
        &self,
        message: Bytes,
        head: &CallHead,
        context: CallContext<'_>,
    ) -> Result<CallRequest, Status> {
        field_limit::check("rollcall.v1.InvokeRequest", &message)
            .map_err(|error| Refusal::not_executed(Reason::InvalidArgument, error.to_string()))?;
        let request =
            call_message::read(&message, &message).map_err(|status| Refusal::of_transport(&status))?;
        let mut request = request.map_err(|call| self.calls.refuse(context, &call.names, call.invalid))?;
        traces::adopt(|key| head.trace.get(key), &mut request.headers);
        Ok(request)
    }

    /// Reads the request message, subject to the read timeout and the call's deadline.
    async fn read<B>(&self, body: B, arrival: Arrival, connection: ConnectionBudget) -> Result<Bytes, Status>
    where
        B: HttpBody<Data = Bytes>,
        B::Error: Into<BoxError>,
    {
        let mut body = std::pin::pin!(TimedBody::of_one(body, arrival.at, self.request_timeout, connection));
        let read = request_message::read(body.as_mut(), self.message_bytes);
        let read = match arrival.deadline {
            Some(deadline) => timeout_at(deadline, read).await.unwrap_or_else(|_late| {
                let message = "the deadline passed before the request was complete";
                Err(Refusal::not_executed(Reason::Deadline, message).into())
            }),
            None => read.await,
        };
        read.map_err(|status| match status.code() {
            // Framing errors have no `ErrorInfo` yet, so add one.
            Code::OutOfRange | Code::Internal if status.details().is_empty() => {
                Refusal::of_transport(&status).into()
            }
            _ => status,
        })
    }
}

/// The response body of a successful call: one message, followed by the trailers.
#[derive(Default)]
pub struct CallResponse {
    /// The framed message, in one or two parts.
    parts: [Bytes; 2],
    /// `None` once the trailers have been sent.
    meter: Option<Meter>,
}

impl HttpBody for CallResponse {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let Some(part) = self.parts.iter_mut().find(|part| !part.is_empty()) {
            return Poll::Ready(Some(Ok(Frame::data(std::mem::take(part)))));
        }
        Poll::Ready(self.meter.take().map(|mut meter| {
            meter.sent();
            meter.end_with(Code::Ok);
            let mut trailers = HeaderMap::with_capacity(1);
            trailers.insert(GRPC_STATUS, HeaderValue::from_static("0"));
            Ok(Frame::trailers(trailers))
        }))
    }

    fn is_end_stream(&self) -> bool {
        self.meter.is_none()
    }
}
