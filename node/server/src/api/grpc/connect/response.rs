//! Translates gRPC responses to Connect responses.

use axum::{body::Body, response::Response};
use bytes::Bytes;
use futures::stream;
use http::{HeaderValue, StatusCode, header};
use http_body_util::BodyExt;
use prost_reflect::MessageDescriptor;
use rollcall_proto::grpc_messages::PREFIX_BYTES;
use rollcall_router::Outcome;
use rollcall_transport::ConnectionBudget;
use serde_json::json;
use tonic::{Code, Status, body::Body as GrpcBody};

use super::codec::{END, Frames, frame, to_json};
use crate::{
    api::{
        error::{json::Failure, status},
        grpc::JsonMessages,
    },
    calls::memory::unread_response,
};

/// The format of a response body.
#[derive(Debug, Clone)]
pub(super) enum ResponseFormat {
    /// A single protobuf message.
    Proto,
    /// A single JSON object.
    Json(MessageDescriptor),
    /// Newline-delimited JSON.
    Lines(MessageDescriptor),
    /// A Connect stream of JSON messages.
    JsonStream(MessageDescriptor),
    /// A Connect stream of protobuf messages.
    ProtoStream,
}

impl ResponseFormat {
    fn content_type(&self) -> &'static str {
        match self {
            Self::Proto => "application/proto",
            Self::Json(_) => "application/json",
            Self::Lines(_) => "application/x-ndjson",
            Self::JsonStream(_) => "application/connect+json",
            Self::ProtoStream => "application/connect+proto",
        }
    }

    /// Encodes one message of a stream.
    async fn write(&self, message: Bytes) -> Result<Bytes, String> {
        match self {
            Self::Lines(known) => {
                let mut line = to_json(known.clone(), message).await?;
                line.push(b'\n');
                Ok(line.into())
            }
            Self::JsonStream(known) => Ok(frame(0, &to_json(known.clone(), message).await?)),
            Self::Json(_) | Self::Proto | Self::ProtoStream => Ok(message),
        }
    }
}

/// Translates a gRPC response to `form`. As with gRPC, the output is charged to `connection` until
/// the client has read it.
pub(super) async fn translate(
    response: http::Response<GrpcBody>,
    form: ResponseFormat,
    connection: ConnectionBudget,
) -> Response {
    let (head, body) = response.into_parts();
    let refused = Status::from_header_map(&head.headers);
    let is_connect_stream = matches!(form, ResponseFormat::JsonStream(_) | ResponseFormat::ProtoStream);
    if let Some(status) = refused.as_ref().filter(|_| !is_connect_stream) {
        return failed(status);
    }
    let kind = form.content_type();
    let is_stream = !matches!(form, ResponseFormat::Proto | ResponseFormat::Json(_));
    let body = match form {
        ResponseFormat::Proto | ResponseFormat::Json(_) => match one_message(body, form, &connection).await {
            Ok(message) => Body::from(message),
            Err(status) => return failed(&status),
        },
        ResponseFormat::Lines(_) | ResponseFormat::JsonStream(_) | ResponseFormat::ProtoStream => {
            let is_json = head.extensions.get::<JsonMessages>().is_some();
            let messages =
                Messages { body, is_json, frames: Frames::default(), form, connection, end: refused };
            Body::from_stream(stream::unfold(Some(messages), async |messages| {
                let mut messages = messages?;
                match messages.next().await {
                    Some(data) => Some((Ok::<_, Status>(data), Some(messages))),
                    None => messages.end().map(|end| (Ok(end), None)),
                }
            }))
        }
    };
    let mut response = Response::new(body);
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    if is_stream {
        // Without this header, nginx delays messages until its buffer is full.
        response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    }
    response
}

/// Builds an error response with the HTTP status that Connect assigns to the gRPC code:
/// <https://connectrpc.com/docs/protocol/#error-codes>.
fn failed(status: &Status) -> Response {
    let http = match status.code() {
        Code::Ok => 200,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => 400,
        Code::Unauthenticated => 401,
        Code::PermissionDenied => 403,
        Code::NotFound => 404,
        Code::AlreadyExists | Code::Aborted => 409,
        Code::ResourceExhausted => 429,
        Code::Cancelled => 499,
        Code::Unknown | Code::Internal | Code::DataLoss => 500,
        Code::Unimplemented => 501,
        Code::Unavailable => 503,
        Code::DeadlineExceeded => 504,
    };
    let failure = Failure::from(status);
    // Send 424 if the call may have run. HTTP clients, service meshes and load balancers retry 429
    // and 503 automatically, which could run the call twice. Connect clients are unaffected,
    // because they read the error code from the body.
    let http = if matches!(http, 429 | 503) && failure.may_have_run() { 424 } else { http };
    let http = StatusCode::from_u16(http).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    failure.response(http).map(Body::from)
}

async fn one_message(
    body: GrpcBody,
    form: ResponseFormat,
    connection: &ConnectionBudget,
) -> Result<Bytes, Status> {
    let body = body.collect().await?;
    let end = body.trailers().and_then(Status::from_header_map);
    if let Some(status) = end.filter(|status| status.code() != Code::Ok) {
        return Err(status);
    }
    let mut message = body.to_bytes();
    if message.len() < PREFIX_BYTES {
        return Err(Status::internal("the service returned no response message"));
    }
    let message = message.split_off(PREFIX_BYTES);
    match form {
        ResponseFormat::Json(known) => {
            let json = to_json(known, message).await.map_err(Status::internal)?;
            hold(connection, json.into())
        }
        _ => Ok(message),
    }
}

/// Charges `part` to the connection's budget until the client has read it.
fn hold(connection: &ConnectionBudget, part: Bytes) -> Result<Bytes, Status> {
    connection
        .hold_response(part)
        .map_err(|_over_limit| status::of_failure(&unread_response(Outcome::Unknown)))
}

/// The state of a streaming response that is being translated.
struct Messages {
    body: GrpcBody,
    /// Whether the service already encoded its messages as JSON; see [`JsonMessages`].
    is_json: bool,
    frames: Frames,
    form: ResponseFormat,
    connection: ConnectionBudget,
    /// The final status, once the stream has ended.
    end: Option<Status>,
}

impl Messages {
    /// Returns the next message, or all buffered messages if they need no conversion. Returns
    /// `None` at the end of the stream.
    async fn next(&mut self) -> Option<Bytes> {
        loop {
            // No size limit is needed, because this node produced the messages.
            if let Ok(Some((_, message))) = self.frames.next(usize::MAX) {
                let written = if self.is_json {
                    Ok(self.join_json(message))
                } else {
                    self.form.write(message).await.map_err(Status::internal)
                };
                match written.and_then(|written| hold(&self.connection, written)) {
                    Ok(written) => return Some(written),
                    Err(status) => self.end = Some(status),
                }
            }
            if self.end.is_some() {
                return None;
            }
            match self.body.frame().await? {
                Ok(frame) => match frame.into_data() {
                    Ok(data) if matches!(self.form, ResponseFormat::ProtoStream) => return Some(data),
                    Ok(data) => self.frames.push(&data),
                    Err(frame) => self.end = frame.trailers_ref().and_then(Status::from_header_map),
                },
                Err(status) => self.end = Some(status),
            }
        }
    }

    /// Joins `first` and all other complete JSON messages into one body chunk.
    fn join_json(&mut self, first: Bytes) -> Bytes {
        let mut part = Vec::with_capacity(PREFIX_BYTES + first.len() + self.frames.len());
        let mut next = Some(first);
        while let Some(message) = next {
            if matches!(self.form, ResponseFormat::Lines(_)) {
                part.extend_from_slice(&message);
                part.push(b'\n');
            } else {
                part.extend_from_slice(&frame(0, &message));
            }
            next = self.frames.next(usize::MAX).ok().flatten().map(|(_, message)| message);
        }
        part.into()
    }

    /// Returns the end-of-stream message, if the format needs one.
    fn end(self) -> Option<Bytes> {
        let status =
            self.end.unwrap_or_else(|| Status::unknown("the response stream ended without a status"));
        let failure = (status.code() != Code::Ok).then(|| json!({ "error": Failure::from(&status) }));
        match self.form {
            ResponseFormat::Lines(_) => failure.map(|failure| format!("{failure}\n").into()),
            _ => Some(frame(END, failure.unwrap_or(json!({})).to_string().as_bytes())),
        }
    }
}
