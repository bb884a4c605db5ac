//! Tests the validation of call requests.

use std::{collections::HashMap, time::Duration};

use rollcall_router::{Call, Reason};
use rollcall_server::{
    calls::{Arrival, CallRequest, Headers, InvalidField, validate},
    config::CallLimits,
};

const LIMITS: CallLimits = CallLimits {
    default_timeout: Duration::from_secs(30),
    max_timeout: Duration::from_secs(300),
    drain_overtime: Duration::ZERO,
    max_payload_bytes: 1024,
};

fn request() -> CallRequest {
    CallRequest { group: "sign".into(), action: "echo".into(), ..CallRequest::default() }
}

fn validate_call(request: CallRequest) -> Result<Call, InvalidField> {
    validate::call(request, Arrival::now(None), &LIMITS)
}

fn entries(count: usize, length: usize) -> HashMap<String, String> {
    (0..count).map(|at| (format!("{at:0>length$}"), String::new())).collect()
}

#[test]
fn minimal_call_gets_default_values() {
    let call = validate_call(request()).expect("call should be valid");
    assert_eq!(call.namespace, "default");
    assert_eq!(call.device_id, None);
    assert_eq!(call.affinity_key, None);
    assert_eq!(call.connect_wait, Duration::ZERO);
    assert_eq!(call.deadline - call.arrived, Duration::from_secs(30));
}

#[test]
fn excessive_durations_are_clamped_to_max_timeout() {
    let forever = Some(Duration::MAX);
    let call = validate_call(CallRequest { timeout: forever, connect_wait: forever, ..request() })
        .expect("call should be valid");
    assert_eq!(call.deadline - call.arrived, LIMITS.max_timeout);
    assert_eq!(call.connect_wait, LIMITS.max_timeout);
}

#[test]
fn missing_request_id_is_generated() {
    let (one, other) = (
        validate_call(request()).expect("call should be valid"),
        validate_call(request()).expect("call should be valid"),
    );
    assert_eq!(one.request_id.len(), 24);
    assert!(!one.request_id.is_heap_allocated());
    assert_ne!(one.request_id, other.request_id);
    let named =
        validate_call(CallRequest { request_id: "r-1".into(), ..request() }).expect("call should be valid");
    assert_eq!(named.request_id, "r-1");
}

#[test]
fn validation_error_names_the_field() {
    let long = |bytes: usize| "x".repeat(bytes);
    let metadata = |count, length| Headers::new(String::new(), entries(count, length));
    let cases = [
        (CallRequest { group: Default::default(), ..request() }, "group: is required"),
        (CallRequest { action: Default::default(), ..request() }, "action: is required"),
        (CallRequest { group: long(129).into(), ..request() }, "group: 129 bytes, at most 128 are allowed"),
        (CallRequest { action: long(129).into(), ..request() }, "action: 129 bytes, at most 128 are allowed"),
        (
            CallRequest { namespace: long(129).into(), ..request() },
            "namespace: 129 bytes, at most 128 are allowed",
        ),
        (
            CallRequest { device_id: long(129).into(), ..request() },
            "device_id: 129 bytes, at most 128 are allowed",
        ),
        (
            CallRequest { request_id: long(129).into(), ..request() },
            "request_id: 129 bytes, at most 128 are allowed",
        ),
        (
            CallRequest { affinity_key: long(1_025), ..request() },
            "affinity_key: 1025 bytes, at most 1024 are allowed",
        ),
        (
            CallRequest { headers: metadata(65, 2), ..request() },
            "metadata: 65 entries, at most 64 are allowed",
        ),
        (
            CallRequest { headers: metadata(1, 8_193), ..request() },
            "metadata: 8193 bytes, at most 8192 are allowed",
        ),
        (CallRequest { labels: entries(33, 2), ..request() }, "labels: 33 entries, at most 32 are allowed"),
        (CallRequest { timeout: Some(Duration::ZERO), ..request() }, "timeout: must be positive"),
    ];
    for (request, expected) in cases {
        let invalid = validate_call(request).expect_err(expected);
        assert_eq!(invalid.to_string(), expected);
        assert_eq!(invalid.reason(), Reason::InvalidArgument);
    }
}

#[test]
fn oversized_payload_fails_with_payload_too_large() {
    let at_limit = validate_call(CallRequest { payload: vec![0; 1024].into(), ..request() });
    assert_eq!(at_limit.expect("payload at the limit should be accepted").payload.len(), 1024);
    let invalid = validate_call(CallRequest { payload: vec![0; 1025].into(), ..request() })
        .expect_err("payload above the limit should be rejected");
    assert_eq!(invalid.to_string(), "payload: 1025 bytes, at most 1024 are allowed");
    assert_eq!(invalid.reason(), Reason::PayloadTooLarge);
}
