//! The body of a request or response, received in parts.

use std::{
    pin::Pin,
    task::{Context, Poll},
};

use bytes::Bytes;
use http_body::{Body, Frame};
use tokio::sync::mpsc::UnboundedReceiver;

use super::{client::PendingResponse, core::Part};

/// A body that is received in parts.
pub(super) struct StreamBody {
    pub(super) parts: UnboundedReceiver<Part>,
    /// Cancels the request when the body is dropped.
    pub(super) pending: Option<PendingResponse>,
}

/// The error of an incomplete body.
#[derive(Debug)]
pub(super) struct Incomplete(pub(super) &'static str);

impl std::fmt::Display for Incomplete {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str(self.0)
    }
}

impl std::error::Error for Incomplete {}

impl Body for StreamBody {
    type Data = Bytes;
    type Error = Incomplete;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Incomplete>>> {
        self.parts.poll_recv(context).map(|part| match part {
            Some(Part::Data(data)) => Some(Ok(Frame::data(data))),
            Some(Part::Trailers(trailers)) => Some(Ok(Frame::trailers(trailers))),
            Some(Part::End) => {
                if let Some(pending) = &mut self.pending {
                    pending.finish();
                }
                None
            }
            Some(Part::Reset(why)) => Some(Err(Incomplete(why))),
            Some(Part::Head(_)) => Some(Err(Incomplete("unexpected second response head"))),
            None => Some(Err(Incomplete("the stream has ended"))),
        })
    }
}
