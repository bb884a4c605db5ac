//! Detects responses that are sent before an HTTP/1.1 request's body has been read.
//!
//! hyper closes such a connection after the response, because the rest of the body precedes the
//! next request. The response must then include `connection: close` (RFC 9112, section 9.6).
//! Otherwise the client would send its next call on a closed connection, and could not tell whether
//! that call ran.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;

/// Reports whether a request's body has unread bytes.
#[derive(Debug, Clone)]
pub(super) struct Unread(Arc<AtomicBool>);

impl Unread {
    pub(super) fn get(&self) -> bool {
        self.0.load(Relaxed)
    }
}

/// The body of a request, which records when it has been read to its end.
#[derive(Debug)]
pub(crate) struct TrackedBody {
    inner: Incoming,
    /// `None` if no tracking is needed, because the body is empty or the connection uses HTTP/2.
    unread: Option<Unread>,
}

impl TrackedBody {
    pub(super) fn http1(inner: Incoming) -> Self {
        let unread = (!inner.is_end_stream()).then(|| Unread(Arc::new(AtomicBool::new(true))));
        Self { inner, unread }
    }

    /// Wraps an HTTP/2 body without tracking it. An unread body resets only its stream, and the
    /// connection stays open.
    pub(super) fn http2(inner: Incoming) -> Self {
        Self { inner, unread: None }
    }

    pub(super) fn unread(&self) -> Option<Unread> {
        self.unread.clone()
    }
}

impl Body for TrackedBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let frame = ready!(Pin::new(&mut self.inner).poll_frame(cx));
        if let Some(unread) = &self.unread
            && (frame.is_none() || self.inner.is_end_stream())
        {
            unread.0.store(false, Relaxed);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}
