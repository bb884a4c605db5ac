//! Validates requests: required fields, lengths, counts and timeouts. Performs no I/O.

use std::{collections::HashMap, time::Duration};

use compact_str::CompactString;
use rollcall_proto::control::{escape, has_control};
pub use rollcall_registry::model::ids::namespace_or_default as namespace;
use rollcall_registry::{RegistryView, model::ids::LogIndex};
use rollcall_router::{Broadcast, Call, CallKind, limits::BROADCAST_LONGEST};
use rollcall_session::stream;

use super::{Arrival, BroadcastRequest, CallRequest, Headers, InvalidField, error::PAYLOAD};
use crate::{
    config::CallLimits,
    limits::{
        AFFINITY_KEY_BYTES, CONTENT_TYPE_BYTES, LABEL_BYTES, LABELS, METADATA_BYTES, METADATA_ENTRIES,
        NAME_BYTES,
    },
};

/// Validates a request and converts it to the router's [`Call`].
///
/// # Errors
/// Returns the first invalid field.
pub fn call(request: CallRequest, arrival: Arrival, limits: &CallLimits) -> Result<Call, InvalidField> {
    check_call(&request, limits)?;
    Ok(to_call(request, arrival, limits))
}

/// Returns the first invalid field of `request`.
pub(super) fn check_call(request: &CallRequest, limits: &CallLimits) -> Result<(), InvalidField> {
    required("group", &request.group)?;
    action(&request.action)?;
    name("namespace", &request.namespace)?;
    name("device_id", &request.device_id)?;
    name("request_id", &request.request_id)?;
    plain("request_id", &request.request_id, || false)?;
    at_most("affinity_key", request.affinity_key.len(), AFFINITY_KEY_BYTES)?;
    at_most(PAYLOAD, request.payload.len(), limits.max_payload_bytes)?;
    headers(&request.headers)?;
    labels(&request.labels)?;
    positive("timeout", request.timeout)
}

/// Converts a request that has passed [`check_call`].
pub(super) fn to_call(request: CallRequest, arrival: Arrival, limits: &CallLimits) -> Call {
    Call {
        namespace: namespace(&request.namespace).into(),
        group: request.group,
        action: request.action,
        device_id: (!request.device_id.is_empty()).then_some(request.device_id),
        payload: request.payload,
        headers: request.headers,
        caller: CompactString::default(),
        labels: request.labels.into_iter().map(|(key, value)| (key.into(), value.into())).collect(),
        affinity_key: (!request.affinity_key.is_empty()).then_some(request.affinity_key),
        failed_attempts: None,
        handler_start: None,
        abandoned_at_device: None,
        among: None,
        closed_groups: None,
        request_id: request_id(request.request_id),
        idempotent: request.idempotent,
        accept_gzip: request.accept_gzip,
        kind: CallKind::Plain,
        connect_wait: request.connect_wait.unwrap_or_default().min(limits.max_timeout),
        min_index: LogIndex(request.min_index),
        arrived: arrival.at,
        deadline: arrival.call_deadline(request.timeout, limits),
    }
}

/// Validates a request and converts it to the router's [`Broadcast`].
///
/// # Errors
/// Returns the first invalid field.
pub fn broadcast(
    request: BroadcastRequest,
    arrival: Arrival,
    limits: &CallLimits,
) -> Result<Broadcast, InvalidField> {
    name("group", &request.group)?;
    if request.group.is_empty() && request.labels.is_empty() {
        return Err(InvalidField::new("group", "is required unless `labels` is set"));
    }
    action(&request.action)?;
    name("namespace", &request.namespace)?;
    name("request_id", &request.request_id)?;
    plain("request_id", &request.request_id, || false)?;
    at_most(PAYLOAD, request.payload.len(), limits.max_payload_bytes)?;
    headers(&request.headers)?;
    no_stream(&request.headers)?;
    labels(&request.labels)?;
    positive("timeout", request.timeout)?;
    positive("device_timeout", request.device_timeout)?;
    let if_set = |limit: u32| (limit > 0).then_some(limit);
    Ok(Broadcast {
        namespace: namespace(&request.namespace).into(),
        group: request.group.into(),
        action: request.action.into(),
        payload: request.payload,
        headers: request.headers,
        caller: CompactString::default(),
        labels: request.labels.into_iter().map(|(key, value)| (key.into(), value.into())).collect(),
        request_id: request_id(request.request_id),
        idempotent: request.idempotent,
        device_timeout: request.device_timeout.unwrap_or(limits.default_timeout).min(limits.max_timeout),
        rate_per_second: if_set(request.rate_per_second),
        in_flight: if_set(request.in_flight),
        min_index: LogIndex(request.min_index),
        arrived: arrival.at,
        deadline: arrival.deadline_within(request.timeout, BROADCAST_LONGEST, BROADCAST_LONGEST),
        gate: None,
        among: None,
    })
}

/// Validates a device's namespace and ID.
///
/// # Errors
/// Fails if the ID is empty or either part is too long.
pub fn device(namespace: &str, device_id: &str) -> Result<(), InvalidField> {
    name("namespace", namespace)?;
    required("device_id", device_id)
}

/// Validates the action of a call, broadcast or device command.
///
/// # Errors
/// Fails if the name is empty, too long, or reserved.
pub fn action(name: &str) -> Result<(), InvalidField> {
    if name == stream::ACTION {
        return Err(InvalidField::new("action", format!("`{name}` is reserved for the requests of streams")));
    }
    required("action", name)
}

/// Validates a required name.
///
/// # Errors
/// Fails if `text` is empty or longer than [`NAME_BYTES`].
pub fn required(field: &'static str, text: &str) -> Result<(), InvalidField> {
    if text.is_empty() { Err(InvalidField::new(field, "is required")) } else { name(field, text) }
}

/// Rejects control characters in a new name, because they could inject terminal escape sequences.
/// Names that earlier versions stored, for which `is_old` returns true, remain usable.
///
/// # Errors
/// Fails if a new name contains a control character.
pub fn plain(field: &'static str, text: &str, is_old: impl FnOnce() -> bool) -> Result<(), InvalidField> {
    if !has_control(text) || is_old() {
        return Ok(());
    }
    Err(InvalidField::new(field, format!("`{}` has a control character, which is not allowed", escape(text))))
}

/// Validates a name that selects exactly one group or namespace. A name that contains `*` is
/// accepted only if `exists` returns true, because devices may choose such names.
///
/// # Errors
/// Fails if the name is too long or is a pattern, which would silently select nothing.
pub fn literal(field: &'static str, text: &str, exists: impl FnOnce() -> bool) -> Result<(), InvalidField> {
    name(field, text)?;
    if !text.contains('*') || exists() {
        return Ok(());
    }
    let problem = format!("`{}` is a pattern, but only exact names are supported here", escape(text));
    Err(InvalidField::new(field, problem))
}

/// Validates the `group` of a request, which must be empty or a [`literal`] name.
///
/// # Errors
/// See [`literal`].
pub fn group(view: &RegistryView, namespace: &str, group: &str) -> Result<(), InvalidField> {
    literal("group", group, || view.has_group(namespace, group))
}

/// Validates an optional name.
///
/// # Errors
/// Fails if `text` is longer than [`NAME_BYTES`].
pub fn name(field: &'static str, text: &str) -> Result<(), InvalidField> {
    at_most(field, text.len(), NAME_BYTES)
}

/// Validates a label selector.
///
/// # Errors
/// Fails if there are too many labels, or if a key or value is too long.
pub fn labels(labels: &HashMap<String, String>) -> Result<(), InvalidField> {
    if labels.len() > LABELS {
        return Err(InvalidField::new(
            "labels",
            format!("{} entries, at most {LABELS} are allowed", labels.len()),
        ));
    }
    let longest = labels.iter().map(|(key, value)| key.len().max(value.len())).max();
    at_most("labels", longest.unwrap_or_default(), LABEL_BYTES)
}

/// Validates the content type and metadata of a payload.
///
/// # Errors
/// Fails if either is too large, or if there are too many metadata entries.
pub fn headers(headers: &Headers) -> Result<(), InvalidField> {
    at_most("content_type", headers.content_type().len(), CONTENT_TYPE_BYTES)?;
    let (mut entries, mut bytes) = (0, 0);
    for (key, value) in headers.metadata() {
        entries += 1;
        bytes += key.len() + value.len();
    }
    if entries > METADATA_ENTRIES {
        let problem = format!("{entries} entries, at most {METADATA_ENTRIES} are allowed");
        return Err(InvalidField::new("metadata", problem));
    }
    at_most("metadata", bytes, METADATA_BYTES)
}

/// Validates the metadata of a broadcast or device command.
///
/// # Errors
/// Fails if it has a stream's control value.
pub fn no_stream(headers: &Headers) -> Result<(), InvalidField> {
    match headers.get(stream::KEY) {
        Some(_) => {
            Err(InvalidField::new("metadata", format!("`{}` is only valid in a single call", stream::KEY)))
        }
        None => Ok(()),
    }
}

/// Validates the size of a field.
///
/// # Errors
/// Fails if `bytes` exceeds `limit`.
pub fn at_most(field: &'static str, bytes: usize, limit: usize) -> Result<(), InvalidField> {
    if bytes <= limit {
        return Ok(());
    }
    Err(InvalidField::new(field, format!("{bytes} bytes, at most {limit} are allowed")))
}

/// Validates an optional duration.
///
/// # Errors
/// Fails if the duration is zero.
pub fn positive(field: &'static str, given: Option<Duration>) -> Result<(), InvalidField> {
    if given == Some(Duration::ZERO) { Err(InvalidField::new(field, "must be positive")) } else { Ok(()) }
}

const DIGITS: &[u8; 16] = b"0123456789abcdef";

/// Returns `given`, or generates a request ID if it is empty. Generated IDs are 96 random bits in
/// hex, which fit inline in a `CompactString`.
pub fn request_id(given: impl Into<CompactString>) -> CompactString {
    let given = given.into();
    if !given.is_empty() {
        return given;
    }
    let mut digits = [0; 24];
    for (pair, byte) in digits.chunks_exact_mut(2).zip(rand::random::<u128>().to_le_bytes()) {
        pair.copy_from_slice(&[DIGITS[usize::from(byte >> 4)], DIGITS[usize::from(byte & 15)]]);
    }
    std::str::from_utf8(&digits).unwrap_or_default().into()
}
