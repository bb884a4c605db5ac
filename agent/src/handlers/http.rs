//! The `http://…` handler, which forwards each call to a local web server.
//!
//! It uses hyper-util's client, which tonic already depends on and which is sufficient for plain
//! HTTP.

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use http::{
    HeaderValue, Request, Response, Uri,
    header::{ACCEPT_ENCODING, CONNECTION, CONTENT_LENGTH, CONTENT_TYPE},
};
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use percent_encoding::utf8_percent_encode;
use rollcall_session::marked_error;

use super::{InvalidHandler, metadata};
use crate::{
    call::{Call, HandlerError, Reply},
    handler::Handler,
    limits,
    service_client::ENCODED_IN_NAME,
};

/// The maximum number of bytes of an error response's body that are returned to the caller.
const ERROR_BODY_BYTES: usize = 1_024;

/// Posts the payload to a URL, and replies with the response's body and media type.
///
/// The request has the headers `content-type`, `x-request-id`, `x-rollcall-action`,
/// `x-rollcall-caller` (percent-encoded), `x-rollcall-device-id`, `x-rollcall-namespace` and
/// `x-rollcall-group`. Each metadata entry is passed as `x-rollcall-metadata-KEY`.
///
/// A status other than 2xx fails the call with the start of the body as the message. The response header
/// `rollcall-error` then names the error, and `rollcall-rejected` rejects the call. Redirects are
/// not followed, and a body larger than 16 MiB is an error. The request is aborted if the call is
/// cancelled or its deadline passes. A caller that asks for a stream receives the body as it arrives,
/// without that limit.
///
/// Connections are not reused: if a server closed an idle connection just as a request was sent, it
/// would be unknown whether the call was executed.
#[derive(Debug, Clone)]
pub struct Http {
    uri: Uri,
    client: Client<HttpConnector, Full<Bytes>>,
}

impl Http {
    /// Creates a handler that posts to `url`.
    ///
    /// # Errors
    /// Fails if `url` is not of the form `http://HOST[:PORT]/PATH`.
    pub fn parse(url: &str) -> Result<Self, InvalidHandler> {
        let invalid = || InvalidHandler::Url(super::redact(url));
        let uri: Uri = url.parse().map_err(|_| invalid())?;
        if uri.scheme_str() != Some("http") || uri.host().is_none_or(str::is_empty) {
            return Err(invalid());
        }
        Ok(Self { uri, client: Client::builder(TokioExecutor::new()).pool_max_idle_per_host(0).build_http() })
    }

    fn request(&self, call: &Call) -> Result<Request<Full<Bytes>>, http::Error> {
        let mut request = Request::post(self.uri.clone())
            .header(CONNECTION, HeaderValue::from_static("close"))
            // Without this header, a server may use any encoding.
            .header(ACCEPT_ENCODING, HeaderValue::from_static("identity"))
            // Set `Content-Length` even for an empty payload, because some small servers reject a
            // POST without it.
            .header(CONTENT_LENGTH, call.payload.len())
            .header("x-request-id", &call.request_id)
            .header("x-rollcall-action", &call.action)
            .header("x-rollcall-caller", utf8_percent_encode(&call.caller, ENCODED_IN_NAME).to_string())
            .header("x-rollcall-device-id", &*call.device_id)
            .header("x-rollcall-namespace", &*call.namespace)
            .header("x-rollcall-group", &call.group);
        if !call.content_type.is_empty() {
            request = request.header(CONTENT_TYPE, &call.content_type);
        }
        let mut request = request.body(Full::new(call.payload.clone()))?;
        request.headers_mut().extend(metadata::headers(&call.metadata));
        Ok(request)
    }
}

impl Handler for Http {
    async fn handle(&self, call: Call) -> Result<Reply, HandlerError> {
        // The caller receives this error, and any other part of the URL may contain a secret.
        let server = self.uri.authority().and_then(|authority| authority.as_str().rsplit('@').next());
        let failed = |why: String| HandlerError::new(format!("http://{}: {why}", server.unwrap_or_default()));
        let request = self.request(&call).map_err(|error| failed(error.to_string()).not_started())?;
        let response = self.client.request(request).await.map_err(|error| match error.is_connect() {
            true => failed(describe(&error)).not_started(),
            false => failed(describe(&error)),
        })?;
        if call.is_streamed() && response.status().is_success() {
            let media_type = media_type(&response);
            let body = response.into_body().into_data_stream().map_err(|error| failed(describe(&error)));
            // Open the stream immediately, because the body may begin after the call's deadline.
            return call.stream(&media_type, stream::iter([Ok(Bytes::new())]).chain(body)).await;
        }
        let (head, body) = response.into_parts();
        let limited = Limited::new(body, limits::PAYLOAD_BYTES as usize);
        let body = limited.collect().await.map_err(|error| failed(error.to_string()))?.to_bytes();
        if !head.status.is_success() {
            let text = String::from_utf8_lossy(&body[..body.len().min(ERROR_BODY_BYTES)]).into_owned();
            let message = failed(format!("{}: {text}", head.status)).0.message;
            return Err(HandlerError(marked_error(message, |key| head.headers.get(key)?.to_str().ok())));
        }
        Ok(Reply::from(body).content_type(media_type(&Response::from_parts(head, ()))))
    }
}

fn media_type<B>(response: &Response<B>) -> String {
    let value = response.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    value.unwrap_or_default().to_owned()
}

/// Formats an error with its chain of sources. The outermost error alone only reports that the
/// connection failed.
fn describe(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(Some(error), |error| error.source());
    causes.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}
