//! `--call-port`: lets the programs on this machine make calls as the device.
//!
//! The port is a reverse proxy for HTTP calls that adds the device's credentials and session, so requests
//! and responses are those of a node. It responds by itself only if no node does.

use std::{convert::Infallible, io, net::Ipv4Addr, time::Duration};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use http_body::Frame;
use http_body_util::{BodyExt, Full, LengthLimitError, Limited, StreamBody};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use rollcall_proto::{api::Outcome, client::CallError};
use rollcall_transport::duration_text;
use serde_json::{Value, json};
use tokio::{
    net::TcpListener,
    task::JoinSet,
    time::{sleep, timeout},
};
use tonic::body::Body;

use crate::{
    limits::{BACKOFF_MIN, LOCAL_CALL_CONNECTIONS, LOCAL_REQUEST_TIMEOUT, PAYLOAD_BYTES},
    service_client::{ServiceClient, deadline},
};

/// The listener and its connections.
pub(super) struct CallPort {
    listener: TcpListener,
    connections: JoinSet<()>,
}

impl CallPort {
    pub(super) async fn bind(port: u16) -> io::Result<Self> {
        Ok(Self {
            listener: TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?,
            connections: JoinSet::new(),
        })
    }

    /// Accepts connections. Those that are open continue if the future is dropped.
    pub(super) async fn serve(&mut self, client: ServiceClient) -> Infallible {
        loop {
            if self.connections.len() >= LOCAL_CALL_CONNECTIONS {
                self.connections.join_next().await;
            }
            let Ok((socket, _)) = self.listener.accept().await else {
                sleep(BACKOFF_MIN).await;
                continue;
            };
            let client = client.clone();
            let service = service_fn(move |request| {
                let forwarded = forward(client.clone(), request);
                async { Ok::<_, Infallible>(forwarded.await.unwrap_or_else(Failure::into_response)) }
            });
            self.connections.spawn(async move {
                // Without keep-alive, a request can never cross the close of an idle connection.
                let mut server = http1::Builder::new();
                server.keep_alive(false).timer(TokioTimer::new()).header_read_timeout(LOCAL_REQUEST_TIMEOUT);
                // An error means that the program has disconnected, which cancels its call.
                let _ = server.serve_connection(TokioIo::new(socket), service).await;
            });
        }
    }
}

async fn forward(mut client: ServiceClient, request: Request<Incoming>) -> Result<Response<Body>, Failure> {
    let (head, body) = request.into_parts();
    // Browsers send `Origin` with every POST, and any web page can post to a loopback address.
    if head.headers.contains_key(header::ORIGIN) {
        return Err(Failure::refused(
            StatusCode::FORBIDDEN,
            "PERMISSION_DENIED",
            "web pages cannot use this port",
        ));
    }
    let path = head.uri.path();
    if head.method != Method::POST
        || !matches!(path.split('/').collect::<Vec<_>>()[..], ["", "v1", "groups", _, "actions", _])
    {
        return Err(Failure::invalid("expected POST /v1/groups/GROUP/actions/ACTION"));
    }
    let mut query = String::new();
    let mut limit = None;
    for parameter in head.uri.query().unwrap_or_default().split('&') {
        match parameter.strip_prefix("timeout=").map(duration_text::parse) {
            Some(Ok(time)) => limit = Some(time),
            Some(Err(error)) => return Err(Failure::invalid(format!("timeout: {error}"))),
            None => query.extend([parameter, "&"]),
        }
    }
    let deadline = deadline(limit);
    // Waiting before the payload is read bounds the memory of the calls that wait.
    let mut stream = client.stream(deadline).await?;
    let payload = read_payload(body).await?;
    let is_forwarded = |name: &str| {
        name.starts_with("rollcall-meta")
            || matches!(
                name,
                "content-type" | "content-encoding" | "accept-encoding" | "traceparent" | "tracestate"
            )
    };
    let forwarded = head.headers.iter().filter(|(name, _)| is_forwarded(name.as_str()));
    let headers: HeaderMap = forwarded.map(|(name, value)| (name.clone(), value.clone())).collect();
    let attempt = |left: Duration| {
        let body =
            StreamBody::new(futures::stream::iter([Ok::<_, Infallible>(Frame::data(payload.clone()))]));
        let mut request = Request::new(Body::new(body));
        *request.method_mut() = Method::POST;
        *request.uri_mut() =
            format!("{path}?{query}timeout={}ms", left.as_millis().max(1)).parse().unwrap_or_default();
        *request.headers_mut() = headers.clone();
        request
    };
    loop {
        let (head, body) = stream.client.send_http(deadline, attempt).await?.into_parts();
        if head.status != StatusCode::SERVICE_UNAVAILABLE {
            // A streamed reply keeps its stream until it ends.
            let body = body.map_frame(move |frame| {
                let _reserved = &stream;
                frame
            });
            return Ok(Response::from_parts(head, Body::new(body)));
        }
        let body = timeout(LOCAL_REQUEST_TIMEOUT, Limited::new(body, PAYLOAD_BYTES as usize).collect()).await;
        let body = body.ok().and_then(Result::ok).unwrap_or_default().to_bytes();
        let failure: Value = serde_json::from_slice(&body).unwrap_or_default();
        drop(stream);
        if failure["outcome"] != "NOT_EXECUTED"
            || !client.may_retry(failure["reason"] == "STALE_ROUTE", deadline).await
        {
            return Ok(Response::from_parts(head, Body::new(Full::new(body))));
        }
        stream = client.stream(deadline).await?;
    }
}

async fn read_payload(body: Incoming) -> Result<Bytes, Failure> {
    match timeout(LOCAL_REQUEST_TIMEOUT, Limited::new(body, PAYLOAD_BYTES as usize).collect()).await {
        Ok(Ok(body)) => Ok(body.to_bytes()),
        Ok(Err(error)) if error.is::<LengthLimitError>() => {
            let message = format!("payload: at most {PAYLOAD_BYTES} bytes are allowed");
            Err(Failure::refused(StatusCode::PAYLOAD_TOO_LARGE, "PAYLOAD_TOO_LARGE", message))
        }
        Ok(Err(_)) | Err(_) => Err(Failure::invalid("the request's body is incomplete")),
    }
}

/// A failure that the agent reports itself, in the format of a node.
struct Failure {
    status: StatusCode,
    reason: String,
    outcome: Outcome,
    message: String,
}

impl Failure {
    fn refused(status: StatusCode, reason: &str, message: impl Into<String>) -> Self {
        Self { status, reason: reason.to_owned(), outcome: Outcome::NotExecuted, message: message.into() }
    }

    fn invalid(message: impl Into<String>) -> Self {
        Self::refused(StatusCode::BAD_REQUEST, "INVALID_ARGUMENT", message)
    }

    fn into_response(self) -> Response<Body> {
        let outcome = self.outcome.as_str_name().trim_start_matches("OUTCOME_");
        let body = json!({ "reason": self.reason, "outcome": outcome, "message": self.message });
        let mut response = Response::new(Body::new(Full::new(Bytes::from(body.to_string()))));
        *response.status_mut() = self.status;
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        response.headers_mut().insert("rollcall-outcome", HeaderValue::from_static(outcome));
        response
    }
}

impl From<CallError> for Failure {
    /// HTTP clients retry after 503, so that status is only for calls that were not executed.
    fn from(error: CallError) -> Self {
        let is_safe = error.outcome == Outcome::NotExecuted;
        let status = if is_safe { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::FAILED_DEPENDENCY };
        Self {
            status,
            reason: error.reason_name.into(),
            outcome: error.outcome,
            message: error.message.into(),
        }
    }
}
