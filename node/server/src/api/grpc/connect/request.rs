//! Translates Connect request bodies to gRPC bodies.
//!
//! The translation is lazy: nothing is read until the service polls the body. Access rules and
//! limits are therefore checked before any of the body is buffered, and the service's timeouts
//! apply.

use bytes::Bytes;
use futures::stream;
use http_body::Frame;
use http_body_util::StreamBody;
use prost_reflect::MessageDescriptor;
use rollcall_router::{Failure, Reason};
use rollcall_transport::ConnectionBudget;
use tonic::{Status, body::Body};

use super::codec::{COMPRESSED, Frames, frame, structure_bytes, to_proto};
use crate::{
    api::error::{Refusal, status},
    gzip::Coding,
    listener::request_body::{BodyError, RequestBody},
};

/// The encoding of a request's messages.
#[derive(Debug, Clone)]
pub(super) enum Encoding {
    /// JSON, for the given message type.
    Json(MessageDescriptor),
    Proto,
}

/// Turns the messages of one request into gRPC frames.
#[derive(Debug)]
pub(super) struct MessageReader {
    pub(super) encoding: Encoding,
    pub(super) coding: Coding,
    /// The size limit of a message, both before and after decompression.
    pub(super) max_bytes: usize,
    pub(super) connection: ConnectionBudget,
}

impl MessageReader {
    /// Decompresses a message. The output is charged to the connection's memory budget, through
    /// `body`, until it has been translated.
    async fn decompress(&self, message: &[u8], body: &mut RequestBody) -> Result<Bytes, Status> {
        let message = self.coding.decompress(message, self.max_bytes, &self.connection).await;
        let message = message.map_err(|error| status::of_failure(&Failure::from(error)))?;
        body.keep(message.len()).map_err(refused)?;
        Ok(message)
    }

    /// Translates a message. The structure of decoded JSON is charged to the connection through
    /// `body`, together with the message and the `buffered` bytes that follow it.
    async fn frame(
        &self,
        message: Bytes,
        buffered: usize,
        body: &mut RequestBody,
    ) -> Result<Frame<Bytes>, Status> {
        let message = match &self.encoding {
            Encoding::Proto => frame(0, &message),
            Encoding::Json(known) => {
                let structure = structure_bytes(message.clone()).await.map_err(|error| invalid(&error))?;
                body.keep(message.len() + structure + buffered).map_err(refused)?;
                frame(0, &to_proto(known.clone(), message).await.map_err(|error| invalid(&error))?)
            }
        };
        Ok(Frame::data(message))
    }
}

/// Translates a body that consists of a single, unframed message.
pub(super) fn of_message(mut body: RequestBody, reader: MessageReader) -> Body {
    let message = async move {
        let mut message = body.read(reader.max_bytes).await.map_err(refused)?;
        if reader.coding != Coding::Identity {
            message = reader.decompress(&message, &mut body).await?;
        }
        let frame = reader.frame(message, 0, &mut body).await;
        // Keep the body charged to the connection until here: translation uses memory and may have
        // to wait for the blocking pool.
        drop(body);
        frame
    };
    Body::new(StreamBody::new(stream::once(message)))
}

/// Translates a body that is a stream of framed messages.
pub(super) fn of_messages(body: RequestBody, reader: MessageReader) -> Body {
    let messages =
        stream::try_unfold((body, Frames::default(), reader), |(mut body, mut frames, reader)| async move {
            loop {
                let most = reader.max_bytes;
                let next = frames.next(most).map_err(|_bytes| refused(BodyError::TooLarge { most }))?;
                if let Some((flags, mut message)) = next {
                    match flags {
                        0 => {}
                        COMPRESSED => message = reader.decompress(&message, &mut body).await?,
                        _ => return Err(invalid(&format!("invalid message flags {flags:#04x}"))),
                    }
                    let frame = reader.frame(message, frames.len(), &mut body).await?;
                    body.keep(frames.len()).map_err(refused)?;
                    return Ok(Some((frame, (body, frames, reader))));
                }
                match body.next(usize::MAX).await.map_err(refused)? {
                    Some(data) => frames.push(&data),
                    None if frames.len() == 0 => return Ok(None),
                    None => return Err(invalid("the request body ended in the middle of a message")),
                }
            }
        });
    Body::new(StreamBody::new(messages))
}

fn refused(error: BodyError) -> Status {
    status::of_failure(&Failure::from(error))
}

fn invalid(problem: &str) -> Status {
    Refusal::not_executed(Reason::InvalidArgument, problem).into()
}
