//! Records each request's arrival time and enforces its gRPC deadline.
//!
//! An expired request fails with `DEADLINE_EXCEEDED`, whereas tonic's server would return
//! `CANCELLED`.

use std::{
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use http::{Request, Response};
use pin_project_lite::pin_project;
use rollcall_router::{Failure, Outcome, Reason};
use tokio::time::Sleep;
use tonic::{Code, Status, body::Body};
use tower::{Layer, Service};

use crate::{
    api::error::{Refusal, status},
    calls::Arrival,
};

/// A layer that adds an [`Arrival`] to each request and fails the request at its deadline.
#[derive(Debug, Clone, Copy, Default)]
pub struct DeadlineLayer;

impl<S> Layer<S> for DeadlineLayer {
    type Service = DeadlineService<S>;

    fn layer(&self, inner: S) -> Self::Service {
        DeadlineService { inner }
    }
}

/// The service produced by [`DeadlineLayer`].
#[derive(Debug, Clone)]
pub struct DeadlineService<S> {
    inner: S,
}

impl<S, B> Service<Request<B>> for DeadlineService<S>
where
    S: Service<Request<B>, Response = Response<Body>>,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = DeadlineFuture<S::Future>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<B>) -> Self::Future {
        let timeout = request.headers().get("grpc-timeout").and_then(|value| grpc_timeout(value.as_bytes()));
        let arrival = Arrival::now(timeout);
        request.extensions_mut().insert(arrival);
        let sleep = arrival.deadline.map(tokio::time::sleep_until);
        DeadlineFuture { inner: self.inner.call(request), sleep }
    }
}

pin_project! {
    /// Resolves to the inner response, or to `DEADLINE_EXCEEDED` if the deadline passes first.
    pub struct DeadlineFuture<F> {
        #[pin]
        inner: F,
        #[pin]
        sleep: Option<Sleep>,
    }
}

impl<F, E> Future for DeadlineFuture<F>
where
    F: Future<Output = Result<Response<Body>, E>>,
{
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.project();
        if let Poll::Ready(answered) = this.inner.poll(cx) {
            return Poll::Ready(answered.map(|response| refused_by_transport(&response).unwrap_or(response)));
        }
        if let Some(sleep) = this.sleep.as_pin_mut()
            && sleep.poll(cx).is_ready()
        {
            let failure = Failure::new(Reason::Deadline, Outcome::Unknown, "the deadline passed");
            return Poll::Ready(Ok(status::of_failure(&failure).into_http()));
        }
        Poll::Pending
    }
}

/// Adds error details to a rejection from tonic itself: an unknown method, or an oversized or
/// malformed message.
fn refused_by_transport(response: &Response<Body>) -> Option<Response<Body>> {
    let headers = response.headers();
    if !headers.contains_key("grpc-status") || headers.contains_key("grpc-status-details-bin") {
        return None;
    }
    let status = Status::from_header_map(headers)?;
    match status.code() {
        Code::OutOfRange | Code::Internal | Code::Unimplemented => {
            Some(Status::from(Refusal::of_transport(&status)).into_http())
        }
        _ => None,
    }
}

/// Parses a `grpc-timeout` header, which is up to eight digits and a unit. An invalid value yields
/// `None`, like an absent header.
///
/// See <https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md>.
pub(crate) fn grpc_timeout(header: &[u8]) -> Option<Duration> {
    let (unit, digits) = header.split_last()?;
    if !(1..=8).contains(&digits.len()) || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let count: u64 = std::str::from_utf8(digits).ok()?.parse().ok()?;
    Some(match unit {
        b'H' => Duration::from_secs(count * 3_600),
        b'M' => Duration::from_secs(count * 60),
        b'S' => Duration::from_secs(count),
        b'm' => Duration::from_millis(count),
        b'u' => Duration::from_micros(count),
        b'n' => Duration::from_nanos(count),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grpc_timeout_is_parsed_per_specification() {
        assert_eq!(grpc_timeout(b"5S"), Some(Duration::from_secs(5)));
        assert_eq!(grpc_timeout(b"100m"), Some(Duration::from_millis(100)));
        assert_eq!(grpc_timeout(b"99999999H"), Some(Duration::from_secs(99_999_999 * 3_600)));
        for odd in [&b""[..], b"S", b"5", b"5X", b"-5S", b"+5S", b"123456789S", b"\xff\xffS"] {
            assert_eq!(grpc_timeout(odd), None, "{odd:?}");
        }
    }
}
