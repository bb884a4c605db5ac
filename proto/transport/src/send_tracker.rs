//! Tracks whether a request's body has started to be sent.
//!
//! A node cannot execute a call without its body, so a request that is abandoned before then is
//! safe to retry. Sending and abandoning race on one atomic, and exactly one of them wins.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering::SeqCst},
    },
    task::{Context, Poll},
};

use bytes::Bytes;
use http::Request;
use http_body::{Frame, SizeHint};
use tonic::{Status, body::Body};

const WAITING: u8 = 0;
const BEGUN: u8 = 1;
const GIVEN_UP: u8 = 2;

/// Tracks one request on an [`AuthorizedChannel`](crate::AuthorizedChannel). To use it, insert a
/// clone into the request's extensions.
#[derive(Debug, Clone, Default)]
pub struct SendTracker(Arc<AtomicU8>);

impl SendTracker {
    /// Abandons the request unless sending has begun. If this returns true, no part of the body was
    /// or will be sent, so the call can be retried on another node.
    #[must_use]
    pub fn give_up(&self) -> bool {
        self.0.compare_exchange(WAITING, GIVEN_UP, SeqCst, SeqCst).unwrap_or_else(|state| state) != BEGUN
    }

    /// Marks the request as sent, because part of its body is being written or the node has
    /// responded. Returns false if it was already abandoned.
    pub fn begin(&self) -> bool {
        self.0.compare_exchange(WAITING, BEGUN, SeqCst, SeqCst).unwrap_or_else(|state| state) != GIVEN_UP
    }

    /// Wraps the request's body if its extensions contain a tracker.
    pub(crate) fn track(mut request: Request<Body>) -> Request<Body> {
        match request.extensions_mut().remove::<Self>() {
            Some(tracker) => request.map(|body| Body::new(TrackedBody { body, tracker })),
            None => request,
        }
    }
}

/// A body that updates its tracker when it is first polled.
struct TrackedBody {
    body: Body,
    tracker: SendTracker,
}

impl http_body::Body for TrackedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if !self.tracker.begin() {
            return Poll::Ready(Some(Err(Status::cancelled("the request was abandoned before it was sent"))));
        }
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::{BodyExt, Full};

    use super::*;

    fn tracked(tracker: &SendTracker) -> Body {
        let mut request = Request::new(Body::new(Full::new(Bytes::from_static(b"call"))));
        request.extensions_mut().insert(tracker.clone());
        SendTracker::track(request).into_body()
    }

    #[tokio::test]
    async fn request_is_either_abandoned_or_sent() {
        let tracker = SendTracker::default();
        let body = tracked(&tracker);
        assert!(tracker.give_up() && tracker.give_up());
        assert!(body.collect().await.is_err(), "body of an abandoned request should not be sent");
        let tracker = SendTracker::default();
        assert_eq!(tracked(&tracker).collect().await.unwrap().to_bytes(), "call");
        assert!(!tracker.give_up());
    }
}
