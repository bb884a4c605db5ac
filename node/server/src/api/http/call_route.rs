//! Calls over plain HTTP. The request body is the payload, and the response body is the reply.
//!
//! Small HTTP/1.1 calls arrive through [`call_connection`](super::call_connection). All others
//! arrive through hyper on the API port, as do calls for a streamed reply. Both paths bypass the
//! axum router.

use std::{pin::pin, sync::Arc, time::Duration};

use axum::{body::Body, response::Response};
use bytes::Bytes;
use compact_str::CompactString;
use http::{HeaderMap, HeaderValue, Method as HttpMethod, Request, StatusCode, Uri, Version, header};
use metrics::{Counter, counter};
use percent_encoding::percent_decode_str;
use rollcall_router::{Failure, Outcome, Reason};
use rollcall_transport::{Connection, ConnectionBudget, Peer};

use super::{
    call_connection::{CallConnection, CallResult, Calls},
    metadata::{MetadataForm, read_headers},
    reply_headers::{self, HttpReply},
    streamed_body,
};
use crate::{
    access::{AccessDenied, Admission, Admitted, Decision, Identity},
    api::{
        browsers,
        call_query::{is_streamed, parameter, read_query},
        error::{Refusal, json::Failure as FailureResponse, status},
        streamed_reply,
    },
    calls::{
        Arrival, CallContext, CallNames, CallReply, CallRequest, CallService, InvalidField, compression,
    },
    config::Settings,
    gzip,
    limits::CONTENT_TYPE_BYTES,
    listener::{
        FastPath,
        ending::CloseSignal,
        request_body::{BodyError, RequestBody},
    },
    telemetry::{
        metric_names::HTTP_CALLS,
        traces::{self, Method},
    },
};

/// The route pattern, in axum's syntax.
pub(crate) const PATH: &str = "/v1/groups/{group}/actions/{action}";

/// The gRPC method whose access rules apply to HTTP calls.
const INVOKE: &str = "/rollcall.v1.InvokeService/Invoke";

/// The gRPC method whose access rules apply to HTTP calls with `stream=true`.
const STREAM_REPLY: &str = "/rollcall.v1.StreamService/StreamReply";

static POST: Method =
    Method { system: "http", name: "POST /v1/groups/{group}/actions/{action}", status: status::name_of_end };

/// The handler for HTTP calls.
pub(crate) struct CallRoute {
    calls: CallService,
    admission: Admission,
    max_payload_bytes: usize,
    /// The base timeout for receiving a request. Large requests get additional time.
    request_timeout: Duration,
    /// Counts successful calls.
    answered: Counter,
}

/// The error of a failed request.
struct Refused {
    refusal: Refusal,
    /// Overrides the HTTP status, which is otherwise derived from the reason and outcome.
    status: Option<StatusCode>,
}

impl<E: Into<Refusal>> From<E> for Refused {
    fn from(error: E) -> Self {
        Self { refusal: error.into(), status: None }
    }
}

impl CallRoute {
    pub(crate) fn new(calls: CallService, admission: Admission, settings: &Settings) -> Self {
        Self {
            calls,
            admission,
            max_payload_bytes: settings.calls.max_payload_bytes,
            request_timeout: settings.connections.request_timeout,
            answered: counter!(HTTP_CALLS, "status" => "200"),
        }
    }

    /// Returns whether `request` is an HTTP call.
    pub(crate) fn takes<B>(request: &Request<B>) -> bool {
        request.method() == HttpMethod::POST && target(request.uri().path()).is_some()
    }

    /// Returns whether a call with `headers` is meant for this route's port.
    pub(crate) fn expects(&self, headers: &HeaderMap) -> bool {
        self.admission.expects_call(headers)
    }

    /// Serves a call that arrived through hyper.
    pub(crate) async fn serve(&self, request: Request<Body>) -> Response {
        let page = browsers::allowed_page(self.admission.origins(), request.headers());
        let mut streamed = None;
        let mut response = match self.end(self.read_and_call(request, &mut streamed).await) {
            Ok(reply) => {
                let mut headers = reply_headers::map(&reply);
                if streamed.is_some() {
                    // Tells nginx to pass on each piece immediately.
                    headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
                }
                let mut response =
                    Response::new(streamed.unwrap_or_else(|| Body::from(reply.call.reply.payload)));
                *response.headers_mut() = headers;
                response
            }
            Err(response) => response.map(Body::from),
        };
        browsers::add_headers(response.headers_mut(), page);
        response
    }

    /// Reads and makes a call. If it asks for a streamed reply, sets `streamed` to the response body.
    async fn read_and_call(
        &self,
        request: Request<Body>,
        streamed: &mut Option<Body>,
    ) -> Result<HttpReply, Refused> {
        let arrival = Arrival::now(None);
        let is_streamed = is_streamed(request.uri().query());
        let method = if is_streamed { STREAM_REPLY } else { INVOKE };
        let Admitted { identity, credential, .. } =
            admitted(self.admission.decide_as(&request, method)).await?;
        let (head, body) = request.into_parts();
        let context = context(&identity, head.extensions.get(), arrival);
        let mut call = self.call_request(&head.uri, &head.headers, context)?;
        let body = RequestBody::new(body, self.request_timeout, context.connection.clone());
        call.payload = body.whole(self.max_payload_bytes).await.map_err(|error| {
            let status = (error == BodyError::TooSlow).then_some(StatusCode::REQUEST_TIMEOUT);
            let refusal = self.calls.refuse(context, &names(&head.uri), Failure::from(error)).into();
            Refused { refusal, status }
        })?;
        if !is_streamed {
            return pin!(self.invoke(call, &head.headers, context)).await;
        }
        if head.version < Version::HTTP_11 {
            let problem = "needs HTTP/1.1 or later, because HTTP/1.0 cannot show that a response was cut; \
                           in nginx, set `proxy_http_version 1.1`";
            return Err(self
                .calls
                .refuse(context, &names(&head.uri), InvalidField::new("stream", problem))
                .into());
        }
        let (reply, pieces) = Box::pin(streamed_reply::open(&self.calls, call, context, credential)).await?;
        *streamed = Some(streamed_body::of(pieces));
        http_reply(reply, &head.headers, false)
    }

    async fn call(&self, head: &Request<()>, payload: Bytes) -> Result<HttpReply, Refused> {
        let arrival = Arrival::now(None);
        let caller = admitted(self.admission.decide_as(head, INVOKE)).await?.identity;
        let context = context(&caller, head.extensions().get(), arrival);
        let mut call = self.call_request(head.uri(), head.headers(), context)?;
        call.payload = payload;
        pin!(self.invoke(call, head.headers(), context)).await
    }

    /// Parses a call, except for its payload.
    fn call_request(
        &self,
        uri: &Uri,
        headers: &HeaderMap,
        context: CallContext<'_>,
    ) -> Result<CallRequest, Refused> {
        let read = call_request(uri, headers);
        read.map_err(|invalid| self.calls.refuse(context, &names(uri), invalid).into())
    }

    async fn invoke(
        &self,
        call: CallRequest,
        headers: &HeaderMap,
        context: CallContext<'_>,
    ) -> Result<HttpReply, Refused> {
        let accept_gzip = call.accept_gzip;
        let mut reply = pin!(self.calls.invoke(call, context)).await?;
        let is_gzip = accept_gzip && compression::take_marker(&mut reply.reply);
        http_reply(reply, headers, is_gzip)
    }

    /// Records a completed call in the metrics, and converts a failure to its HTTP response.
    fn end(&self, result: Result<HttpReply, Refused>) -> CallResult {
        let Refused { refusal, status } = match result {
            Ok(reply) => {
                self.answered.increment(1);
                return Ok(reply);
            }
            Err(refused) => refused,
        };
        let failure = FailureResponse::from(refusal);
        let response = status.map_or_else(|| failure.of_call(), |status| failure.response(status));
        counter!(HTTP_CALLS, "status" => response.status().as_str().to_owned()).increment(1);
        Err(Box::new(response))
    }
}

impl FastPath for CallRoute {
    fn serve_connection(
        self: Arc<Self>,
        connection: Connection,
        ending: CloseSignal,
        idle: Duration,
    ) -> impl Future<Output = Option<Connection>> + Send {
        CallConnection::new(connection, self, ending, idle).serve()
    }
}

impl Calls for CallRoute {
    async fn answer(&self, head: &Request<()>, payload: Bytes) -> CallResult {
        self.end(pin!(self.call(head, payload)).await)
    }
}

/// Rejects methods other than POST. If GET were allowed, links, previews and caches could trigger
/// calls.
pub(crate) async fn only_post(method: HttpMethod) -> Response {
    let message = format!("method {method} is not allowed: calls use POST");
    let refusal = Refusal::not_executed(Reason::InvalidArgument, message);
    let mut response = FailureResponse::from(refusal).response(StatusCode::METHOD_NOT_ALLOWED);
    response.headers_mut().insert(header::ALLOW, HeaderValue::from_static("POST"));
    response.map(Body::from)
}

/// Checks that the metadata of `reply` fits into the form that the request's `headers` select.
fn http_reply(reply: CallReply, headers: &HeaderMap, is_gzip: bool) -> Result<HttpReply, Refused> {
    let metadata = MetadataForm::of_request(headers);
    if !metadata.fits(&reply.reply.headers) || reply.reply.headers.content_type().len() > CONTENT_TYPE_BYTES {
        let message =
            "the device replied with more metadata than HTTP headers can carry: use gRPC for this call";
        let failure = Failure::new(Reason::ReplyLost, Outcome::Executed, message);
        return Err((&failure.on_device(reply.reply.device_id)).into());
    }
    Ok(HttpReply { call: reply, metadata, is_gzip })
}

fn context<'a>(identity: &'a Identity, peer: Option<&'a Peer>, arrival: Arrival) -> CallContext<'a> {
    let connection = peer.map_or(&ConnectionBudget::UNCOUNTED, |peer| &peer.budget);
    let address = peer.and_then(|peer| peer.address);
    CallContext { identity, connection, address, arrival, method: &POST }
}

/// Waits for an admission decision.
async fn admitted(decision: Decision) -> Result<Admitted, AccessDenied> {
    match decision {
        Decision::Admitted(admitted) => Ok(admitted),
        Decision::Pending(decided) => decided.await,
        Decision::Denied(denied) => Err(denied),
        // Calls always require an identity.
        Decision::Anonymous(_) => Err(AccessDenied::Unauthenticated),
    }
}

/// Extracts the group and action, still percent-encoded, from the path of a call.
pub(super) fn target(path: &str) -> Option<(&str, &str)> {
    let (group, rest) = path.strip_prefix("/v1/groups/")?.split_once('/')?;
    let action = rest.strip_prefix("actions/")?;
    (!group.is_empty() && !action.is_empty() && !action.contains('/')).then_some((group, action))
}

/// Extracts the names from the URI of a refused call, whatever else is wrong with it. Returns no
/// names if `uri` is not that of an HTTP call.
pub(super) fn names(uri: &Uri) -> CallNames {
    let Some((group, action)) = target(uri.path()) else { return CallNames::default() };
    let [group, action] = [group, action].map(|part| percent_decode_str(part).decode_utf8_lossy());
    let [namespace, device_id, request_id] = ["namespace", "device_id", "request_id"]
        .map(|name| parameter(uri.query().unwrap_or_default(), name).unwrap_or_default());
    CallNames::new(&namespace, &group, &action, &device_id, &request_id)
}

fn call_request(uri: &Uri, headers: &HeaderMap) -> Result<CallRequest, InvalidField> {
    let text = |part| {
        let text = percent_decode_str(part).decode_utf8().map(CompactString::from);
        text.map_err(|_| InvalidField::new("path", "is not valid percent-encoded UTF-8"))
    };
    let (group, action) = target(uri.path()).unwrap_or_default();
    let (group, action) = (text(group)?, text(action)?);
    let mut read = read_headers(headers)?;
    traces::adopt(|key| headers.get(key)?.to_str().ok(), &mut read);
    let accept_gzip = gzip::is_accepted(headers);
    let mut call = CallRequest { group, action, accept_gzip, headers: read, ..CallRequest::default() };
    read_query(uri.query().unwrap_or_default(), &mut call)?;
    Ok(call)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_must_name_one_group_and_one_action() {
        assert_eq!(target("/v1/groups/a%2Fb/actions/echo"), Some(("a%2Fb", "echo")));
        assert_eq!(target("/v1/groups/actions/actions/actions"), Some(("actions", "actions")));
        for other in [
            "/v1/groups/a/actions/",
            "/v1/groups//actions/b",
            "/v1/groups/a/actions/b/",
            "/v1/groups/a/b/actions/c",
            "/v1/groups/a/members/b",
            "/v2/groups/a/actions/b",
        ] {
            assert_eq!(target(other), None, "{other}");
        }
    }

    #[test]
    fn path_segments_are_percent_decoded() {
        let read = |path: &'static str| call_request(&Uri::from_static(path), &HeaderMap::new());
        let call = read("/v1/groups/a%20b%2Fc/actions/caf%C3%A9?device_id=x").unwrap();
        assert_eq!((&*call.group, &*call.action, &*call.device_id), ("a b/c", "café", "x"));
        assert!(read("/v1/groups/%ff/actions/echo").is_err());
    }
}
