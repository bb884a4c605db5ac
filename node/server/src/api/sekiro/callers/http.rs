//! Sekiro's HTTP API for callers. As in Sekiro, the HTTP status is 200 even for failed calls. Only
//! unreadable requests get an error status.

use std::{future::ready, io};

use axum::{body::Body, extract::Request, response::Response};
use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use http::{
    HeaderValue, Request as HttpRequest, StatusCode,
    header::{AUTHORIZATION, CONTENT_ENCODING, CONTENT_TYPE, VARY},
    request::Parts,
};
use http_body::Body as _;
use rollcall_router::Headers;
use rollcall_transport::{ConnectionBudget, PartialRequest, Peer};

use super::{
    Caller, Callers,
    body::{BodyFormat, Refusal, add_failure_headers},
    gzip,
    invocation::{Call, Invocation},
    reply::Reply,
};
use crate::{
    api::{
        error::status,
        sekiro::{
            access::{self, INVOKE},
            offload,
            parameters::{Parameters, name},
        },
    },
    limits::UNAUTHENTICATED_MESSAGE_BYTES,
    listener::{BodyError, RequestBody},
    telemetry::traces::{self, Method},
};

static BY_HTTP: Method = Method { system: "sekiro", name: "/business/invoke", status: status::name_of_end };

/// A parsed and authenticated request.
pub(super) struct AdmittedRequest {
    pub(super) caller: Caller,
    pub(super) call: Call,
    head: Parts,
}

impl Callers {
    /// Handles `/business/invoke`.
    pub(in crate::api::sekiro) async fn invoke_page(&self, mut request: Request) -> Response {
        // Browsers add `Origin` to every POST.
        if request.method() != http::Method::POST {
            access::add_origin(request.headers_mut());
        }
        let AdmittedRequest { caller, call, head } = match self.read(request, INVOKE).await {
            Ok(asked) => asked,
            Err(response) => return *response,
        };
        let mut traced = Headers::default();
        traces::adopt(|key| head.headers.get(key)?.to_str().ok(), &mut traced);
        let connection = caller.connection.clone();
        let (reply, rest) = self.invoke(caller, call, &traced, &BY_HTTP).await;
        let Some(rest) = rest else {
            return charged_response(reply, crate::gzip::is_accepted(&head.headers), &connection).await;
        };
        let (content_type, first) = reply.into_http();
        response(&content_type, Body::from_stream(in_parts(first, rest)))
    }

    /// Parses a request and authorizes it under the access rules of the gRPC `method`.
    ///
    /// # Errors
    /// Returns the error response if the request is malformed or denied.
    pub(super) async fn read(
        &self,
        request: Request,
        method: &str,
    ) -> Result<AdmittedRequest, Box<Response>> {
        let (head, body) = request.into_parts();
        let format = BodyFormat::of(&head)?;
        let peer = head.extensions.get::<Peer>().cloned();
        let mut parameters = Parameters::of_query(head.uri.query().unwrap_or_default()).map_err(|error| {
            Refusal::invalid(StatusCode::BAD_REQUEST, format_args!("invalid query: {error}"))
        })?;
        let shows_token = head.headers.contains_key(AUTHORIZATION) || parameters.get(name::TOKEN).is_some();
        let is_short =
            body.size_hint().upper().is_some_and(|bytes| bytes <= UNAUTHENTICATED_MESSAGE_BYTES as u64);
        let connection = peer.as_ref().map(|peer| peer.budget.clone()).unwrap_or_default();
        let mut body =
            format.map(|format| (format, RequestBody::new(body, self.request_timeout, connection.clone())));
        // The token may be in the body. Before authentication, read only a small, uncompressed
        // body, so that anonymous clients cannot exhaust memory.
        if !shows_token
            && is_short
            && let Some((format, body)) = body.take_if(|(format, _)| !format.is_gzip)
        {
            let body = body.whole(UNAUTHENTICATED_MESSAGE_BYTES).await.map_err(Refusal::from)?;
            parameters.merge(format.parse(&body, UNAUTHENTICATED_MESSAGE_BYTES)?).map_err(Refusal::from)?;
        }
        let mut shown = HttpRequest::from_parts(head, ());
        access::show_token(&mut shown, parameters.text(name::TOKEN));
        let decision = self.admission.decide_as(&shown, method);
        let admitted = match access::settled(decision).await {
            Ok(admitted) => admitted,
            Err(denied) => return Err(Box::new(answer(denied.into(), false).await)),
        };
        let call = match body {
            Some((format, body)) => self.read_body(parameters, format, body, &connection).await?,
            None => Call::from(parameters),
        };
        let caller = Caller::new(admitted.identity, peer.as_ref());
        Ok(AdmittedRequest { caller, call, head: shown.into_parts().0 })
    }

    /// Adds the body of an authenticated request to the `parameters` of its query.
    async fn read_body(
        &self,
        mut parameters: Parameters,
        format: BodyFormat,
        body: RequestBody,
        connection: &ConnectionBudget,
    ) -> Result<Call, Refusal> {
        let limit = self.max_payload_bytes;
        let body = body.whole(limit).await?;
        // Keep the body charged to the connection until it is parsed, because it may have to wait
        // for a blocking thread.
        let mut waiting = PartialRequest::new(connection.clone());
        waiting.resize(body.len() as u64).map_err(BodyError::from)?;
        offload::run(format.cost(&body), move || {
            parameters.merge(format.parse(&body, limit)?)?;
            Ok(Call::from(parameters))
        })
        .await
    }
}

/// Converts a complete reply to a response.
pub(super) async fn answer(reply: Reply, takes_gzip: bool) -> Response {
    charged_response(reply, takes_gzip, &ConnectionBudget::UNCOUNTED).await
}

/// Converts a complete reply to a response, which is charged to `connection` until the caller has
/// read it.
async fn charged_response(reply: Reply, takes_gzip: bool, connection: &ConnectionBudget) -> Response {
    let failure = reply.failure;
    let (content_type, body) = reply.into_http();
    let compressed = if takes_gzip { gzip::compressed(&body).await } else { None };
    let is_compressed = compressed.is_some();
    let mut response = response(&content_type, Body::from(connection.hold_copy(compressed.unwrap_or(body))));
    let headers = response.headers_mut();
    if is_compressed {
        headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        headers.append(VARY, HeaderValue::from_static("accept-encoding"));
    }
    if let Some((reason, outcome)) = failure {
        add_failure_headers(headers, reason, outcome);
    }
    response
}

fn response(content_type: &str, body: Body) -> Response {
    let mut response = Response::new(body);
    // The content type comes from the device and may not be a valid header value.
    if let Ok(kind) = HeaderValue::from_str(content_type)
        && !kind.is_empty()
    {
        response.headers_mut().insert(CONTENT_TYPE, kind);
    }
    response
}

/// Streams the parts of a reply as they arrive. A failed part aborts the response.
fn in_parts(first: Bytes, rest: Invocation) -> impl Stream<Item = io::Result<Bytes>> + Send {
    let others = stream::unfold(Some(rest), |rest| async move {
        let mut rest = rest?;
        Some(match rest.next().await {
            Ok((reply, has_more)) => (Ok(reply.into_http().1), has_more.then_some(rest)),
            Err(failure) => (Err(io::Error::other(failure)), None),
        })
    });
    stream::once(ready(Ok(first))).chain(others)
}
