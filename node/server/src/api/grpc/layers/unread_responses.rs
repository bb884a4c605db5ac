//! Charges response data to its connection's memory budget until the client has read it. Once the
//! budget is exhausted, further responses fail.
//!
//! `InvokeStream` enforces the limit on individual results before they reach this layer, because
//! rejecting a message here would end all calls of the stream.

use std::{
    future::Future,
    mem,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use http_body::{Body as HttpBody, Frame, SizeHint};
use pin_project_lite::pin_project;
use rollcall_router::Outcome;
use rollcall_transport::{Charge, ConnectionBudget, Peer};
use tower::{Layer, Service};

use crate::{
    api::{error::status, grpc::invoke::server::INVOKE_STREAM},
    calls::memory::unread_response,
    limits::REQUEST_STATE_BYTES,
};

/// A layer that limits the unread response data of each connection.
#[derive(Debug, Clone, Copy, Default)]
pub struct UnreadResponsesLayer;

impl<S> Layer<S> for UnreadResponsesLayer {
    type Service = UnreadResponses<S>;

    fn layer(&self, inner: S) -> Self::Service {
        UnreadResponses { inner }
    }
}

/// The service produced by [`UnreadResponsesLayer`].
#[derive(Debug, Clone)]
pub struct UnreadResponses<S> {
    inner: S,
}

impl<S, B, A> Service<Request<B>> for UnreadResponses<S>
where
    S: Service<Request<B>, Response = Response<A>>,
{
    type Response = Response<CountedBody<A>>;
    type Error = S::Error;
    type Future = ResponseFuture<S::Future>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let budget = request.extensions().get().map(|peer: &Peer| peer.budget.clone()).unwrap_or_default();
        let is_admitted = request.uri().path() == INVOKE_STREAM;
        ResponseFuture { inner: self.inner.call(request), budget, is_admitted }
    }
}

pin_project! {
    /// The response future of [`UnreadResponses`].
    pub struct ResponseFuture<F> {
        #[pin]
        inner: F,
        budget: ConnectionBudget,
        is_admitted: bool,
    }
}

impl<F, A, E> Future for ResponseFuture<F>
where
    F: Future<Output = Result<Response<A>, E>>,
{
    type Output = Result<Response<CountedBody<A>>, E>;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        let answer = ready!(this.inner.poll(cx))?;
        let budget = mem::take(this.budget);
        let is_admitted = *this.is_admitted;
        let _charge = budget.node().map(|node| node.charge(REQUEST_STATE_BYTES));
        Poll::Ready(Ok(answer.map(|inner| CountedBody {
            inner,
            budget,
            is_admitted,
            is_lost: false,
            _charge,
        })))
    }
}

pin_project! {
    /// A response body whose chunks are charged to the connection. The transport takes a chunk
    /// before flow control allows sending it, and buffers it until the client reads.
    pub struct CountedBody<A> {
        #[pin]
        inner: A,
        budget: ConnectionBudget,
        // Whether the limit was already applied to the individual results in this body.
        is_admitted: bool,
        is_lost: bool,
        _charge: Option<Charge>,
    }
}

impl<A: HttpBody<Data = Bytes>> HttpBody for CountedBody<A> {
    type Data = Bytes;
    type Error = A::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let this = self.project();
        if *this.is_lost {
            return Poll::Ready(None);
        }
        let frame = match ready!(this.inner.poll_frame(cx)) {
            Some(Ok(frame)) => frame,
            ended => return Poll::Ready(ended),
        };
        let held = frame.into_data().map(|data| match *this.is_admitted {
            true => Ok(this.budget.hold_copy(data)),
            false => this.budget.hold_response(data),
        });
        let frame = match held {
            Ok(Ok(data)) => Frame::data(data),
            Ok(Err(_over_limit)) => {
                *this.is_lost = true;
                let mut trailers = HeaderMap::new();
                // If the status cannot be encoded, the client still sees the response as failed.
                let _ = status::of_failure(&unread_response(Outcome::Unknown)).add_header(&mut trailers);
                Frame::trailers(trailers)
            }
            Err(trailers) => trailers,
        };
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        self.is_lost || self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}
