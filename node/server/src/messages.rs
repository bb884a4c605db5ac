//! Converts call results and etags to `rollcall.v1` messages, for the API and for the stored
//! results of device commands.

use rollcall_proto::api::{self, InvokeResponse};
use rollcall_registry::model::ids::Etag;
use rollcall_router::{Failure, Outcome, Reason, Reply, Timings};
use tonic::Code;

/// Maps a failure to its gRPC status code.
///
/// `UNAVAILABLE` is used only with [`Outcome::NotExecuted`], because stock clients and service
/// meshes retry it automatically.
pub fn code(reason: Reason, outcome: Outcome) -> Code {
    match reason {
        Reason::HolderUnreachable
        | Reason::HolderFenced
        | Reason::HolderDraining
        | Reason::StaleRoute
        | Reason::NoLeader
        | Reason::IssuerUnavailable
        | Reason::DeviceEjected
        | Reason::DeviceLost
        | Reason::ShuttingDown => match outcome {
            Outcome::NotExecuted => Code::Unavailable,
            Outcome::Unknown | Outcome::Executed => Code::Aborted,
        },
        Reason::NoDevice | Reason::NotConnected | Reason::DeviceDisabled => Code::FailedPrecondition,
        Reason::ActionUnknown => Code::Unimplemented,
        Reason::DeviceBusy
        | Reason::QueueFull
        | Reason::Overloaded
        | Reason::RateLimited
        | Reason::SiteLost => Code::ResourceExhausted,
        Reason::PayloadTooLarge => Code::OutOfRange,
        Reason::RequestIdConflict => Code::AlreadyExists,
        Reason::ReplyLost => Code::Aborted,
        Reason::DeviceError => Code::Unknown,
        Reason::Deadline => Code::DeadlineExceeded,
        Reason::Cancelled => Code::Cancelled,
        Reason::Unauthenticated => Code::Unauthenticated,
        Reason::PermissionDenied => Code::PermissionDenied,
        Reason::InvalidArgument | Reason::Rejected => Code::InvalidArgument,
        Reason::Internal => Code::Internal,
    }
}

/// Returns the canonical name of a gRPC status code.
pub fn code_name(code: Code) -> &'static str {
    match code {
        Code::Ok => "OK",
        Code::Cancelled => "CANCELLED",
        Code::Unknown => "UNKNOWN",
        Code::InvalidArgument => "INVALID_ARGUMENT",
        Code::DeadlineExceeded => "DEADLINE_EXCEEDED",
        Code::NotFound => "NOT_FOUND",
        Code::AlreadyExists => "ALREADY_EXISTS",
        Code::PermissionDenied => "PERMISSION_DENIED",
        Code::ResourceExhausted => "RESOURCE_EXHAUSTED",
        Code::FailedPrecondition => "FAILED_PRECONDITION",
        Code::Aborted => "ABORTED",
        Code::OutOfRange => "OUT_OF_RANGE",
        Code::Unimplemented => "UNIMPLEMENTED",
        Code::Internal => "INTERNAL",
        Code::Unavailable => "UNAVAILABLE",
        Code::DataLoss => "DATA_LOSS",
        Code::Unauthenticated => "UNAUTHENTICATED",
    }
}

/// Returns the name of the status code for `failure`, or `OK` if there is none.
pub fn name_of_end(failure: Option<&Failure>) -> &'static str {
    code_name(failure.map_or(Code::Ok, |failure| code(failure.reason, failure.outcome)))
}

/// Converts a failure to the message used in streams.
pub fn to_proto(failure: Failure) -> api::Failure {
    let rule = failure.rule().unwrap_or_default().to_owned();
    api::Failure {
        code: code(failure.reason, failure.outcome) as i32,
        reason: failure.reason.to_proto() as i32,
        outcome: failure.outcome.to_proto() as i32,
        error_code: failure.error_code().unwrap_or_default().to_owned(),
        message: failure.message.into_owned(),
        device_id: failure.device_id.map(String::from).unwrap_or_default(),
        node: failure.node.map(String::from).unwrap_or_default(),
        retry_after: failure.retry_after.and_then(|pause| pause.try_into().ok()),
        stage: failure.stage.map(|stage| stage.as_str().to_owned()).unwrap_or_default(),
        rule,
    }
}

pub(crate) fn response(reply: Reply, request_id: String, cluster_id: String) -> InvokeResponse {
    let (content_type, metadata) = reply.headers.into_parts();
    InvokeResponse {
        payload: reply.payload,
        content_type,
        metadata,
        device_id: reply.device_id.into(),
        epoch: reply.epoch.0,
        node: reply.node.into(),
        request_id,
        attempts: reply.attempts,
        index: reply.index.0,
        cluster_id,
        timings: Some(timings(&reply.timings)),
    }
}

fn timings(timings: &Timings) -> api::Timings {
    let part = |part: Option<std::time::Duration>| part.and_then(|part| part.try_into().ok());
    api::Timings {
        queue: part(timings.queue),
        forward: part(timings.forward),
        write: part(timings.write),
        device: part(timings.device),
        total: part(timings.total),
    }
}

/// Formats an etag for the API.
pub(crate) fn etag(etag: Etag) -> String {
    format!("{:016x}", etag.0)
}
