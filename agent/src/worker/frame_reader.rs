//! Splits the response body of the `Attach` RPC into gRPC messages.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http_body::Body as _;
use rollcall_proto::grpc_messages::MessageReader;
use tonic::{Code, Status, body::Body};

use super::dial::fault;
use crate::{core::Fault, limits};

/// The receiving half of a connection.
pub(super) struct FrameReader {
    body: Body,
    messages: MessageReader,
}

impl FrameReader {
    pub(super) fn new(body: Body) -> Self {
        Self { body, messages: MessageReader::new(limits::FRAME_BYTES) }
    }

    /// Returns the next buffered message, or `None` if [`Self::poll_more`] must be called first.
    ///
    /// # Errors
    /// Fails if the framing is invalid. The connection is then unusable.
    pub(super) fn next_message(&mut self) -> Result<Option<Bytes>, Fault> {
        self.messages
            .next_message()
            .map_err(|invalid| Fault::transient(format!("the connection broke: {invalid}")))
    }

    /// Polls the body for more data.
    ///
    /// # Errors
    /// Fails if the stream has ended or broken.
    pub(super) fn poll_more(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Fault>> {
        let end = || Fault::transient("the node closed the connection");
        let piece = match ready!(Pin::new(&mut self.body).poll_frame(cx)) {
            Some(piece) => piece.map_err(|status| fault("the connection broke", &status))?,
            None => return Poll::Ready(Err(end())),
        };
        Poll::Ready(match piece.into_data() {
            Ok(data) => {
                self.messages.push(data);
                Ok(())
            }
            Err(trailers) => {
                let status = trailers.trailers_ref().and_then(Status::from_header_map);
                let failure = status.filter(|status| status.code() != Code::Ok);
                Err(failure.map_or_else(end, |status| fault("the connection broke", &status)))
            }
        })
    }
}
