//! The JSON error body shared by all HTTP routes.
//!
//! The top-level fields are meant for people and plain HTTP clients. Connect clients read
//! `details`.

use std::{collections::BTreeMap, time::Duration};

use base64::{Engine, engine::general_purpose::STANDARD_NO_PAD};
use bytes::Bytes;
use http::{HeaderName, HeaderValue, Response, StatusCode, header};
use prost::Message;
use rollcall_router::{Outcome, Reason};
use serde::Serialize;
use tonic::{Code, Status};
use tonic_types::{StatusExt, pb};

use super::Refusal;
use crate::api::header_text;

/// The response header that reports whether a failed call was executed.
pub(crate) const OUTCOME: HeaderName = HeaderName::from_static("rollcall-outcome");

/// The body of an HTTP error response.
#[derive(Debug, Serialize)]
pub(crate) struct Failure {
    code: &'static str,
    message: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    reason: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    outcome: Option<String>,
    /// The remaining `ErrorInfo` metadata, such as `device_id`, `node`, `stage` and `field`.
    #[serde(flatten)]
    facts: BTreeMap<String, String>,
    /// The suggested retry delay, in seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    retry_after: Option<f64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    details: Vec<Detail>,
}

/// A `google.rpc` error detail in the Connect protocol's encoding.
#[derive(Debug, Serialize)]
struct Detail {
    #[serde(rename = "type")]
    name: String,
    value: String,
}

impl From<Refusal> for Failure {
    /// Converts through [`Status`], so that HTTP and gRPC errors have the same details and the same
    /// message size limit.
    fn from(refusal: Refusal) -> Self {
        Self::from(&Status::from(refusal))
    }
}

impl From<&Status> for Failure {
    fn from(status: &Status) -> Self {
        let info = status.get_details_error_info();
        let (reason, facts) = info.map(|info| (info.reason, info.metadata)).unwrap_or_default();
        let mut facts: BTreeMap<_, _> = facts.into_iter().collect();
        let retry = status.get_details_retry_info().and_then(|info| info.retry_delay);
        let details = pb::Status::decode(status.details()).unwrap_or_default().details.into_iter();
        Self {
            code: code_name(status.code()),
            message: status.message().to_owned(),
            reason,
            outcome: facts.remove("outcome"),
            facts,
            retry_after: retry.as_ref().map(Duration::as_secs_f64),
            details: details
                .map(|detail| Detail {
                    name: detail.type_url.rsplit('/').next().unwrap_or_default().to_owned(),
                    value: STANDARD_NO_PAD.encode(detail.value),
                })
                .collect(),
        }
    }
}

impl Failure {
    /// Returns `false` if the request was definitely not executed, or was not a call.
    pub(crate) fn may_have_run(&self) -> bool {
        self.outcome.as_deref().is_some_and(|outcome| outcome != Outcome::NotExecuted.as_str())
    }

    /// Builds an HTTP response with the given `status` and this error as its body.
    pub(crate) fn response(&self, status: StatusCode) -> Response<Bytes> {
        let mut response = Response::new(Bytes::from(serde_json::to_vec(self).unwrap_or_default()));
        *response.status_mut() = status;
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        if let Some(outcome) = &self.outcome {
            headers.insert(OUTCOME, header_text::value(outcome));
        }
        // `Retry-After` is in whole seconds. Always send it with 429 and 503, because a client's
        // default backoff may be too short.
        let is_temporary = matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE);
        if is_temporary || self.retry_after.is_some() {
            let seconds = self.retry_after.unwrap_or_default().ceil().max(1.0) as u64;
            headers.insert(header::RETRY_AFTER, HeaderValue::from(seconds));
        }
        response
    }

    /// Builds the HTTP response for a failed call, deriving the status from its reason and outcome.
    pub(crate) fn of_call(&self) -> Response<Bytes> {
        let reason = Reason::ALL.into_iter().find(|reason| reason.as_str() == self.reason);
        let outcome = Outcome::ALL.into_iter().find(|known| Some(known.as_str()) == self.outcome.as_deref());
        self.response(status_of_call(reason.unwrap_or(Reason::Internal), outcome.unwrap_or(Outcome::Unknown)))
    }
}

/// Returns the HTTP status of a failed call.
///
/// 429 and 503 are used only with [`Outcome::NotExecuted`], because HTTP clients, service meshes
/// and load balancers retry them automatically. Device failures return 424 rather than 5xx, so that
/// load balancers do not mark the node unhealthy.
fn status_of_call(reason: Reason, outcome: Outcome) -> StatusCode {
    if reason == Reason::Internal {
        return StatusCode::INTERNAL_SERVER_ERROR;
    }
    if outcome != Outcome::NotExecuted {
        return StatusCode::FAILED_DEPENDENCY;
    }
    match reason {
        Reason::InvalidArgument | Reason::Rejected => StatusCode::BAD_REQUEST,
        Reason::Unauthenticated => StatusCode::UNAUTHORIZED,
        Reason::PermissionDenied => StatusCode::FORBIDDEN,
        Reason::NoDevice | Reason::NotConnected | Reason::DeviceDisabled | Reason::ActionUnknown => {
            StatusCode::NOT_FOUND
        }
        Reason::RequestIdConflict => StatusCode::CONFLICT,
        Reason::PayloadTooLarge => StatusCode::PAYLOAD_TOO_LARGE,
        Reason::DeviceBusy
        | Reason::QueueFull
        | Reason::RateLimited
        | Reason::Overloaded
        | Reason::SiteLost => StatusCode::TOO_MANY_REQUESTS,
        Reason::StaleRoute
        | Reason::HolderUnreachable
        | Reason::HolderFenced
        | Reason::HolderDraining
        | Reason::DeviceEjected
        | Reason::DeviceLost
        | Reason::NoLeader
        | Reason::IssuerUnavailable
        | Reason::ShuttingDown => StatusCode::SERVICE_UNAVAILABLE,
        Reason::Deadline | Reason::Cancelled | Reason::DeviceError | Reason::ReplyLost => {
            StatusCode::FAILED_DEPENDENCY
        }
        Reason::Internal => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

/// Returns the Connect name of a gRPC code: <https://connectrpc.com/docs/protocol/#error-codes>.
fn code_name(code: Code) -> &'static str {
    match code {
        Code::Ok => "ok",
        Code::Cancelled => "canceled",
        Code::Unknown => "unknown",
        Code::InvalidArgument => "invalid_argument",
        Code::DeadlineExceeded => "deadline_exceeded",
        Code::NotFound => "not_found",
        Code::AlreadyExists => "already_exists",
        Code::PermissionDenied => "permission_denied",
        Code::ResourceExhausted => "resource_exhausted",
        Code::FailedPrecondition => "failed_precondition",
        Code::Aborted => "aborted",
        Code::OutOfRange => "out_of_range",
        Code::Unimplemented => "unimplemented",
        Code::Internal => "internal",
        Code::Unavailable => "unavailable",
        Code::DataLoss => "data_loss",
        Code::Unauthenticated => "unauthenticated",
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;
    use crate::api::error::status;

    fn failed(failure: &rollcall_router::Failure) -> (Response<Bytes>, Value) {
        let response = Failure::from(&status::of_failure(failure)).of_call();
        let body = serde_json::from_slice(response.body()).unwrap();
        (response, body)
    }

    proptest! {
        #[test]
        fn http_status_is_consistent_with_outcome(
            reason in prop::sample::select(Reason::ALL.to_vec()), outcome in prop::sample::select(Outcome::ALL.to_vec()),
            pause in prop::option::of(0_u64..100_000), message in ".{0,40}", device in "\\PC{0,12}",
        ) {
            let mut failure =
                rollcall_router::Failure::new(reason, outcome, message.clone()).on_device(device.clone());
            failure.retry_after = pause.map(Duration::from_millis);
            let (response, body) = failed(&failure);
            let status = response.status().as_u16();
            if [429, 503].contains(&status) {
                prop_assert_eq!(outcome, Outcome::NotExecuted, "clients retry this status, so the call should not have executed");
                prop_assert!(response.headers().contains_key(header::RETRY_AFTER));
            }
            prop_assert!(status < 500 || status == 503 || reason == Reason::Internal, "{} should not map to 5xx status {}", reason, status);
            if ![424, 500].contains(&status) {
                prop_assert_eq!(outcome, Outcome::NotExecuted, "status {} should imply that the call did not execute", status);
            }
            prop_assert_eq!(response.headers()[OUTCOME].to_str().unwrap(), outcome.as_str());
            prop_assert_eq!(&body["reason"], &json!(reason.as_str()));
            prop_assert_eq!(&body["outcome"], &json!(outcome.as_str()));
            prop_assert_eq!(&body["message"], &json!(message));
            prop_assert_eq!(&body["device_id"], &json!(device));
            let milliseconds = body["retry_after"].as_f64().map(|seconds| (seconds * 1_000.0).round() as u64);
            prop_assert_eq!(milliseconds, pause);
        }
    }

    #[test]
    fn error_body_includes_connect_details() {
        let failure = rollcall_router::Failure::not_executed(Reason::NotConnected, "device is offline")
            .on_device("phone-9");
        let (response, body) = failed(&failure);
        assert_eq!(response.status(), StatusCode::NOT_FOUND);
        assert_eq!(body["code"], "failed_precondition");
        assert_eq!(body["details"][0]["type"], "google.rpc.ErrorInfo");
        let value = STANDARD_NO_PAD.decode(body["details"][0]["value"].as_str().unwrap()).unwrap();
        assert_eq!(pb::ErrorInfo::decode(&*value).unwrap().reason, "NOT_CONNECTED");
    }
}
