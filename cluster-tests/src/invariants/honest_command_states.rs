//! Every reported state of a device command agrees with what its device did.

use std::collections::HashSet;

use rollcall_proto::api::{Command, CommandState, Outcome, command};

use super::Violation;
use crate::history::Execution;

const NAME: &str = "honest_command_states";

/// Compares each report with the executions of the whole run, so that a command must not start after
/// it was reported as expired either. Also detects an execution of a command that was never reported.
pub fn honest_command_states(reports: &[Command], executions: &[Execution]) -> Vec<Violation> {
    let started: HashSet<_> = executions.iter().filter_map(command_and_device).collect();
    let reported: HashSet<_> = reports.iter().map(|it| (&*it.command_id, &*it.device_id)).collect();
    let mut found = Vec::new();
    for command in reports {
        let has_started = started.contains(&(&*command.command_id, &*command.device_id));
        if claims_start(command).is_some_and(|claim| claim != has_started) {
            let fact = if has_started { "started" } else { "never started" };
            found.push(Violation::of(NAME, format!("the handler {fact}: {command:?}")));
        }
    }
    for (id, device) in started.difference(&reported) {
        found.push(Violation::of(NAME, format!("{device} ran command {id}, which was never reported")));
    }
    found.sort();
    found.dedup();
    found
}

fn command_and_device(execution: &Execution) -> Option<(&str, &str)> {
    Some((execution.command_id()?, &execution.device_id))
}

/// Returns whether the handler starts according to `command`, or `None` if the report leaves it open.
fn claims_start(command: &Command) -> Option<bool> {
    match (command.state(), &command.result) {
        (CommandState::Running | CommandState::Succeeded, _) => Some(true),
        // A command that may have run when its TTL passes fails with the outcome `UNKNOWN` instead.
        (CommandState::Expired, _) => Some(false),
        (CommandState::Cancelled, _) if command.attempts == 0 => Some(false),
        (CommandState::Failed, Some(command::Result::Failure(failure))) => match failure.outcome() {
            Outcome::Executed => Some(true),
            Outcome::NotExecuted => Some(false),
            Outcome::Unknown | Outcome::Unspecified => None,
        },
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use rollcall_proto::api::Failure;

    use super::*;
    use crate::invariants::testing::{command, command_execution};

    /// Returns the number of violations if the handler started, and if it did not.
    fn violations(report: Command) -> (usize, usize) {
        let reports = [report];
        let if_started = honest_command_states(&reports, &[command_execution(1, 0, 1)]);
        (if_started.len(), honest_command_states(&reports, &[]).len())
    }

    fn failed(outcome: Outcome) -> Command {
        let failure = Failure { outcome: outcome.into(), ..Failure::default() };
        Command { result: Some(command::Result::Failure(failure)), ..command(1, CommandState::Failed) }
    }

    #[test]
    fn detects_result_without_execution() {
        assert_eq!(violations(command(1, CommandState::Succeeded)), (0, 1));
        assert_eq!(violations(command(1, CommandState::Running)), (0, 1));
        assert_eq!(violations(failed(Outcome::Executed)), (0, 1));
    }

    #[test]
    fn detects_execution_of_command_that_was_reported_as_unsent() {
        assert_eq!(violations(command(1, CommandState::Expired)), (1, 0));
        assert_eq!(violations(Command { attempts: 0, ..command(1, CommandState::Cancelled) }), (1, 0));
        assert_eq!(violations(failed(Outcome::NotExecuted)), (1, 0));
    }

    #[test]
    fn accepts_either_history_if_the_outcome_is_open() {
        assert_eq!(violations(failed(Outcome::Unknown)), (0, 0));
        assert_eq!(violations(command(1, CommandState::Cancelled)), (0, 0));
    }

    #[test]
    fn detects_execution_on_another_device() {
        let elsewhere = Command { device_id: "other".into(), ..command(1, CommandState::Queued) };
        assert_eq!(violations(elsewhere), (1, 0));
    }
}
