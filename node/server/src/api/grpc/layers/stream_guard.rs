//! Ends a streaming response when the caller's credential expires or loses a permission.

use std::{
    future::Future,
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body as HttpBody, Frame, SizeHint};
use rollcall_router::CredentialEnd;
use tonic::{Status, body::Body};

use crate::access::{AccessDenied, SessionCredential};

/// A response body that is tied to a credential.
pub(super) struct StreamGuard {
    inner: Body,
    /// `None` once the guard has ended the response.
    credential_ended: Option<Pin<Box<dyn Future<Output = CredentialEnd> + Send>>>,
}

impl StreamGuard {
    pub(super) fn new(inner: Body, credential: SessionCredential) -> Self {
        Self { inner, credential_ended: Some(Box::pin(credential.ended())) }
    }
}

impl HttpBody for StreamGuard {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Some(ended) = &mut self.credential_ended else { return Poll::Ready(None) };
        if let Poll::Ready(end) = ended.as_mut().poll(cx) {
            self.credential_ended = None;
            // Dropping the inner body cancels the service's remaining work for this caller.
            self.inner = Body::empty();
            let mut trailers = HeaderMap::new();
            Status::from(AccessDenied::CredentialEnded(end)).add_header(&mut trailers)?;
            return Poll::Ready(Some(Ok(Frame::trailers(trailers))));
        }
        Pin::new(&mut self.inner).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.credential_ended.is_none() || self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}
