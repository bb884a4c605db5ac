//! `POST /v1/enrol` on the device port: the `Enrol` method as JSON, for devices without gRPC.
//!
//! Any web page may use this route and read the response. The token in the body is the only
//! credential, so a page gains nothing from the user's client certificate.

use std::time::Duration;

use axum::{
    Router,
    body::{Body, to_bytes},
    extract::{Request, State},
    response::Response,
    routing::any,
};
use base64::{Engine, engine::general_purpose::STANDARD_NO_PAD};
use http::{HeaderValue, Method, StatusCode, header};
use rollcall_proto::device::EnrolRequest;
use rollcall_registry::Registry;
use rollcall_transport::Peer;
use serde::Deserialize;
use serde_json::json;
use tokio::time::timeout;
use tonic::{Code, Status};

use super::service::ENROL;
use crate::{
    access::{Admission, Decision},
    api::{
        browsers,
        error::{Refusal, json::Failure},
        grpc::registry::enrolment,
    },
    calls::InvalidField,
    limits::UNAUTHENTICATED_MESSAGE_BYTES,
};

const PATH: &str = "/v1/enrol";

/// The handler of the route. Cheap to clone.
#[derive(Clone)]
pub(crate) struct EnrolRoute {
    pub(crate) cluster: Registry,
    pub(crate) admission: Admission,
    /// How long a client may take to send the body.
    pub(crate) request_timeout: Duration,
}

/// The JSON form of [`EnrolRequest`]. The aliases are protobuf's JSON names.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct JsonRequest {
    token: String,
    #[serde(default)]
    namespace: String,
    #[serde(alias = "deviceId")]
    device_id: String,
    #[serde(alias = "publicKey")]
    public_key: String,
}

impl EnrolRoute {
    pub(crate) fn routes(self) -> Router {
        Router::new().route(PATH, any(serve)).with_state(self)
    }

    async fn enrol(&self, request: Request) -> Result<Response, Refusal> {
        // The decision holds one of the connection's permits for unauthenticated requests.
        let _permit = match self.admission.decide_as(&request, ENROL) {
            Decision::Denied(denied) => return Err(denied.into()),
            decision => decision,
        };
        let from = request.extensions().get::<Peer>().and_then(|peer| peer.address);
        let body =
            timeout(self.request_timeout, to_bytes(request.into_body(), UNAUTHENTICATED_MESSAGE_BYTES));
        let body = body.await.ok().and_then(Result::ok).ok_or_else(|| {
            InvalidField::new(
                "body",
                format!("is incomplete or exceeds {UNAUTHENTICATED_MESSAGE_BYTES} bytes"),
            )
        })?;
        let enrolled = enrolment::redeem(&self.cluster, from, parse(&body)?).await?;
        let body = json!({ "cluster_id": enrolled.cluster_id, "groups": enrolled.groups });
        let mut response = Response::new(Body::from(body.to_string()));
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        Ok(response)
    }
}

async fn serve(State(route): State<EnrolRoute>, request: Request) -> Response {
    let mut response = match *request.method() {
        Method::POST => route.enrol(request).await.unwrap_or_else(failed),
        Method::OPTIONS => without_body(StatusCode::NO_CONTENT),
        _ => without_body(StatusCode::METHOD_NOT_ALLOWED),
    };
    let headers = response.headers_mut();
    browsers::add_headers(headers, None);
    for (name, value) in [
        (header::ACCESS_CONTROL_ALLOW_ORIGIN, "*"),
        (header::ACCESS_CONTROL_ALLOW_HEADERS, "*"),
        // A device with a wrong clock signs its tokens with the node's time.
        (header::ACCESS_CONTROL_EXPOSE_HEADERS, "date, retry-after"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    response
}

fn without_body(status: StatusCode) -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    response.headers_mut().insert(header::ALLOW, HeaderValue::from_static("POST, OPTIONS"));
    response
}

/// Only 400 and 401 are final. A device repeats the request after any other status.
fn failed(refusal: Refusal) -> Response {
    let status = Status::from(refusal);
    let http = match status.code() {
        Code::InvalidArgument => StatusCode::BAD_REQUEST,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::FailedPrecondition => StatusCode::PRECONDITION_FAILED,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    let mut response = Failure::from(&status).response(http).map(Body::from);
    if http == StatusCode::UNAUTHORIZED {
        // Required by RFC 9110. Android's `HttpURLConnection` throws on a 401 without it.
        response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    response
}

fn parse(body: &[u8]) -> Result<EnrolRequest, InvalidField> {
    let JsonRequest { token, namespace, device_id, public_key } = serde_json::from_slice(body)
        .map_err(|error| InvalidField::new("body", format!("is not a valid enrolment request: {error}")))?;
    // Accept both alphabets, padding, and the line breaks that many encoders insert.
    let digits = public_key.chars().filter(|digit| *digit != '=' && !digit.is_ascii_whitespace());
    let digits = digits.collect::<String>().replace('-', "+").replace('_', "/");
    let public_key =
        STANDARD_NO_PAD.decode(digits).map_err(|_| InvalidField::new("public_key", "must be base64"))?;
    Ok(EnrolRequest { token: token.trim().to_owned(), namespace, device_id, public_key: public_key.into() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn public_key_may_use_any_common_base64_form() {
        for key in ["+/8=", "+/8", "-_8", "+/\n8=\n"] {
            let body = json!({ "token": "t\n", "deviceId": "d", "public_key": key }).to_string();
            let request = parse(body.as_bytes()).unwrap();
            assert_eq!((&*request.token, &request.public_key[..]), ("t", &[0xfb, 0xff][..]), "{key:?}");
        }
    }
}
