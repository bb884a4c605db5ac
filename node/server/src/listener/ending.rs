//! Closes connections without losing requests.
//!
//! HTTP/2 announces a close with `GOAWAY`. HTTP/1.1 can announce it only in a response, so closing
//! an idle connection races with the client's next request (RFC 9112, section 9.5). A connection
//! that has reached its maximum age therefore stays open until its next response, or until its
//! client certificate expires. When the node stops, it waits for that request, or for the client to
//! close the connection (`last_requests`).
//!
//! A connection that is still idle then gets a [`closing_response`], which a request that crosses the close
//! takes as its outcome. Other clients discard it with the connection.

use std::{
    future::Future,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http::{
    HeaderMap, HeaderValue, Response, StatusCode,
    header::{CONNECTION, USER_AGENT},
};
use pin_project_lite::pin_project;
use tokio::time::{Instant, sleep, sleep_until};
use tokio_util::sync::CancellationToken;

use super::{LastRequests, unread_body::Unread};
use crate::limits::HTTP1_ENDING;

/// Returns the unsolicited response that precedes the close of an idle HTTP/1.1 connection. Clients know the
/// status 408 in this role.
pub(crate) fn closing_response() -> Bytes {
    const BODY: &str = r#"{"code":"unavailable","message":"the node closed the connection before it read the request","reason":"SHUTTING_DOWN","outcome":"NOT_EXECUTED"}"#;
    let head = "HTTP/1.1 408 Request Timeout\r\nconnection: close\r\ncontent-type: application/json\r\n\
                rollcall-outcome: NOT_EXECUTED";
    format!("{head}\r\ncontent-length: {}\r\n\r\n{BODY}", BODY.len()).into()
}

/// Returns whether the sender of a request may get a [`closing_response`]. It would hide the close from the
/// stale-connection check of Apache's HTTP client, whose next request would then fail.
pub(crate) fn takes_closing_response(headers: &HeaderMap) -> bool {
    !headers.get(USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"Apache-Http"))
}

/// The conditions under which a connection starts to close. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct CloseSignal {
    /// Cancelled when the server closes all connections.
    pub(crate) stop: CancellationToken,
    /// When the connection reaches its maximum age, if it has one.
    pub(crate) retires_at: Option<Instant>,
    /// When the client's certificate expires, after which the next request would be refused.
    pub(crate) expires_at: Option<Instant>,
    pub(crate) last_requests: LastRequests,
}

impl CloseSignal {
    /// Resolves when the connection should start to close.
    pub(crate) async fn begun(&self) {
        let Some(age) = self.retires_at else { return self.stop.cancelled().await };
        tokio::select! {
            () = sleep_until(age) => {}
            () = self.stop.cancelled() => {}
        }
    }

    /// Resolves when an idle HTTP/1.1 connection has to close without an announcement.
    pub(crate) async fn overdue(&self) {
        let stopped = async {
            self.stop.cancelled().await;
            sleep(HTTP1_ENDING).await;
            self.last_requests.released().await;
        };
        let Some(expiry) = self.expires_at else { return stopped.await };
        tokio::select! {
            () = sleep_until(expiry) => {}
            () = stopped => {}
        }
    }

    /// Returns whether the connection should be closing.
    pub(crate) fn has_begun(&self) -> bool {
        self.stop.is_cancelled() || self.retires_at.is_some_and(|age| age <= Instant::now())
    }
}

pin_project! {
    /// A response future that adds `connection: close` if the connection is closing or the request
    /// body is unread.
    pub(crate) struct LastResponse<F> {
        #[pin]
        response: F,
        ending: Option<CloseSignal>,
        unread: Option<Unread>,
    }
}

impl<F> LastResponse<F> {
    /// Wraps `response`. `ending` and `unread` are `None` for HTTP/2, which has no `connection`
    /// header.
    pub(super) fn new(response: F, ending: Option<CloseSignal>, unread: Option<Unread>) -> Self {
        Self { response, ending, unread }
    }
}

impl<F, B, E> Future for LastResponse<F>
where
    F: Future<Output = Result<Response<B>, E>>,
{
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        let mut response = ready!(this.response.poll(cx))?;
        let is_last = this.ending.as_ref().is_some_and(CloseSignal::has_begun)
            || this.unread.as_ref().is_some_and(Unread::get);
        if is_last && response.status() != StatusCode::SWITCHING_PROTOCOLS {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        Poll::Ready(Ok(response))
    }
}

#[cfg(test)]
mod tests {
    use std::{convert::Infallible, future::ready, time::Duration};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn idle_connection_closes_when_its_certificate_expires() {
        let expiry = Instant::now() + Duration::from_secs(60);
        let ending = CloseSignal {
            stop: CancellationToken::new(),
            retires_at: None,
            expires_at: Some(expiry),
            last_requests: LastRequests::default(),
        };
        tokio::time::timeout(Duration::from_secs(61), ending.overdue()).await.unwrap();
        assert!(Instant::now() >= expiry);
    }

    async fn sends_close(ending: Option<CloseSignal>) -> bool {
        let response = ready(Ok::<_, Infallible>(Response::new(())));
        let response = LastResponse::new(response, ending, None).await.unwrap();
        response.headers().get(CONNECTION).is_some_and(|value| value == "close")
    }

    #[tokio::test(start_paused = true)]
    async fn responses_announce_close_after_stop_or_max_age() {
        let age = Instant::now() + Duration::from_secs(60);
        for by_age in [false, true] {
            let ending = CloseSignal {
                stop: CancellationToken::new(),
                retires_at: Some(age),
                expires_at: None,
                last_requests: LastRequests::default(),
            };
            assert!(!sends_close(Some(ending.clone())).await);
            match by_age {
                true => sleep_until(age).await,
                false => ending.stop.cancel(),
            }
            ending.begun().await;
            assert!(sends_close(Some(ending)).await);
        }
        assert!(!sends_close(None).await);
    }
}
