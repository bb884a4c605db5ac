//! Formats API messages as JSON and table cells, and parses flag values.

use std::time::{Duration, SystemTime};

use base64::{Engine, engine::general_purpose::STANDARD};
use rollcall_proto::{
    api::{Device, DisconnectReason, Node, NodeRole, NodeState, Session, SessionEnd},
    client::{CallError, limits::TIMEOUT_MAX},
    control::is_control,
};
use rollcall_server::api::error::status::code_name;
pub(super) use rollcall_server::device_files::export::health;
use serde_json::{Value, json};

use super::{exit, limits::TABLE_REPLY_CHARS};

pub(super) fn device(device: &Device) -> Value {
    json!({
        "namespace": device.namespace,
        "device_id": device.device_id,
        "groups": device.groups,
        "labels": sorted(&device.labels),
        "enabled": device.enabled,
        "session": device.session.as_ref().map(session),
        "etag": device.etag,
        "registered": device.registered,
        "assigned": device.assigned.as_ref().map(|assigned| json!({
            "groups": assigned.groups,
            "labels": sorted(&assigned.labels),
        })),
        "expire_time": device.expire_time.map(|at| at.to_string()),
        "disconnect_time": device.disconnect_time.map(|at| at.to_string()),
        "disconnect_reason": disconnect_reason(device.disconnect_reason()),
        "last_disconnect": device.last_disconnect.as_ref().map(session_end),
        "agent": Some(&device.agent).filter(|agent| !agent.is_empty()),
        "health": health(device),
        "missing": device.missing,
        "last_seen_time": device.last_seen_time.map(|at| at.to_string()),
        "remote_addr": Some(&device.remote_addr).filter(|address| !address.is_empty()),
    })
}

pub(super) fn session_end(end: &SessionEnd) -> Value {
    json!({
        "time": end.time.map(|at| at.to_string()),
        "last_seen_time": end.last_seen_time.map(|at| at.to_string()),
        "reason": disconnect_reason(end.reason()),
        "message": end.message,
        "node": end.node,
        "epoch": end.epoch,
        "remote_addr": end.remote_addr,
    })
}

/// Describes when, why and where a session has ended.
pub(super) fn last_disconnect(end: &SessionEnd) -> String {
    let at = if end.reason() == rollcall_proto::api::DisconnectReason::NodeLost { "before" } else { "at" };
    let when =
        end.time.map_or_else(|| "at an unknown time".to_owned(), |time| format!("{at} {}", in_seconds(time)));
    let mut text = format!("{when}: {}", end.message);
    text.extend((!end.node.is_empty()).then(|| format!(" (on {})", end.node)));
    text.extend(end.last_seen_time.map(|at| format!("; last sign of life at {}", in_seconds(at))));
    text
}

fn in_seconds(at: prost_types::Timestamp) -> prost_types::Timestamp {
    prost_types::Timestamp { nanos: 0, ..at }
}

/// Formats the time since `at` in one unit, such as `90s` or `3h`.
pub(super) fn age(at: prost_types::Timestamp) -> Option<String> {
    let seconds = SystemTime::try_from(at).ok()?.elapsed().unwrap_or_default().as_secs();
    let units = [(86_400, 'd'), (3_600, 'h'), (60, 'm')];
    let (length, unit) = units.into_iter().find(|(length, _)| seconds >= 2 * length).unwrap_or((1, 's'));
    Some(format!("{}{unit}", seconds / length))
}

/// Returns the name of a disconnect reason without its prefix, or `None` if it is unspecified.
pub(super) fn disconnect_reason(reason: DisconnectReason) -> Option<&'static str> {
    let name = reason.as_str_name().trim_start_matches("DISCONNECT_REASON_");
    (reason != DisconnectReason::Unspecified).then_some(name)
}

/// Describes how a device's record was created and when it expires.
pub(super) fn record(device: &Device) -> String {
    match (device.registered, device.expire_time) {
        (true, _) => "registered by an administrator".to_owned(),
        (false, Some(at)) => format!("created by the device, expires at {at}"),
        (false, None) => "created by the device".to_owned(),
    }
}

fn session(session: &Session) -> Value {
    json!({
        "node": session.node,
        "node_id": session.node_id,
        "epoch": session.epoch,
        "capacity": session.capacity,
        "actions": session.actions,
        "instance": session.instance,
        "incarnation": session.incarnation,
    })
}

pub(super) fn node(node: &Node) -> Value {
    json!({
        "name": node.name,
        "node_id": node.node_id,
        "role": role(node),
        "state": state(node),
        "peer_addr": node.peer_addr,
        "api_addr": node.api_addr,
        "device_addr": node.device_addr,
        "http_addr": node.http_addr,
        "incarnation": node.incarnation,
        "sessions": node.sessions,
        "version": node.version,
        "feature_level": node.feature_level,
        "zone": node.zone,
    })
}

pub(super) fn role(node: &Node) -> &'static str {
    match node.role() {
        NodeRole::Unspecified => "unknown",
        NodeRole::Leader => "leader",
        NodeRole::Voter => "voter",
        NodeRole::Learner => "learner",
    }
}

pub(super) fn state(node: &Node) -> &'static str {
    match node.state() {
        NodeState::Unspecified => "unknown",
        NodeState::Up => "up",
        NodeState::Down => "down",
        NodeState::Draining => "draining",
    }
}

/// Formats a device's labels as `a=1,b=2`, sorted by key.
pub(super) fn labels(device: &Device) -> String {
    let labels: Vec<String> =
        sorted(&device.labels).into_iter().map(|(key, value)| format!("{key}={value}")).collect();
    labels.join(",")
}

/// Sorts a map by key, for stable output.
pub(super) fn sorted(
    map: &std::collections::HashMap<String, String>,
) -> std::collections::BTreeMap<&str, &str> {
    map.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect()
}

/// Converts a failed call to JSON.
pub(super) fn failure(error: &CallError) -> Value {
    json!({
        "outcome": exit::outcome(error),
        "reason": error.reason_name,
        "code": code_name(error.code),
        "message": error.message,
        "device_id": error.device_id,
        "node": error.node,
        "stage": error.stage,
        "error_code": error.error_code,
        "retry_after_s": error.retry_after.map(|pause| pause.as_secs_f64()),
    })
}

/// Returns the JSON field name and value for a payload: a string if it is valid UTF-8, otherwise
/// base64.
pub(super) fn payload(bytes: &[u8]) -> (&'static str, Value) {
    match std::str::from_utf8(bytes) {
        Ok(text) => ("payload", text.into()),
        Err(_) => ("payload_base64", STANDARD.encode(bytes).into()),
    }
}

/// Returns a short preview of a payload: the start of its first line, or its size if it is binary.
pub(super) fn first_line(payload: &[u8]) -> String {
    let Ok(text) = std::str::from_utf8(payload) else { return format!("({} bytes)", payload.len()) };
    let first = text.lines().next().unwrap_or_default();
    let mut shown: String = first.chars().filter(|c| !is_control(*c)).take(TABLE_REPLY_CHARS).collect();
    if first.chars().count() > TABLE_REPLY_CHARS || text.lines().count() > 1 {
        shown.push('…');
    }
    shown
}

/// Parses a duration, clamping it to `TIMEOUT_MAX` so that it fits in clocks and protobuf messages.
pub(super) fn duration(text: &str) -> Result<Duration, humantime::DurationError> {
    match rollcall_transport::duration_text::parse(text) {
        Err(humantime::DurationError::NumberOverflow) => Ok(TIMEOUT_MAX),
        parsed => parsed.map(|duration| duration.min(TIMEOUT_MAX)),
    }
}

/// Converts a duration parsed by [`duration`] to its protobuf form.
pub(super) fn to_proto(duration: Option<Duration>) -> Option<prost_types::Duration> {
    duration.and_then(|duration| duration.try_into().ok())
}

/// Parses `KEY=VALUE`.
pub(super) fn key_value(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err(format!("expected KEY=VALUE, got `{text}`")),
    }
}
