//! Conversions between device commands and their protobuf messages.

use std::time::Duration;

use prost::Message;
use rollcall_proto::api::{self, command::Result as KeptResult};
use rollcall_registry::model::{
    device_command::{DeviceCommand, DeviceCommandResult, DeviceCommandState},
    ids::UnixMillis,
};
use rollcall_router::{Failure, Outcome, Reason};

use crate::{
    access::{CallScope, Identity},
    api::{error::status, grpc::convert::timestamp},
    calls::policy::CommandRules,
    device_commands::{DeviceCommands, TRUNCATED_KEY},
};

/// Returns whether `who` may send this command, and therefore cancel it and see its contents.
pub(super) fn may_send(who: &Identity, command: &DeviceCommand) -> bool {
    let request = &command.request;
    who.may_invoke(&CallScope {
        namespace: &request.namespace,
        group: &request.group,
        action: &request.action,
        device: Some(&command.device),
    })
}

/// Converts a command to its API message for `who`, which includes the result but not the payload.
pub(super) fn command(
    known: &DeviceCommand,
    rules: &CommandRules,
    commands: &DeviceCommands,
    who: &Identity,
) -> api::Command {
    let result = result(known);
    let reply_truncated =
        matches!(&result, Some(KeptResult::Response(reply)) if reply.metadata.contains_key(TRUNCATED_KEY));
    let request = &known.request;
    let redacted = !may_send(who, known);
    // If `attempts` is 0, the last attempt never reached the device, so its times are omitted.
    let sent = known.last_attempt.as_ref().filter(|_| known.attempts > 0);
    api::Command {
        command_id: known.id.to_string(),
        namespace: request.namespace.to_string(),
        group: request.group.to_string(),
        device_id: known.device.to_string(),
        action: request.action.to_string(),
        key: request.key.to_string(),
        state: state(known.state) as i32,
        attempts: known.attempts,
        max_attempts: request.max_attempts,
        create_time: time(request.created_at),
        send_time: sent.and_then(|attempt| time(attempt.sent_at)),
        start_time: sent.and_then(|attempt| time(attempt.started_at)),
        end_time: time(known.ended_at),
        expire_time: time(request.expires_at),
        result: if redacted { result.map(redact) } else { result },
        redacted,
        reply_truncated,
        sender: request.sender.to_string(),
        sender_revoked: !known.state.has_ended() && commands.is_revoked(request),
        idempotent: request.is_idempotent(),
        rollout_id: request.rollout().map(|id| id.to_string()).unwrap_or_default(),
        cancel_requested: known.is_withdrawn,
        held_by: rules.held_by(known).unwrap_or_default().to_owned(),
    }
}

/// Removes the parts of a result that a handler wrote.
fn redact(result: KeptResult) -> KeptResult {
    match result {
        KeptResult::Response(response) => KeptResult::Response(api::InvokeResponse {
            payload: Default::default(),
            content_type: String::new(),
            metadata: Default::default(),
            ..response
        }),
        KeptResult::Failure(failure) => {
            KeptResult::Failure(api::Failure { message: String::new(), ..failure })
        }
    }
}

pub(super) fn time(at: UnixMillis) -> Option<prost_types::Timestamp> {
    timestamp(Duration::from_millis(at.0))
}

fn result(known: &DeviceCommand) -> Option<KeptResult> {
    // A result that cannot be decoded was written by a newer version, and is omitted.
    match known.result.as_deref() {
        Some(DeviceCommandResult::Response(message)) => {
            api::InvokeResponse::decode(message.clone()).ok().map(KeptResult::Response)
        }
        Some(DeviceCommandResult::Failure(message)) => {
            api::Failure::decode(message.clone()).ok().map(KeptResult::Failure)
        }
        None if known.state == DeviceCommandState::Unanswered => {
            let message = "the command may have run, but no result was stored: its node or device was lost, or the \
                 cluster was restored from a backup";
            let failure = Failure::new(Reason::HolderUnreachable, Outcome::Unknown, message);
            Some(KeptResult::Failure(status::to_proto(failure.on_device(known.device.clone()))))
        }
        None => None,
    }
}

/// Converts a stored state to its API value.
pub(super) fn state(state: DeviceCommandState) -> api::CommandState {
    match state {
        DeviceCommandState::Queued => api::CommandState::Queued,
        DeviceCommandState::Sent => api::CommandState::Sent,
        DeviceCommandState::Running => api::CommandState::Running,
        DeviceCommandState::Succeeded => api::CommandState::Succeeded,
        DeviceCommandState::Failed | DeviceCommandState::Unanswered => api::CommandState::Failed,
        DeviceCommandState::Expired => api::CommandState::Expired,
        DeviceCommandState::Cancelled => api::CommandState::Cancelled,
    }
}

/// Returns the stored states that an API state covers (none for `Unspecified`).
pub(super) fn states(state: api::CommandState) -> &'static [DeviceCommandState] {
    match state {
        api::CommandState::Unspecified => &[],
        api::CommandState::Queued => &[DeviceCommandState::Queued],
        api::CommandState::Sent => &[DeviceCommandState::Sent],
        api::CommandState::Running => &[DeviceCommandState::Running],
        api::CommandState::Succeeded => &[DeviceCommandState::Succeeded],
        api::CommandState::Failed => &[DeviceCommandState::Failed, DeviceCommandState::Unanswered],
        api::CommandState::Expired => &[DeviceCommandState::Expired],
        api::CommandState::Cancelled => &[DeviceCommandState::Cancelled],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_state_round_trips() {
        for number in 1..=7 {
            let named = api::CommandState::try_from(number).expect("state number should be valid");
            assert!(!states(named).is_empty());
            assert!(states(named).iter().all(|found| state(*found) == named), "{named:?}");
        }
        assert!(api::CommandState::try_from(8).is_err(), "extend the range above to cover the new state");
    }
}
