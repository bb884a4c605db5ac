//! Decides whether a command that may have run is sent again.
//!
//! Unless the command may restart, a repeat must reach the agent process that received it, while that
//! agent has a record of it. The agent then returns the result, or starts the handler if the command
//! never arrived. An agent discards the record when it stops the handler at its time limit.

use std::time::Duration;

use rollcall_registry::model::{
    device_command::{DeviceCommand, rollout::Rollout},
    ids::{InstanceId, UnixMillis},
};

use crate::limits::COMMAND_REMEMBERED_FOR;

/// Returns until when `command` may be sent, or `None` if it must end with an unknown outcome. `agent`
/// is the device's current agent process, if it remembers commands.
pub(super) fn sendable_until(
    command: &DeviceCommand,
    rollout: Option<&Rollout>,
    agent: Option<InstanceId>,
    now: UnixMillis,
) -> Option<UnixMillis> {
    let request = &command.request;
    if command.attempts == 0 || command.may_restart(rollout) {
        return Some(request.expires_at);
    }
    let earlier = command.last_attempt.as_deref().filter(|earlier| Some(earlier.instance) == agent)?;
    let has_started = earlier.started_at != UnixMillis(0);
    if command.is_withdrawn && !has_started {
        return None;
    }
    // Whichever attempt started the handler had at least this many timeouts left.
    let timeouts = match request.timeout {
        Some(_) if has_started => request.max_attempts.saturating_sub(command.attempts) + 1,
        _ => 1,
    };
    let limit: Duration = request.granted_timeout()?.saturating_mul(timeouts).min(COMMAND_REMEMBERED_FOR);
    // The margin allows for differences between clocks, and for the repeat's time in transit.
    let until = UnixMillis(earlier.first_sent_at.0.saturating_add((limit - limit / 10).as_millis() as u64));
    (now < until).then_some(until.min(request.expires_at))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rollcall_registry::model::{
        device_command::Attempt,
        ids::{AttemptId, DeviceCommandId, Epoch, Incarnation, NodeId},
    };

    use super::*;
    use crate::device_commands::CommandRequest;

    const AGENT: Option<InstanceId> = Some(InstanceId(7));
    const MINUTE: u64 = 60_000;

    /// Returns a command that was sent to `AGENT` in minute 1.
    fn sent(request: CommandRequest, started_at: u64) -> DeviceCommand {
        let request = CommandRequest { group: "g".into(), action: "a".into(), all_devices: true, ..request };
        let request = Arc::new(request.check(UnixMillis(1)).unwrap());
        let attempt = Attempt {
            id: AttemptId(1),
            epoch: Epoch(1),
            node: NodeId(1),
            incarnation: Incarnation(1),
            sent_at: UnixMillis(MINUTE),
            started_at: UnixMillis(started_at),
            instance: InstanceId(7),
            first_sent_at: UnixMillis(MINUTE),
        };
        let new = DeviceCommand::new(DeviceCommandId(1), "d".into(), request);
        DeviceCommand { attempts: 1, last_attempt: Some(Box::new(attempt)), ..new }
    }

    fn is_sent(command: &DeviceCommand, agent: Option<InstanceId>, minute: u64) -> bool {
        sendable_until(command, None, agent, UnixMillis(minute * MINUTE)).is_some()
    }

    #[test]
    fn command_is_repeated_only_to_the_agent_that_remembers_it() {
        let command = sent(CommandRequest::default(), 0);
        assert!(is_sent(&command, AGENT, 30));
        assert!(!is_sent(&command, Some(InstanceId(8)), 2) && !is_sent(&command, None, 2));
        assert!(!is_sent(&command, AGENT, 60), "the agent may have stopped and forgotten the handler");
        assert!(is_sent(&DeviceCommand { attempts: 0, ..command }, None, 600));
    }

    #[test]
    fn running_handler_can_be_joined_for_all_of_its_attempts() {
        let request = || CommandRequest { timeout: Some(Duration::from_secs(60)), ..Default::default() };
        assert!(is_sent(&sent(request(), MINUTE), AGENT, 9));
        assert!(!is_sent(&sent(request(), MINUTE), AGENT, 11) && !is_sent(&sent(request(), 0), AGENT, 2));
    }

    #[test]
    fn idempotent_command_restarts_unless_it_is_cancelled() {
        let command =
            |started_at| sent(CommandRequest { idempotent: true, ..Default::default() }, started_at);
        let withdrawn = |started_at| DeviceCommand { is_withdrawn: true, ..command(started_at) };
        assert!(is_sent(&command(0), None, 600));
        assert!(!is_sent(&withdrawn(MINUTE), Some(InstanceId(8)), 2) && !is_sent(&withdrawn(0), AGENT, 2));
        assert!(is_sent(&withdrawn(MINUTE), AGENT, 2));
    }
}
