//! A device runs its commands one at a time, in the order in which they were sent.

use std::collections::HashMap;

use rollcall_proto::api::Command;

use super::Violation;
use crate::history::Execution;

const NAME: &str = "commands_run_in_order";

/// Checks commands that are not `concurrent`. The first reports of a device's commands must be in the
/// order of sending, and `executions` in the order of their start. A command of a rollout may be
/// overtaken while it waits for its wave, but must not overlap with another command either.
pub fn commands_run_in_order(reports: &[Command], executions: &[Execution]) -> Vec<Violation> {
    let mut positions: HashMap<&str, usize> = HashMap::new();
    for (position, command) in reports.iter().enumerate().filter(|(_, it)| it.rollout_id.is_empty()) {
        positions.entry(&command.command_id).or_insert(position);
    }
    let mut previous: HashMap<&str, &Execution> = HashMap::new();
    let mut furthest: HashMap<&str, (usize, &Execution)> = HashMap::new();
    let mut found = Vec::new();
    for execution in executions {
        let Some(id) = execution.command_id() else { continue };
        if let Some(other) = previous.insert(&execution.device_id, execution)
            && other.ended_at.is_none_or(|end| end > execution.started_at)
        {
            found.push(Violation::of(NAME, format!("{execution:?} started during {other:?}")));
        }
        let Some(&position) = positions.get(id) else { continue };
        match furthest.get(&*execution.device_id) {
            Some((later, other)) if *later > position => {
                found.push(Violation::of(NAME, format!("{execution:?} was overtaken by {other:?}")));
            }
            _ => drop(furthest.insert(&execution.device_id, (position, execution))),
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use rollcall_proto::api::CommandState::Succeeded;

    use super::*;
    use crate::invariants::testing::{command, command_execution, execution};

    #[test]
    fn accepts_consecutive_commands_beside_calls_and_other_devices() {
        let elsewhere = Execution { device_id: "other".into(), ..command_execution(3, 1, 9) };
        let runs =
            [command_execution(1, 0, 5), elsewhere, execution("call", 1, 2, 9), command_execution(2, 5, 6)];
        assert_eq!(commands_run_in_order(&[1, 2, 3].map(|id| command(id, Succeeded)), &runs), []);
    }

    #[test]
    fn detects_overlap() {
        let reports = [command(1, Succeeded), Command { rollout_id: "7".into(), ..command(2, Succeeded) }];
        let second = command_execution(2, 4, 6);
        assert_eq!(commands_run_in_order(&reports, &[command_execution(1, 0, 5), second.clone()]).len(), 1);
        let unfinished = Execution { ended_at: None, ..command_execution(1, 0, 0) };
        assert_eq!(commands_run_in_order(&reports, &[unfinished, second]).len(), 1);
    }

    #[test]
    fn detects_overtaking_except_of_a_rollout() {
        let runs = [command_execution(2, 0, 1), command_execution(1, 2, 3)];
        assert_eq!(commands_run_in_order(&[command(1, Succeeded), command(2, Succeeded)], &runs).len(), 1);
        let in_rollout = Command { rollout_id: "7".into(), ..command(1, Succeeded) };
        assert_eq!(commands_run_in_order(&[in_rollout, command(2, Succeeded)], &runs), []);
    }
}
