//! Tests the mapping from failures to gRPC statuses.

use std::time::Duration;

use proptest::prelude::*;
use prost::Message;
use rollcall_router::{Failure, Message as FailureMessage, Outcome, Reason, Stage};
use rollcall_server::{
    api::error::{DOMAIN, Refusal, status},
    calls::InvalidField,
};
use tonic::{Code, Status};
use tonic_types::{StatusExt, pb};

/// Returns the expected codes, written out independently of the implementation: the first for
/// `NOT_EXECUTED`, the second for `UNKNOWN` and `EXECUTED`.
fn expected(reason: Reason) -> (Code, Code) {
    let same = |code| (code, code);
    match reason {
        Reason::HolderUnreachable
        | Reason::HolderFenced
        | Reason::HolderDraining
        | Reason::StaleRoute
        | Reason::NoLeader
        | Reason::IssuerUnavailable
        | Reason::DeviceEjected
        | Reason::ShuttingDown
        | Reason::DeviceLost => (Code::Unavailable, Code::Aborted),
        Reason::NoDevice | Reason::NotConnected | Reason::DeviceDisabled => same(Code::FailedPrecondition),
        Reason::ActionUnknown => same(Code::Unimplemented),
        Reason::DeviceBusy
        | Reason::QueueFull
        | Reason::Overloaded
        | Reason::SiteLost
        | Reason::RateLimited => same(Code::ResourceExhausted),
        Reason::PayloadTooLarge => same(Code::OutOfRange),
        Reason::RequestIdConflict => same(Code::AlreadyExists),
        Reason::ReplyLost => same(Code::Aborted),
        Reason::DeviceError => same(Code::Unknown),
        Reason::Deadline => same(Code::DeadlineExceeded),
        Reason::Cancelled => same(Code::Cancelled),
        Reason::Unauthenticated => same(Code::Unauthenticated),
        Reason::PermissionDenied => same(Code::PermissionDenied),
        Reason::InvalidArgument | Reason::Rejected => same(Code::InvalidArgument),
        Reason::Internal => same(Code::Internal),
    }
}

#[test]
fn every_reason_maps_to_its_specified_code() {
    for reason in Reason::ALL {
        let (not_executed, otherwise) = expected(reason);
        assert_eq!(status::code(reason, Outcome::NotExecuted), not_executed, "{reason}");
        assert_eq!(status::code(reason, Outcome::Unknown), otherwise, "{reason}");
        assert_eq!(status::code(reason, Outcome::Executed), otherwise, "{reason}");
    }
}

#[test]
fn unavailable_is_only_used_for_unexecuted_calls() {
    for reason in Reason::ALL {
        for outcome in [Outcome::Unknown, Outcome::Executed] {
            assert_ne!(status::code(reason, outcome), Code::Unavailable, "{reason}");
        }
    }
}

fn failures() -> impl Strategy<Value = Failure> {
    let stages = prop::option::of(prop::sample::select(vec![
        Stage::Queue,
        Stage::Forward,
        Stage::Write,
        Stage::Device,
    ]));
    let reasons = prop::sample::select(Reason::ALL.to_vec());
    let outcomes = prop::sample::select(Outcome::ALL.to_vec());
    let name = || prop::option::of("[a-z]{1,9}");
    let pause = prop::option::of((0_u64..100_000).prop_map(Duration::from_millis));
    (reasons, outcomes, ".{0,30}", name(), name(), pause, stages).prop_map(
        |(reason, outcome, message, device, node, retry_after, stage)| Failure {
            reason,
            outcome,
            message: FailureMessage::Text(message.into()),
            device_id: device.map(Into::into),
            node: node.map(Into::into),
            retry_after,
            stage,
            refusal: Default::default(),
        },
    )
}

/// Counts the details of type `name` in `status`.
fn details(status: &Status, name: &str) -> usize {
    let decoded = pb::Status::decode(status.details()).expect("details should decode as google.rpc.Status");
    decoded.details.iter().filter(|detail| detail.type_url.ends_with(name)).count()
}

proptest! {
    #[test]
    fn every_status_carries_exactly_one_error_info(failure in failures()) {
        let status = status::of_failure(&failure);
        prop_assert_eq!(details(&status, "google.rpc.ErrorInfo"), 1);
        let retries = details(&status, "google.rpc.RetryInfo");
        prop_assert_eq!(retries, usize::from(failure.retry_after.is_some()));
        let pushback = status.metadata().get("grpc-retry-pushback-ms");
        prop_assert_eq!(pushback.is_some(), failure.retry_after.is_some());

        let info = status.get_details_error_info().expect("status should carry ErrorInfo");
        prop_assert_eq!(info.domain, DOMAIN);
        prop_assert_eq!(info.reason, failure.reason.as_str());
        let fact = |key: &str| info.metadata.get(key).map(String::as_str);
        prop_assert_eq!(fact("outcome"), Some(failure.outcome.as_str()));
        prop_assert_eq!(fact("device_id"), failure.device_id.as_deref());
        prop_assert_eq!(fact("node"), failure.node.as_deref());
        prop_assert_eq!(fact("stage"), failure.stage.map(|stage| stage.as_str()));
        prop_assert_eq!(status.message(), &*failure.message);
    }

    #[test]
    fn stream_failure_matches_status(failure in failures()) {
        let status = status::of_failure(&failure);
        let sent = status::to_proto(failure.clone());
        prop_assert_eq!(sent.code, status.code() as i32);
        prop_assert_eq!(sent.reason(), failure.reason.to_proto());
        prop_assert_eq!(sent.outcome(), failure.outcome.to_proto());
        prop_assert_eq!(sent.message, &*failure.message);
        prop_assert_eq!(sent.stage, failure.stage.map(|stage| stage.as_str()).unwrap_or_default());
        prop_assert_eq!(sent.retry_after.is_some(), failure.retry_after.is_some());
    }
}

#[test]
fn long_message_is_truncated_to_fit_trailers_keeping_its_end() {
    let long = |part: &str| format!("{}: the reason", part.repeat(4_096 / part.len()));
    for text in [long("x"), long("ошибка "), long("\n"), long("日本"), long("%")] {
        let failure =
            Failure::new(Reason::DeviceError, Outcome::Executed, text.clone()).on_device("ф".repeat(64));
        let invalid = InvalidField::new("filter", text);
        for status in [status::of_failure(&failure), Status::from(invalid)] {
            let mut trailers = http::HeaderMap::new();
            status.add_header(&mut trailers).expect("status should encode as headers");
            let bytes: usize =
                trailers.iter().map(|(name, value)| name.as_str().len() + value.len() + 32).sum();
            assert!((6_000..7_500).contains(&bytes), "unexpected trailer size: {bytes} bytes");
            assert!(status.message().ends_with(": the reason"), "{}", status.message());
            assert!(!status.message().contains(char::REPLACEMENT_CHARACTER));
            // Python's grpcio-status rejects a status whose message differs from the copy in its
            // details.
            let details_message = pb::Status::decode(status.details())
                .expect("details should decode as google.rpc.Status")
                .message;
            assert_eq!(details_message, status.message());
        }
    }
}

#[test]
fn invalid_field_is_named_in_bad_request_details() {
    let status = Status::from(InvalidField::new("group", "is required"));
    assert_eq!(status.code(), Code::InvalidArgument);
    assert_eq!(status.message(), "group: is required");
    assert_eq!(details(&status, "google.rpc.ErrorInfo"), 1);
    let violations =
        status.get_details_bad_request().expect("status should carry BadRequest").field_violations;
    assert_eq!(violations[0].field, "group");
}

#[test]
fn refused_read_carries_one_error_info() {
    let status = Status::from(Refusal::unknown_device("phone-1"));
    assert_eq!(status.code(), Code::NotFound);
    assert_eq!(details(&status, "google.rpc.ErrorInfo"), 1);
}
