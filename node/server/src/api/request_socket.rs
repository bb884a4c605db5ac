//! Carries HTTP requests over a WebSocket, one at a time; see `docs/reference/http-grpc.md`.
//!
//! If a reused connection breaks before the response begins, a browser silently sends the request again, and
//! the copy can reach any node. It never repeats a WebSocket message. Each request inherits the headers and
//! the credentials of the handshake, and is then served like one that has arrived over HTTP.

use std::{collections::BTreeMap, io};

use axum::{
    Router,
    body::Body,
    extract::{Request, State},
    response::Response,
    routing::any,
};
use bytes::Bytes;
use futures::{Sink, SinkExt, Stream, StreamExt, stream};
use http::{HeaderName, Method, header, request::Parts};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use serde::Deserialize;
use serde_json::json;
use tokio::{sync::mpsc, time::timeout};
use tokio_tungstenite::tungstenite::{
    Error, Message,
    protocol::{CloseFrame, frame::coding::CloseCode},
};
use tower::ServiceExt;

use super::{
    error::{Refusal, json::Failure},
    read_ahead::ReadAhead,
    websocket_upgrade,
};
use crate::{
    access::{AccessDenied, Origins},
    limits::{REQUEST_SOCKET_IDLE, REQUEST_SOCKET_MESSAGE_BYTES},
};

const SUBPROTOCOL: &str = "rollcall.requests.v1";

/// The headers that a request may set, besides metadata. Any other could pose as one from a trusted proxy.
const HEADERS: [&str; 5] =
    ["accept-encoding", "connect-timeout-ms", "content-type", "rollcall-metadata", "rollcall-session"];

/// The first message of a request.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Head {
    path: String,
    headers: BTreeMap<String, String>,
}

/// Builds the route of the WebSocket, which passes its requests to `requests`.
pub(super) fn routes(requests: Router, origins: Origins) -> Router {
    Router::new().route("/v1/requests", any(accept)).with_state((requests, origins))
}

async fn accept(State((requests, origins)): State<(Router, Origins)>, mut request: Request) -> Response {
    let accepted = match websocket_upgrade::accept(&mut request, SUBPROTOCOL) {
        Ok(accepted) => accepted,
        Err(refused) => return refused.into(),
    };
    // CORS does not apply to WebSockets, so enforce what a preflight request would.
    if origins.is_foreign(&request) {
        return Failure::from(Refusal::from(AccessDenied::ForeignPage)).of_call().map(Into::into);
    }
    let upgrade = hyper::upgrade::on(&mut request);
    tokio::spawn(run(upgrade, request.into_parts().0, requests));
    accepted.response(None)
}

/// Serves requests until the socket closes, which cancels the current one.
async fn run(upgrade: OnUpgrade, mut handshake: Parts, requests: Router) {
    let Ok(upgraded) = upgrade.await else { return };
    let connection = ReadAhead::new(TokioIo::new(upgraded));
    let (mut sink, mut messages) =
        websocket_upgrade::open(connection, REQUEST_SOCKET_MESSAGE_BYTES).await.split();
    handshake.method = Method::POST;
    handshake.headers.remove(header::ACCEPT_ENCODING);
    while let Ok(Some(head)) = timeout(REQUEST_SOCKET_IDLE, next_head(&mut messages)).await {
        let (parts, received) = mpsc::channel(1);
        let Some(request) = request(&handshake, &head, received) else {
            let reason =
                "a request must be JSON with a valid `path`, and with only the permitted `headers`".into();
            let close = Message::Close(Some(CloseFrame { code: CloseCode::Invalid, reason }));
            let _ = timeout(REQUEST_SOCKET_IDLE, sink.send(close)).await;
            break;
        };
        let responded = async {
            let Ok(response) = requests.clone().oneshot(request).await;
            respond(&mut sink, response).await
        };
        tokio::select! {
            biased;
            responded = responded => if responded.is_none() { break },
            () = forward_body(&mut messages, parts) => break,
        }
    }
    // The caller may be gone, or may have stopped reading.
    let _ = timeout(REQUEST_SOCKET_IDLE, sink.close()).await;
}

/// Returns the next text message. Skips the rest of a body whose request was refused early.
async fn next_head(messages: &mut (impl Stream<Item = Result<Message, Error>> + Unpin)) -> Option<String> {
    loop {
        if let Message::Text(text) = messages.next().await?.ok()? {
            return Some(text.to_string());
        }
    }
}

/// Builds a request whose body consists of `parts`, up to an empty one. Returns `None` if `head` is invalid.
fn request(handshake: &Parts, head: &str, mut parts: mpsc::Receiver<Bytes>) -> Option<Request> {
    let Head { path, headers } = serde_json::from_str(head).ok()?;
    let mut head = handshake.clone();
    head.uri = http::uri::PathAndQuery::try_from(path).ok()?.into();
    for (name, value) in headers {
        let name = HeaderName::try_from(name).ok()?;
        if !HEADERS.contains(&name.as_str()) && !name.as_str().starts_with("rollcall-meta-") {
            return None;
        }
        head.headers.try_insert(name, value.try_into().ok()?).ok()?;
    }
    let body = stream::poll_fn(move |cx| {
        parts.poll_recv(cx).map(|part| match part {
            Some(part) => (!part.is_empty()).then_some(Ok(part)),
            None => Some(Err(io::Error::from(io::ErrorKind::UnexpectedEof))),
        })
    });
    Some(Request::from_parts(head, Body::from_stream(body.fuse())))
}

/// Passes binary messages to `parts`. Returns if the socket closes, or the caller sends its next request early.
async fn forward_body(
    messages: &mut (impl Stream<Item = Result<Message, Error>> + Unpin),
    parts: mpsc::Sender<Bytes>,
) {
    loop {
        match messages.next().await {
            // This fails if the request was refused without its body.
            Some(Ok(Message::Binary(part))) => drop(parts.send(part).await),
            Some(Ok(Message::Ping(_) | Message::Pong(_) | Message::Frame(_))) => {}
            Some(Ok(Message::Text(_) | Message::Close(_)) | Err(_)) | None => return,
        }
    }
}

async fn respond(sink: &mut (impl Sink<Message, Error = Error> + Unpin), response: Response) -> Option<()> {
    let (head, body) = response.into_parts();
    let headers = head.headers.iter().filter_map(|(name, value)| Some((name.as_str(), value.to_str().ok()?)));
    let head = json!({ "status": head.status.as_u16(), "headers": headers.collect::<Vec<_>>() });
    sink.send(Message::text(head.to_string())).await.ok()?;
    let mut body = body.into_data_stream();
    while let Some(part) = body.next().await {
        let mut part = part.ok()?;
        while !part.is_empty() {
            let fragment = part.split_to(part.len().min(REQUEST_SOCKET_MESSAGE_BYTES));
            sink.send(Message::Binary(fragment)).await.ok()?;
        }
    }
    sink.send(Message::Binary(Bytes::new())).await.ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn request_sets_only_its_own_headers_and_fails_without_its_end() {
        let handshake = Request::get("/").header("x-user", "ann").body(()).unwrap().into_parts().0;
        let build = |name: &str| {
            let head = json!({ "path": "/a?b", "headers": { name: "value" } });
            request(&handshake, &head.to_string(), mpsc::channel(1).1)
        };
        for name in ["x-user", "origin", "authorization", "rollcall-user", "two words"] {
            assert!(build(name).is_none(), "{name}");
        }
        let request = build("Rollcall-Meta-Lang").unwrap();
        assert_eq!(request.headers()["x-user"], "ann");
        assert_eq!(request.headers()["rollcall-meta-lang"], "value");
        assert!(axum::body::to_bytes(request.into_body(), 1).await.is_err());
    }
}
