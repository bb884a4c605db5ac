//! Message framing for both directions of a device's gRPC stream.
//!
//! tonic's codec has a fixed cost per message. This module avoids it by decoding many messages from
//! one body chunk, and by encoding many into one.

use std::{
    convert::Infallible,
    ops::ControlFlow,
    pin::{Pin, pin},
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures::Stream;
use http::HeaderMap;
use http_body::{Body as HttpBody, Frame};
use rollcall_proto::grpc_messages::{MessageReader, MessageWriter};
use rollcall_router::{IncomingFrame, OutgoingFrame};
use tokio::task::yield_now;
use tonic::{Code, Status, body::Body};

use crate::devices::{DeviceFrames, DeviceReader, decode_frame};

/// Ready frames are batched into one body chunk until it reaches this size.
const PIECE_BYTES: usize = 32 * 1024;

// Every gRPC device has one reader future and one `FramesToDevice`. Their sizes are capped because
// they add to the memory cost of each idle device.
const _: () = assert!(future_bytes(DeviceReader::read::<FramesFromDevice, Status>) <= 656);
const _: () = assert!(size_of::<FramesToDevice>() <= 160);

/// Returns the size of the future that `_method` returns.
const fn future_bytes<T, S, F>(_method: fn(T, S) -> F) -> usize {
    size_of::<F>()
}

/// Decodes a request body into a stream of device frames.
pub(super) struct FramesFromDevice {
    body: Body,
    messages: MessageReader,
}

impl FramesFromDevice {
    /// Creates a decoder that rejects frames larger than `message_bytes`.
    pub(super) fn new(body: Body, message_bytes: usize) -> Self {
        Self { body, messages: MessageReader::new(message_bytes) }
    }
}

impl Stream for FramesFromDevice {
    /// An error means that the connection is lost.
    type Item = Result<IncomingFrame, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let invalid = |error: &dyn std::error::Error| Status::internal(error.to_string());
        loop {
            let message = self.messages.next_message().map_err(|error| invalid(&error))?;
            if let Some(message) = message {
                return Poll::Ready(Some(decode_frame(message).map_err(Status::internal)));
            }
            match ready!(Pin::new(&mut self.body).poll_frame(cx)) {
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(piece) => self.messages.push(piece),
                    // Trailers end the body.
                    Err(_) => return Poll::Ready(None),
                },
                // An agent that cancels its stream has closed it cleanly.
                Some(Err(status)) if status.code() == Code::Cancelled => return Poll::Ready(None),
                Some(Err(status)) => return Poll::Ready(Some(Err(status))),
                None if self.messages.is_empty() => return Poll::Ready(None),
                None => {
                    return Poll::Ready(Some(Err(Status::internal(
                        "the stream ended in the middle of a frame",
                    ))));
                }
            }
        }
    }
}

/// A response body that carries frames to the device, followed by the gRPC status.
pub(super) struct FramesToDevice {
    frames: DeviceFrames,
    messages: MessageWriter,
    /// Whether the trailers have been sent.
    has_ended: bool,
    /// Whether the task has already yielded to collect more calls for the current batch.
    has_yielded: bool,
}

impl FramesToDevice {
    pub(super) fn new(frames: DeviceFrames) -> Self {
        Self { frames, messages: MessageWriter::default(), has_ended: false, has_yielded: false }
    }
}

impl HttpBody for FramesToDevice {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let Self { frames, messages, has_ended, has_yielded } = &mut *self;
        if *has_ended {
            return Poll::Ready(None);
        }
        if messages.is_empty() {
            // Yield once, so that several calls share one write. Tokio runs a task right after the
            // task that woke it, so callers on separate connections would otherwise cause one write
            // each. Skip the yield where it gains nothing: for a single caller, and for the calls
            // of an `InvokeStream`, which already arrive in batches.
            if !std::mem::take(has_yielded) && frames.expects_more_calls() {
                *has_yielded = true;
                ready!(pin!(yield_now()).poll(cx));
            }
            let written = frames.poll_frames(cx, |frame| {
                // A batch of chunks would delay the next call as much as one large chunk.
                let is_chunk = matches!(frame, OutgoingFrame::Chunk(_));
                messages.push(|into| frame.write(into));
                if !is_chunk && messages.len() < PIECE_BYTES {
                    ControlFlow::Continue(())
                } else {
                    ControlFlow::Break(())
                }
            });
            let status = match ready!(written) {
                Some(Ok(())) => None,
                Some(Err(denied)) => Some(Status::from(denied)),
                None => Some(Status::ok("")),
            };
            if let Some(status) = status {
                *has_ended = true;
                let mut trailers = HeaderMap::new();
                // If the message is not a valid header value, the code is still sent.
                let _ = status.add_header(&mut trailers);
                return Poll::Ready(Some(Ok(Frame::trailers(trailers))));
            }
        }
        Poll::Ready(messages.take().map(|piece| Ok(Frame::data(piece))))
    }
}

#[cfg(test)]
mod tests {
    use futures::{StreamExt, stream};
    use http_body_util::StreamBody;
    use prost::Message;
    use rollcall_proto::device::{AttachRequest, Pong, attach_request};

    use super::*;

    fn pong() -> AttachRequest {
        AttachRequest { slot: 0, frame: Some(attach_request::Frame::Pong(Pong { number: 7 })) }
    }

    /// Decodes a body that holds one frame without its last `cut` bytes and ends with `end`.
    async fn read(cut: usize, end: Option<Status>) -> Vec<Result<IncomingFrame, Code>> {
        let mut messages = MessageWriter::default();
        messages.push(|into| {
            into.extend(pong().encode_to_vec());
            Bytes::new()
        });
        let mut frame = messages.take().expect("writer should hold the pushed message");
        frame.truncate(frame.len() - cut);
        let pieces = [Ok(Frame::data(frame))].into_iter().chain(end.map(Err));
        let frames = FramesFromDevice::new(Body::new(StreamBody::new(stream::iter(pieces))), 100);
        frames.map(|frame| frame.map_err(|status| status.code())).take(2).collect().await
    }

    #[tokio::test]
    async fn lost_stream_is_distinguished_from_clean_end() {
        let frame = || Ok(IncomingFrame::from(pong()));
        assert_eq!(read(0, None).await, [frame()]);
        assert_eq!(read(0, Some(Status::cancelled("cancelled"))).await, [frame()]);
        assert_eq!(read(0, Some(Status::unavailable("lost"))).await, [frame(), Err(Code::Unavailable)]);
        assert_eq!(read(1, None).await[0], Err(Code::Internal));
    }
}
