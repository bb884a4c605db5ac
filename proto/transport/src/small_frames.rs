//! Sends requests in small HTTP/2 frames, even if the server accepts large ones.
//!
//! A server sees only complete frames, so large ones would hide the progress on a slow link.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http::Request;
use http_body::Frame;
use tonic::{Status, body::Body};
use tower::util::MapRequest;

/// The default frame size of HTTP/2.
const FRAME_BYTES: usize = 16 * 1024;

/// The channel that [`with_small_frames`] returns.
pub type SmallFrames<C> = MapRequest<C, fn(Request<Body>) -> Request<Body>>;

/// Makes a gRPC channel split its request bodies into frames of at most 16 KiB.
pub fn with_small_frames<C>(channel: C) -> SmallFrames<C> {
    MapRequest::new(channel, |request| request.map(|body| Body::new(SplitBody { body, rest: Bytes::new() })))
}

struct SplitBody {
    body: Body,
    /// The unsent part of the last frame of `body`.
    rest: Bytes,
}

impl http_body::Body for SplitBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.rest.is_empty() {
            match ready!(Pin::new(&mut self.body).poll_frame(cx)?).map(Frame::into_data) {
                Some(Ok(data)) => self.rest = data,
                Some(Err(trailers)) => return Poll::Ready(Some(Ok(trailers))),
                None => return Poll::Ready(None),
            }
        }
        let length = self.rest.len().min(FRAME_BYTES);
        Poll::Ready(Some(Ok(Frame::data(self.rest.split_to(length)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }
}
