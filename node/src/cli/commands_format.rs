//! Formats device commands as text and JSON.

use rollcall_proto::{
    api::{Command, CountCommandsResponse, Outcome, SendCommandResponse, command::Result as StoredResult},
    client::CallError,
};
use serde_json::{Value, json};

use super::{format, invoke};

/// Stands for the contents of a command that the node has omitted.
pub(super) const REDACTED: &str = "(hidden: needs the permission `invoke`)";

/// The name of a command's state, without its prefix.
pub(super) fn state(command: &Command) -> &'static str {
    command.state().as_str_name().trim_start_matches("COMMAND_STATE_")
}

pub(super) fn attempts(command: &Command) -> String {
    format!("{}/{}", command.attempts, command.max_attempts)
}

pub(super) fn time(at: Option<prost_types::Timestamp>) -> String {
    at.map(|at| at.to_string()).unwrap_or_default()
}

/// Returns a preview of the command's reply, its failure, or the policy rule that delays its
/// delivery.
pub(super) fn answer(command: &Command) -> String {
    match &command.result {
        _ if !command.held_by.is_empty() => format!("held back by rule `{}`", command.held_by),
        _ if command.sender_revoked => format!("held back because {} is revoked", command.sender),
        Some(StoredResult::Response(_)) if command.redacted => REDACTED.to_owned(),
        Some(StoredResult::Response(response)) if command.reply_truncated => {
            format!("(truncated) {}", format::first_line(&response.payload))
        }
        Some(StoredResult::Response(response)) => format::first_line(&response.payload),
        Some(StoredResult::Failure(failure)) => {
            let error = CallError::from(failure.clone());
            let outcome = if failure.outcome() == Outcome::Unknown { " (outcome UNKNOWN)" } else { "" };
            format!(
                "{}{outcome}: {}",
                error.reason_name,
                if command.redacted { REDACTED } else { &error.message }
            )
        }
        None => String::new(),
    }
}

/// Summarises how many devices of a group were sent a command and how many were skipped.
pub(super) fn count_in_words(
    SendCommandResponse { commands, key, refused, .. }: &SendCommandResponse,
) -> String {
    let refused = match refused {
        0 => String::new(),
        _ => format!(
            "; skipped {refused} devices that have too many pending commands, or another command with \
             this key"
        ),
    };
    format!("{commands} commands with key {key}{refused}")
}

/// Pairs each state's name with its count.
pub(super) fn counts_by_state(counts: &CountCommandsResponse) -> [(&'static str, u64); 7] {
    [
        ("queued", counts.queued),
        ("sent", counts.sent),
        ("running", counts.running),
        ("succeeded", counts.succeeded),
        ("failed", counts.failed),
        ("expired", counts.expired),
        ("cancelled", counts.cancelled),
    ]
}

pub(super) fn counts_as_json(counts: &CountCommandsResponse) -> Value {
    counts_by_state(counts).into_iter().collect()
}

pub(super) fn in_words(command: &Command) -> String {
    let Command { command_id, device_id, action, .. } = command;
    let line = format!(
        "{command_id:<16}  {:<10}  {device_id:<24}  {action}  {}",
        state(command).to_lowercase(),
        answer(command)
    );
    line.trim_end().to_owned()
}

pub(super) fn as_json(command: &Command) -> Value {
    let time = |at: Option<prost_types::Timestamp>| at.map(|at| at.to_string());
    let (response, failure) = match &command.result {
        Some(StoredResult::Response(response)) => (Some(invoke::as_json(response)), None),
        Some(StoredResult::Failure(failure)) => {
            (None, Some(format::failure(&CallError::from(failure.clone()))))
        }
        None => (None, None),
    };
    json!({
        "command_id": command.command_id,
        "namespace": command.namespace,
        "group": command.group,
        "device_id": command.device_id,
        "action": command.action,
        "key": command.key,
        "state": state(command),
        "sender": command.sender,
        "sender_revoked": command.sender_revoked,
        "idempotent": command.idempotent,
        "rollout_id": Some(&command.rollout_id).filter(|id| !id.is_empty()),
        "cancel_requested": command.cancel_requested,
        "reply_truncated": command.reply_truncated,
        "held_by": Some(&command.held_by).filter(|rule| !rule.is_empty()),
        "attempts": command.attempts,
        "max_attempts": command.max_attempts,
        "create_time": time(command.create_time),
        "send_time": time(command.send_time),
        "start_time": time(command.start_time),
        "end_time": time(command.end_time),
        "expire_time": time(command.expire_time),
        "response": response,
        "failure": failure,
        "redacted": command.redacted,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_lists_both_causes_of_refused_commands() {
        let sent = |refused| SendCommandResponse {
            key: "update-7".to_owned(),
            commands: 5,
            refused,
            ..SendCommandResponse::default()
        };
        assert_eq!(count_in_words(&sent(0)), "5 commands with key update-7");
        let summary = count_in_words(&sent(2));
        assert!(
            ["2 devices", "too many", "another command"].iter().all(|part| summary.contains(part)),
            "{summary}"
        );
    }
}
