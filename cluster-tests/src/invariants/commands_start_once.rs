//! A device command that is not idempotent starts at most once, in all processes of its device.

use std::collections::{BTreeMap, HashMap};

use rollcall_proto::api::Command;

use super::Violation;
use crate::history::Execution;

const NAME: &str = "commands_start_once";

/// Counts the executions by device and key, so that it also detects a repeated request that was
/// stored as a second command.
pub fn commands_start_once(reports: &[Command], executions: &[Execution]) -> Vec<Violation> {
    let once = reports.iter().filter(|command| !command.idempotent);
    let keys: HashMap<&str, &str> = once.map(|command| (&*command.command_id, &*command.key)).collect();
    let mut by_key: BTreeMap<(&str, &str), Vec<&Execution>> = BTreeMap::new();
    for execution in executions {
        if let Some(key) = execution.command_id().and_then(|id| keys.get(id)) {
            by_key.entry((&execution.device_id, key)).or_default().push(execution);
        }
    }
    by_key
        .into_iter()
        .filter(|(_, runs)| runs.len() > 1)
        .map(|((_, key), runs)| Violation::of(NAME, format!("{key} started {} times: {runs:?}", runs.len())))
        .collect()
}

#[cfg(test)]
mod tests {
    use rollcall_proto::api::CommandState::Succeeded;

    use super::*;
    use crate::invariants::testing::{command, command_execution};

    #[test]
    fn detects_restart_in_another_process_unless_idempotent() {
        let runs = [command_execution(1, 0, 1), Execution { process: 1, ..command_execution(1, 5, 6) }];
        assert_eq!(commands_start_once(&[command(1, Succeeded)], &runs[..1]), []);
        assert_eq!(commands_start_once(&[command(1, Succeeded)], &runs).len(), 1);
        assert_eq!(commands_start_once(&[Command { idempotent: true, ..command(1, Succeeded) }], &runs), []);
    }

    #[test]
    fn detects_two_commands_for_one_key() {
        let runs = [command_execution(1, 0, 1), command_execution(2, 5, 6)];
        let (first, second) = (command(1, Succeeded), command(2, Succeeded));
        assert_eq!(commands_start_once(&[first.clone(), second.clone()], &runs), []);
        let duplicate = Command { key: first.key.clone(), ..second };
        assert_eq!(commands_start_once(&[first, duplicate], &runs).len(), 1);
    }
}
