//! Serves every API method over plain HTTP, in JSON or protobuf, using the Connect protocol:
//! <https://connectrpc.com/docs/protocol>.
//!
//! Each request is translated to a gRPC request and passed to the gRPC services, and the response
//! is translated back. Access rules, limits, timeouts and metrics therefore apply exactly as they
//! do to gRPC.
//!
//! As an extension to the protocol, a server-streaming method accepts a plain `application/json`
//! request and responds with one JSON object per line, which suits `curl -N`.

mod codec;
mod request;
mod response;
mod services;
#[cfg(test)]
mod tests;

use std::time::Duration;

use axum::{
    body::Body,
    extract::{Request, State},
    response::Response,
};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use prost_reflect::MethodDescriptor;
use rollcall_router::Reason;
use rollcall_transport::Peer;
use tonic::Status;
use tower::ServiceExt;

pub(crate) use self::services::{GrpcServices, grpc_services};
use self::{
    request::{Encoding, MessageReader},
    response::ResponseFormat,
};
use super::{GRPC_ENCODING, JsonMessages, ReadTimeoutApplied};
use crate::{
    api::error::{Refusal, json::Failure},
    descriptors::API,
    gzip::{ACCEPTED_CODINGS, Coding},
    limits::{JSON_REQUEST_BYTES, MESSAGE_OVERHEAD_BYTES},
    listener::request_body::RequestBody,
};

const TIMEOUT: HeaderName = HeaderName::from_static("connect-timeout-ms");
const STREAM_ENCODING: HeaderName = HeaderName::from_static("connect-content-encoding");
const STREAM_ACCEPT_ENCODING: HeaderName = HeaderName::from_static("connect-accept-encoding");

/// The state of the Connect handler.
#[derive(Clone)]
pub(crate) struct Connect {
    pub(crate) grpc: GrpcServices,
    pub(crate) max_payload_bytes: usize,
    /// The base timeout for receiving a message. Large messages get additional time.
    pub(crate) request_timeout: Duration,
}

/// The HTTP status and message for a request that violates the Connect protocol.
struct Refused(StatusCode, String);

impl Connect {
    /// Handles a Connect request.
    pub(crate) async fn serve(State(connect): State<Self>, request: Request) -> Response {
        match connect.exchange(request).await {
            Ok(response) => response,
            Err(Refused(status, problem)) => {
                let refusal = match status {
                    // Connect clients read the error code from the body. Use `unimplemented`, the
                    // code that they would infer from a bare 404.
                    StatusCode::NOT_FOUND => Refusal::unimplemented(problem),
                    _ => Refusal::not_executed(Reason::InvalidArgument, problem),
                };
                let mut response = Failure::from(refusal).response(status);
                if status == StatusCode::METHOD_NOT_ALLOWED {
                    response.headers_mut().insert(header::ALLOW, HeaderValue::from_static("POST"));
                }
                response.map(Body::from)
            }
        }
    }

    async fn exchange(&self, request: Request) -> Result<Response, Refused> {
        let method = method(request.uri().path())?;
        if request.method() != Method::POST {
            let problem = format!("method {} is not allowed: use POST", request.method());
            return Err(Refused(StatusCode::METHOD_NOT_ALLOWED, problem));
        }
        let (mut head, body) = request.into_parts();
        let (encoding, form) = forms(&method, &head.headers)?;
        let connection = head.extensions.get::<Peer>().map(|peer| peer.budget.clone()).unwrap_or_default();
        let is_stream = matches!(form, ResponseFormat::JsonStream(_) | ResponseFormat::ProtoStream);
        let (coding_header, accept_header) = match is_stream {
            true => (STREAM_ENCODING, STREAM_ACCEPT_ENCODING),
            false => (header::CONTENT_ENCODING, header::ACCEPT_ENCODING),
        };
        let coding = match Coding::parse(head.headers.get(coding_header)) {
            Ok(coding) => coding,
            Err(unsupported) => {
                let refusal = Status::from(Refusal::unimplemented(unsupported.to_string()));
                let mut response = response::translate(refusal.into_http(), form, connection).await;
                response.headers_mut().insert(accept_header, ACCEPTED_CODINGS);
                return Ok(response);
            }
        };
        if is_stream
            && !matches!(Coding::parse(head.headers.get(header::CONTENT_ENCODING)), Ok(Coding::Identity))
        {
            let problem = format!(
                "streams are compressed per message: use `{STREAM_ENCODING}` instead of `content-encoding`"
            );
            return Err(Refused(StatusCode::UNSUPPORTED_MEDIA_TYPE, problem));
        }
        to_grpc(&mut head.headers)?;
        // The services see a message only after it has been received and translated in full, so
        // their read timeout would misfire. `RequestBody` enforces the timeout instead.
        head.extensions.insert(ReadTimeoutApplied);
        if matches!(form, ResponseFormat::Lines(_) | ResponseFormat::JsonStream(_)) {
            head.extensions.insert(JsonMessages);
        }
        let body = RequestBody::new(body, self.request_timeout, connection.clone());
        let max_bytes = self.max_message_bytes(&method, &encoding);
        let reader = MessageReader { encoding, coding, max_bytes, connection: connection.clone() };
        let body =
            if is_stream { request::of_messages(body, reader) } else { request::of_message(body, reader) };
        let response = self.grpc.clone().oneshot(http::Request::from_parts(head, body)).await;
        Ok(response::translate(response.unwrap_or_else(|never| match never {}), form, connection).await)
    }

    /// Returns the size limit of a request message. Only calls carry large payloads, which base64
    /// inflates by a third.
    fn max_message_bytes(&self, method: &MethodDescriptor, encoding: &Encoding) -> usize {
        if !matches!(method.parent_service().name(), "InvokeService" | "StreamService") {
            return JSON_REQUEST_BYTES;
        }
        let payload = match encoding {
            Encoding::Json(_) => self.max_payload_bytes.div_ceil(3) * 4,
            Encoding::Proto => self.max_payload_bytes,
        };
        payload + MESSAGE_OVERHEAD_BYTES
    }
}

/// Resolves a request path to an API method.
fn method(path: &str) -> Result<MethodDescriptor, Refused> {
    let find = || {
        let (service, method) = path.strip_prefix('/')?.split_once('/')?;
        API.get_service_by_name(service)?.methods().find(|known| known.name() == method)
    };
    find().ok_or_else(|| {
        let problem = "unknown path: use POST /v1/groups/GROUP/actions/ACTION for calls, or POST \
            /SERVICE/METHOD for other methods, such as /rollcall.v1.RegistryService/ListDevices";
        Refused(StatusCode::NOT_FOUND, problem.to_owned())
    })
}

/// Selects the request encoding and the response format from the content type.
fn forms(method: &MethodDescriptor, headers: &HeaderMap) -> Result<(Encoding, ResponseFormat), Refused> {
    let kind = headers.get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    let (input, output) = (method.input(), method.output());
    let has_stream = method.is_client_streaming() || method.is_server_streaming();
    match kind.split(';').next().unwrap_or_default().trim().to_ascii_lowercase().as_str() {
        "application/json" if !has_stream => Ok((Encoding::Json(input), ResponseFormat::Json(output))),
        "application/json" if !method.is_client_streaming() => {
            Ok((Encoding::Json(input), ResponseFormat::Lines(output)))
        }
        "application/proto" if !has_stream => Ok((Encoding::Proto, ResponseFormat::Proto)),
        "application/connect+json" if has_stream => {
            Ok((Encoding::Json(input), ResponseFormat::JsonStream(output)))
        }
        "application/connect+proto" if has_stream => Ok((Encoding::Proto, ResponseFormat::ProtoStream)),
        _ => {
            let wanted = match (has_stream, method.is_client_streaming()) {
                (false, _) => "application/json (curl: --json) or application/proto",
                (_, false) => {
                    "application/json (curl: --json), application/connect+json or application/connect+proto"
                }
                (_, true) => "application/connect+json or application/connect+proto",
            };
            let problem = format!("unsupported `content-type` `{kind}`: this method requires {wanted}");
            Err(Refused(StatusCode::UNSUPPORTED_MEDIA_TYPE, problem))
        }
    }
}

/// Rewrites Connect request headers to their gRPC equivalents.
fn to_grpc(headers: &mut HeaderMap) -> Result<(), Refused> {
    for name in [header::CONTENT_ENCODING, STREAM_ENCODING, GRPC_ENCODING] {
        headers.remove(name);
    }
    if let Some(timeout) = headers.remove(TIMEOUT) {
        let timeout = timeout.to_str().ok().and_then(grpc_timeout).ok_or_else(|| {
            let problem = format!("`{TIMEOUT}` must be a number of milliseconds with up to ten digits");
            Refused(StatusCode::BAD_REQUEST, problem)
        })?;
        headers.insert("grpc-timeout", timeout);
    }
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    headers.insert(header::TE, HeaderValue::from_static("trailers"));
    headers.remove(header::CONTENT_LENGTH);
    Ok(())
}

/// Converts a `connect-timeout-ms` value to a `grpc-timeout` value, which has at most eight digits.
fn grpc_timeout(milliseconds: &str) -> Option<HeaderValue> {
    let is_number =
        (1..=10).contains(&milliseconds.len()) && milliseconds.bytes().all(|byte| byte.is_ascii_digit());
    let count: u64 = milliseconds.parse().ok().filter(|_| is_number)?;
    let text = if count < 100_000_000 { format!("{count}m") } else { format!("{}S", count / 1_000) };
    HeaderValue::from_str(&text).ok()
}
