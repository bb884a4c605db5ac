//! `rollcall devices status`: shows a device's current session, its recent connections and its
//! recent failed calls.

use std::time::{Duration, SystemTime};

use clap::Args;
use prost_types::Timestamp;
use rollcall_proto::api::{
    Device, DeviceHealth, FailedCall, GetDeviceStatusRequest, GetDeviceStatusResponse, PastConnection,
    SessionState, SessionStatus,
};
use serde_json::{Value, json};

use super::{
    CliError,
    devices::Common,
    format,
    output::{self, Format},
};

/// Arguments of `rollcall devices status`.
#[derive(Debug, Args)]
pub struct DeviceStatus {
    /// Id of the device
    device: String,
    #[command(flatten)]
    common: Common,
}

impl DeviceStatus {
    pub(super) async fn run(self) -> Result<(), CliError> {
        let form = self.common.form();
        let mut client = self.common.client().await?;
        let request = GetDeviceStatusRequest { namespace: self.common.namespace, device_id: self.device };
        let status = client.get_device_status(request).await?.into_inner();
        match form {
            Format::Json => output::print_json(&as_json(&status))?,
            Format::Text => output::print(&in_words(&status))?,
        }
        Ok(())
    }
}

fn state(session: &SessionStatus) -> &'static str {
    match session.state() {
        SessionState::Unspecified => "unknown",
        SessionState::Ready => "ready",
        SessionState::Ejected => "ejected",
        SessionState::Silent => "silent",
        SessionState::Detached => "detached",
        SessionState::Unsubscribed => "unsubscribed",
    }
}

fn heartbeat(session: &SessionStatus) -> Option<Duration> {
    session.heartbeat_interval?.try_into().ok()
}

fn as_json(status: &GetDeviceStatusResponse) -> Value {
    let time = |at: Option<Timestamp>| at.map(|at| at.to_string());
    let session = |session: &SessionStatus| {
        json!({
            "node": session.node,
            "epoch": session.epoch,
            "remote_addr": session.remote_addr,
            "state": state(session),
            "connect_time": time(session.connect_time),
            "heard_time": time(session.heard_time),
            "transport": session.transport,
            "failing_action": Some(&session.failing_action).filter(|action| !action.is_empty()),
            "running": session.running,
            "waiting": session.waiting,
            "capacity": session.capacity,
            "heartbeat_s": heartbeat(session).map(|interval| interval.as_secs_f64()),
        })
    };
    let connection = |connection: &PastConnection| {
        let mut value = format::session_end(&connection.end.clone().unwrap_or_default());
        value["connect_time"] = json!(time(connection.connect_time));
        value
    };
    let unanswered = status.unanswered.iter().map(|it| json!({"node": it.node, "problem": it.problem}));
    json!({
        "device": status.device.as_ref().map(format::device),
        "session": status.session.as_ref().map(session),
        "last_end": status.last_end.as_ref().map(format::session_end),
        "failed_calls": status.failed_calls.iter().map(failed_call_json).collect::<Vec<_>>(),
        "connections": status.connections.iter().map(connection).collect::<Vec<_>>(),
        "takeovers": status.takeovers,
        "unanswered": unanswered.collect::<Vec<_>>(),
        "clock": time(status.clock),
        "index": status.index,
        "cluster_id": status.cluster_id,
    })
}

pub(super) fn failed_call_json(call: &FailedCall) -> Value {
    let failure = call.failure.clone().unwrap_or_default();
    json!({
        "time": call.time.map(|at| at.to_string()),
        "caller": call.caller,
        "namespace": call.namespace,
        "group": call.group,
        "action": call.action,
        "device_id": failure.device_id,
        "request_id": call.request_id,
        "took_s": call.took.and_then(|took| Duration::try_from(took).ok()).map(|took| took.as_secs_f64()),
        "node": call.node,
        "reason": failure.reason().as_str_name().trim_start_matches("REASON_"),
        "outcome": failure.outcome().as_str_name().trim_start_matches("OUTCOME_"),
        "rule": failure.rule,
        "message": failure.message,
    })
}

/// Names the device's health.
fn health(device: &Device) -> String {
    match device.health() {
        DeviceHealth::Unspecified if device.session.is_some() => {
            "unknown (no details from its node)".to_owned()
        }
        DeviceHealth::Unspecified => if device.enabled { "offline" } else { "disabled" }.to_owned(),
        health => health.as_str_name().trim_start_matches("DEVICE_HEALTH_").to_lowercase(),
    }
}

fn in_words(status: &GetDeviceStatusResponse) -> String {
    let ago = |at: Option<Timestamp>| ago(at, status.clock);
    let device = status.device.clone().unwrap_or_default();
    let mut facts = vec![("device", device.device_id.clone()), ("health", health(&device))];
    facts.extend((!device.agent.is_empty()).then(|| ("agent", device.agent.clone())));
    facts.extend(device.missing.then(|| ("missing", "until it connects or is dismissed".to_owned())));
    if let Some(session) = &status.session {
        facts.extend(
            (!session.failing_action.is_empty()).then(|| ("failing action", session.failing_action.clone())),
        );
        facts.extend([
            ("node", session.node.clone()),
            ("address", session.remote_addr.clone()),
            ("connected", ago(session.connect_time)),
            ("last seen", ago(session.heard_time)),
            ("calls", format!("{} of {}, {} waiting", session.running, session.capacity, session.waiting)),
        ]);
        facts.extend((!session.transport.is_empty()).then(|| ("transport", session.transport.clone())));
        facts.extend(
            heartbeat(session)
                .map(|interval| ("heartbeat", humantime::format_duration(interval).to_string())),
        );
    }
    if let Some(end) = &status.last_end {
        facts.push(("last session", format!("ended {}, {}", ago(end.time), format::last_disconnect(end))));
    }
    if status.takeovers > 0 {
        facts.push(("takeovers", format!("{} by other agent processes with this id", status.takeovers)));
    }
    facts.extend(status.unanswered.iter().map(|node| ("note", node.problem.clone())));
    let mut sections = vec![output::facts(facts)];
    let connection_row = |connection: &PastConnection| {
        let end = connection.end.clone().unwrap_or_default();
        let lasted =
            between(connection.connect_time, end.time).map(|it| humantime::format_duration(it).to_string());
        [ago(end.time), lasted.unwrap_or_default(), end.node, end.remote_addr, end.message]
    };
    if !status.connections.is_empty() {
        let header = ["connection ended", "after", "node", "address", "why"];
        sections.push(output::table(header, status.connections.iter().map(connection_row)));
    }
    let row = |call: &FailedCall| {
        let failure = call.failure.clone().unwrap_or_default();
        let reason = failure.reason().as_str_name().trim_start_matches("REASON_").to_owned();
        [
            ago(call.time),
            call.caller.clone(),
            call.action.clone(),
            reason,
            failure.message,
            call.request_id.clone(),
        ]
    };
    if !status.failed_calls.is_empty() {
        let header = ["failed", "caller", "action", "reason", "message", "request"];
        sections.push(output::table(header, status.failed_calls.iter().map(row)));
    }
    sections.join("\n\n")
}

/// Returns the time from `start` to `end` in whole seconds, or zero if it is negative.
fn between(start: Option<Timestamp>, end: Option<Timestamp>) -> Option<Duration> {
    let [start, end] = [start?, end?].map(|time| SystemTime::try_from(time).ok());
    Some(Duration::from_secs(end?.duration_since(start?).unwrap_or_default().as_secs()))
}

/// Formats the time from `at` to `now` in whole seconds, such as `5s ago`.
pub(super) fn ago(at: Option<Timestamp>, now: Option<Timestamp>) -> String {
    match between(at, now) {
        None => "at an unknown time".to_owned(),
        Some(Duration::ZERO) => "just now".to_owned(),
        Some(age) => format!("{} ago", humantime::format_duration(age)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_are_formatted_as_relative_times() {
        let at = |seconds| Some(Timestamp { seconds, nanos: 0 });
        assert_eq!(ago(at(100), at(100)), "just now");
        assert_eq!(ago(at(100), at(3_765)), "1h 1m 5s ago");
        assert_eq!(
            ago(at(100), at(90)),
            "just now",
            "future timestamp should be treated as the current time"
        );
        assert_eq!(ago(None, at(1)), "at an unknown time");
    }
}
