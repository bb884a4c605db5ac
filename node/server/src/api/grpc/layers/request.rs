//! Prepares the messages of a gRPC request for decoding: decompresses them, and bounds their size
//! and their number of fields.
//!
//! The body is read only when the service polls it, after admission control has accepted the
//! headers. Uncompressed request streams pass through, because their services check each message.

use std::{
    collections::HashMap,
    future::{Ready, ready},
    sync::LazyLock,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures::{TryStreamExt, future::Either, stream};
use http::{HeaderName, Request, Response};
use http_body::{Body as HttpBody, Frame};
use http_body_util::{BodyExt, StreamBody};
use prost_reflect::MethodDescriptor;
use rollcall_proto::grpc_messages::prefix;
use rollcall_router::{Failure, Reason};
use rollcall_transport::{ConnectionBudget, Peer};
use tokio::time::{Instant, timeout_at};
use tonic::{Status, body::Body};
use tower::{BoxError, Layer, Service};

use crate::{
    api::{
        error::{Refusal, status},
        grpc::framing::{COMPRESSED, Frames},
    },
    calls::Arrival,
    descriptors::API,
    field_limit,
    gzip::{ACCEPTED_CODINGS, Coding},
    limits::UNAUTHENTICATED_MESSAGE_BYTES,
};

/// The header that names the compression of a request's messages.
pub(crate) const GRPC_ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
const GRPC_ACCEPT_ENCODING: HeaderName = HeaderName::from_static("grpc-accept-encoding");

/// The message size limit of methods other than calls, equal to gRPC's usual default.
const DEFAULT_MESSAGE_BYTES: usize = 4 * 1024 * 1024;

/// The methods of the API by path.
static METHODS: LazyLock<HashMap<String, MethodDescriptor>> = LazyLock::new(|| {
    let methods = API.services().flat_map(|service| service.methods().collect::<Vec<_>>());
    let path =
        |method: &MethodDescriptor| format!("/{}/{}", method.parent_service().full_name(), method.name());
    methods.map(|method| (path(&method), method)).collect()
});

/// Decompresses and bounds the request messages of the API port.
#[derive(Debug, Clone, Copy)]
pub struct RequestLayer {
    call_message_bytes: usize,
}

impl RequestLayer {
    /// `call_message_bytes` limits the messages of calls, before and after decompression.
    pub fn new(call_message_bytes: usize) -> Self {
        Self { call_message_bytes }
    }

    fn max_bytes(self, path: &str) -> usize {
        if path.starts_with("/rollcall.v1.InvokeService/") || path.starts_with("/rollcall.v1.StreamService/")
        {
            self.call_message_bytes
        } else if path.starts_with("/grpc.health.") {
            UNAUTHENTICATED_MESSAGE_BYTES
        } else {
            DEFAULT_MESSAGE_BYTES
        }
    }
}

impl<S> Layer<S> for RequestLayer {
    type Service = RequestService<S>;

    fn layer(&self, inner: S) -> Self::Service {
        RequestService { inner, layer: *self }
    }
}

/// The service produced by [`RequestLayer`].
#[derive(Debug, Clone)]
pub struct RequestService<S> {
    inner: S,
    layer: RequestLayer,
}

impl<S, B> Service<Request<B>> for RequestService<S>
where
    S: Service<Request<Body>, Response = Response<Body>>,
    B: HttpBody<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = Either<S::Future, Ready<Result<Response<Body>, S::Error>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let (mut head, body) = request.into_parts();
        let coding = match Coding::parse(head.headers.remove(GRPC_ENCODING).as_ref()) {
            Ok(coding) => coding,
            Err(unsupported) => {
                let mut response = Status::from(Refusal::unimplemented(unsupported.to_string())).into_http();
                response.headers_mut().insert(GRPC_ACCEPT_ENCODING, ACCEPTED_CODINGS);
                return Either::Right(ready(Ok(response)));
            }
        };
        let path = head.uri.path();
        let unary = METHODS.get(path).filter(|method| !method.is_client_streaming()).cloned();
        let mut body = Body::new(body);
        if unary.is_some() || coding != Coding::Identity {
            let deadline = head.extensions.get::<Arrival>().and_then(|arrival| arrival.deadline);
            let messages = Messages {
                body,
                frames: Frames::default(),
                coding,
                max_bytes: self.layer.max_bytes(path),
                connection: head.extensions.get::<Peer>().map(|peer| peer.budget.clone()).unwrap_or_default(),
                deadline: deadline.filter(|_| unary.is_some()),
                unary,
                has_message: false,
            };
            body = messages.into_body();
        }
        Either::Left(self.inner.call(Request::from_parts(head, body)))
    }
}

/// The messages of one request.
struct Messages {
    body: Body,
    frames: Frames,
    coding: Coding,
    max_bytes: usize,
    connection: ConnectionBudget,
    /// The method, if it takes exactly one message.
    unary: Option<MethodDescriptor>,
    /// The caller's deadline for a unary method. It is enforced while reading, because the handler
    /// starts only after the whole message has arrived.
    deadline: Option<Instant>,
    has_message: bool,
}

impl Messages {
    /// Returns a body with the same messages, uncompressed.
    fn into_body(self) -> Body {
        let messages = stream::try_unfold(self, |mut messages| async move {
            let next = match messages.deadline {
                Some(deadline) => timeout_at(deadline, messages.next()).await.map_err(|_elapsed| {
                    refusal(Reason::Deadline, "the deadline passed before the request was complete")
                })?,
                None => messages.next().await,
            };
            Ok::<_, Status>(next?.map(|message| (message, messages)))
        });
        let frames = messages.map_ok(|message| {
            let parts = [Bytes::copy_from_slice(&prefix(message.len())), message];
            stream::iter(parts.map(|part| Ok::<_, Status>(Frame::data(part))))
        });
        Body::new(StreamBody::new(frames.try_flatten()))
    }

    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        let Some((flags, mut message)) = self.next_frame().await? else { return Ok(None) };
        if self.unary.is_some() && std::mem::replace(&mut self.has_message, true) {
            return Err(refusal(Reason::InvalidArgument, "this method takes only one request message"));
        }
        match flags {
            0 => {}
            COMPRESSED => {
                let decompressed = self.coding.decompress(&message, self.max_bytes, &self.connection).await;
                message = decompressed.map_err(|error| status::of_failure(&Failure::from(error)))?;
            }
            _ => return Err(refusal(Reason::InvalidArgument, format!("invalid message flags {flags:#04x}"))),
        }
        if let Some(method) = &self.unary {
            field_limit::check(method.input().full_name(), &message)
                .map_err(|error| refusal(Reason::InvalidArgument, error.to_string()))?;
        }
        Ok(Some(message))
    }

    async fn next_frame(&mut self) -> Result<Option<(u8, Bytes)>, Status> {
        loop {
            let frame = self.frames.next(self.max_bytes).map_err(|length| {
                let problem =
                    format!("the message has {length} bytes, the limit is {} bytes", self.max_bytes);
                refusal(Reason::PayloadTooLarge, problem)
            })?;
            if frame.is_some() {
                return Ok(frame);
            }
            match self.body.frame().await.transpose()? {
                Some(part) => self.frames.push(part.data_ref().map_or(&[], |data| data)),
                None if self.frames.len() == 0 => return Ok(None),
                None => {
                    return Err(refusal(
                        Reason::InvalidArgument,
                        "the request body ended in the middle of a message",
                    ));
                }
            }
        }
    }
}

fn refusal(reason: Reason, message: impl Into<String>) -> Status {
    Refusal::not_executed(reason, message).into()
}
