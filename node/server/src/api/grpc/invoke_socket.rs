//! Serves `InvokeStream` over a WebSocket, for callers without gRPC; see
//! `docs/reference/http-grpc.md`.
//!
//! Like a Connect request, the socket is translated to a gRPC request and passed to the gRPC
//! services. Access rules, limits, draining and metrics therefore apply exactly as they do to gRPC.
//! Binary messages are the stream's messages. Text messages carry what gRPC sends in headers,
//! trailers and HTTP/2 pings, none of which a browser can access on a WebSocket.

mod partial_message;

use std::{convert::Infallible, future::pending, time::Duration};

use axum::{
    extract::{Request, State},
    response::Response,
};
use bytes::Bytes;
use futures::{FutureExt, Sink, SinkExt, Stream, StreamExt, stream};
use http::{HeaderMap, HeaderValue, Method, Uri, header, request::Parts};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use metrics::counter;
use rollcall_proto::{
    grpc_messages::{MessageReader, prefix},
    packed_frames::PACKED_FRAMES,
};
use rollcall_router::{Outcome, Reason, memory_refusal};
use rollcall_transport::Peer;
use serde_json::{Value, json};
use tokio::{
    io::AsyncWriteExt,
    sync::{Notify, mpsc},
    time::{Instant, interval_at},
};
use tokio_stream::wrappers::ReceiverStream;
use tokio_tungstenite::tungstenite::{
    Error, Message,
    protocol::{
        CloseFrame,
        frame::{
            Frame as SocketFrame,
            coding::{CloseCode, Data, OpCode},
        },
    },
};
use tokio_util::io::InspectReader;
use tonic::{Code, Status, body::Body, metadata::GRPC_CONTENT_TYPE};
use tower::ServiceExt;

use self::partial_message::PartialMessage;
use super::{GRPC_ENCODING, INVOKE_STREAM, ReadTimeoutApplied, connect::GrpcServices};
use crate::{
    access::{AccessDenied, Origins},
    api::{
        error::{Refusal, json::Failure},
        read_ahead::ReadAhead,
        websocket_upgrade,
    },
    limits::{KEEPALIVE_INTERVAL, WEBSOCKET_CALL_MESSAGES, WEBSOCKET_FRAGMENT_BYTES},
    telemetry::metric_names::REQUESTS_TOO_SLOW,
};

/// The path of the WebSocket.
pub(crate) const PATH: &str = "/v1/calls";
const SUBPROTOCOL: &str = "rollcall.invoke.v1";
/// Longer text messages are ignored without being parsed.
const MAX_TEXT_BYTES: usize = 1_024;

/// The state of the handler.
#[derive(Clone)]
pub(crate) struct InvokeSocket {
    pub(crate) grpc: GrpcServices,
    pub(crate) origins: Origins,
    /// The size limit of a message.
    pub(crate) message_bytes: usize,
    /// The base timeout for receiving a message. Large messages get additional time.
    pub(crate) request_timeout: Duration,
}

/// Why a socket ends.
enum End {
    /// The node ends the stream with this error, which is the last message.
    Error(Status),
    /// The caller has closed the socket or disconnected.
    Closed,
}

impl InvokeSocket {
    /// Handles the handshake, which succeeds only if the gRPC services accept the stream.
    pub(crate) async fn serve(State(service): State<Self>, mut request: Request) -> Response {
        let accepted = match websocket_upgrade::accept(&mut request, SUBPROTOCOL) {
            Ok(accepted) => accepted,
            Err(refused) => return refused.into(),
        };
        // CORS does not apply to WebSockets, so enforce what a preflight request would.
        if service.origins.is_foreign(&request) {
            return Failure::from(Refusal::from(AccessDenied::ForeignPage)).of_call().map(Into::into);
        }
        let upgrade = hyper::upgrade::on(&mut request);
        let connection =
            request.extensions().get().map(|peer: &Peer| peer.budget.clone()).unwrap_or_default();
        let (requests, received) = mpsc::channel(WEBSOCKET_CALL_MESSAGES);
        let request = grpc_request(request.into_parts().0, received);
        let Ok(response) = service.grpc.oneshot(request).await;
        if let Some(status) = Status::from_header_map(response.headers()) {
            return Failure::from(&status).of_call().map(Into::into);
        }
        tokio::spawn(run(
            upgrade,
            service.message_bytes,
            PartialMessage::new(service.request_timeout, connection),
            requests,
            response.into_body(),
        ));
        accepted.response(None)
    }
}

/// Turns the handshake into an `InvokeStream` request whose body consists of `messages`.
fn grpc_request(mut head: Parts, messages: mpsc::Receiver<Bytes>) -> http::Request<Body> {
    head.method = Method::POST;
    head.uri = Uri::from_static(INVOKE_STREAM);
    head.headers.remove(GRPC_ENCODING);
    head.headers.insert(header::CONTENT_TYPE, GRPC_CONTENT_TYPE);
    head.headers.insert(PACKED_FRAMES, HeaderValue::from_static("true"));
    // The services receive only complete messages. `PartialMessage` enforces the timeout, and a
    // single message always fits into `connection_bytes`.
    head.extensions.insert(ReadTimeoutApplied);
    let frames = ReceiverStream::new(messages).flat_map(|message| {
        let parts = [Bytes::copy_from_slice(&prefix(message.len())), message];
        stream::iter(parts.map(|part| Ok::<_, Infallible>(Frame::data(part))))
    });
    http::Request::from_parts(head, Body::new(StreamBody::new(frames)))
}

/// Transfers messages in both directions until either side ends the stream. Dropping `results`
/// cancels the calls in flight.
async fn run(
    upgrade: OnUpgrade,
    message_bytes: usize,
    partial: PartialMessage,
    requests: mpsc::Sender<Bytes>,
    results: Body,
) {
    // The upgrade fails if the caller has disconnected.
    let Ok(upgraded) = upgrade.await else { return };
    let connection =
        InspectReader::new(ReadAhead::new(TokioIo::new(upgraded)), |data| partial.add(data.len()));
    let socket = websocket_upgrade::open(connection, message_bytes).await;
    let (mut sink, mut messages) = socket.split();
    let pinged = Notify::new();
    let end = tokio::select! {
        biased;
        end = write(&mut sink, results, &pinged, message_bytes) => end.unwrap_or(End::Closed),
        end = read(&mut messages, requests, &pinged, &partial) => end,
        () = partial.over_budget.notified() => failed(Reason::Overloaded, &memory_refusal().message),
        () = partial.overdue() => {
            counter!(REQUESTS_TOO_SLOW).increment(1);
            failed(Reason::Deadline, &"a message arrived too slowly (see `request_timeout`)")
        }
    };
    // Errors are ignored from here on, because the caller may already be gone.
    if let End::Error(status) = end {
        let _ = sink.feed(text(&json!({ "error": Failure::from(&status) }))).await;
        let close = CloseFrame { code: CloseCode::Normal, reason: "".into() };
        let _ = sink.feed(Message::Close(Some(close))).await;
    }
    let _ = sink.flush().await;
    if let Ok(mut socket) = sink.reunite(messages) {
        let _ = socket.get_mut().shutdown().await;
    }
}

/// Passes the caller's binary messages to `requests`, and its pings to `pinged`.
async fn read(
    messages: &mut (impl Stream<Item = Result<Message, Error>> + Unpin),
    requests: mpsc::Sender<Bytes>,
    pinged: &Notify,
    partial: &PartialMessage,
) -> End {
    loop {
        let message = messages.next().await;
        if let Some(Ok(message)) = &message {
            partial.completed(message);
        }
        match message {
            Some(Ok(Message::Binary(message))) => {
                if requests.send(message).await.is_err() {
                    // The stream has ended, and the writer is about to report why.
                    return pending().await;
                }
            }
            Some(Ok(Message::Text(text))) if is_ping(&text) => pinged.notify_one(),
            Some(Ok(Message::Text(_) | Message::Ping(_) | Message::Pong(_) | Message::Frame(_))) => {}
            Some(Err(error @ Error::Capacity(_))) => return failed(Reason::PayloadTooLarge, &error),
            Some(Err(error @ (Error::Protocol(_) | Error::Utf8(_)))) => {
                return failed(Reason::InvalidArgument, &error);
            }
            Some(Ok(Message::Close(_)) | Err(_)) | None => return End::Closed,
        }
    }
}

fn is_ping(text: &str) -> bool {
    text.len() <= MAX_TEXT_BYTES
        && serde_json::from_str(text).is_ok_and(|text: Value| text.get("ping").is_some())
}

/// Ends the stream because of `error`. Its calls in flight may have been executed.
fn failed(reason: Reason, error: &dyn std::fmt::Display) -> End {
    let message = format!("closing the WebSocket: {error}");
    End::Error(
        Refusal::of_reason(reason, Outcome::Unknown, message)
            .with("outcome", Outcome::Unknown.as_str())
            .into(),
    )
}

/// Sends the stream's results, pongs and keepalive pings until the stream ends.
async fn write(
    sink: &mut (impl Sink<Message, Error = Error> + Unpin),
    mut results: Body,
    pinged: &Notify,
    message_bytes: usize,
) -> Result<End, Error> {
    sink.send(text(&json!({ "ready": { "message_bytes": message_bytes } }))).await?;
    let mut keepalive = interval_at(Instant::now() + KEEPALIVE_INTERVAL, KEEPALIVE_INTERVAL);
    let mut reader = MessageReader::new(message_bytes);
    loop {
        let mut next = tokio::select! {
            biased;
            () = pinged.notified() => {
                sink.send(text(&json!({ "pong": {} }))).await?;
                continue;
            }
            frame = results.frame() => frame,
            _ = keepalive.tick() => {
                sink.send(Message::Ping(Bytes::new())).await?;
                continue;
            }
        };
        // Batch all results that are ready into one flush.
        loop {
            match next.map(|frame| frame.map(Frame::into_data)) {
                Some(Ok(Ok(data))) => reader.push(data),
                Some(Ok(Err(trailers))) => return Ok(ended(&trailers.into_trailers().unwrap_or_default())),
                Some(Err(status)) => return Ok(End::Error(status)),
                None => return Ok(End::Closed),
            }
            loop {
                match reader.next_message() {
                    Ok(Some(message)) => feed_binary(sink, message).await?,
                    Ok(None) => break,
                    Err(error) => return Ok(failed(Reason::Internal, &error)),
                }
            }
            let Some(frame) = results.frame().now_or_never() else { break };
            next = frame;
        }
        sink.flush().await?;
    }
}

/// Queues a binary message, in fragments if it is large. tungstenite copies each frame into a write
/// buffer that never shrinks.
async fn feed_binary(
    sink: &mut (impl Sink<Message, Error = Error> + Unpin),
    mut message: Bytes,
) -> Result<(), Error> {
    let mut data = Data::Binary;
    loop {
        let fragment = message.split_to(message.len().min(WEBSOCKET_FRAGMENT_BYTES));
        sink.feed(Message::Frame(SocketFrame::message(fragment, OpCode::Data(data), message.is_empty())))
            .await?;
        if message.is_empty() {
            return Ok(());
        }
        data = Data::Continue;
    }
}

fn ended(trailers: &HeaderMap) -> End {
    Status::from_header_map(trailers)
        .filter(|status| status.code() != Code::Ok)
        .map_or(End::Closed, End::Error)
}

fn text(value: &Value) -> Message {
    Message::text(value.to_string())
}
