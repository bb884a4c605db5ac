//! After healing, every acknowledged device command is still stored, has ended and keeps its reply.

use std::collections::HashMap;

use rollcall_proto::api::{Command, CommandState};

use super::Violation;

const NAME: &str = "commands_end";

/// Compares the `reports` of a run with the commands that are `stored` at its end.
pub fn commands_end(reports: &[Command], stored: &[Command]) -> Vec<Violation> {
    let is_open = |command: &&Command| {
        matches!(command.state(), CommandState::Queued | CommandState::Sent | CommandState::Running)
    };
    let open = stored.iter().filter(is_open);
    let mut found: Vec<_> = open.map(|it| Violation::of(NAME, format!("has not ended: {it:?}"))).collect();
    let stored: HashMap<_, _> = stored.iter().map(|command| (&command.command_id, command)).collect();
    for report in reports {
        match stored.get(&report.command_id) {
            None => found.push(Violation::of(NAME, format!("is no longer stored: {report:?}"))),
            Some(last) if report.state() == CommandState::Succeeded && last.state() != report.state() => {
                found.push(Violation::of(NAME, format!("had succeeded earlier: {last:?}")));
            }
            Some(_) => {}
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use rollcall_proto::api::CommandState::{Cancelled, Expired, Failed, Queued, Running, Sent, Succeeded};

    use super::*;
    use crate::invariants::testing::command;

    #[test]
    fn detects_command_that_has_not_ended() {
        let violations = |state| commands_end(&[command(1, Queued)], &[command(1, state)]).len();
        assert_eq!([Queued, Sent, Running].map(violations), [1; 3]);
        assert_eq!([Succeeded, Failed, Expired, Cancelled].map(violations), [0; 4]);
    }

    #[test]
    fn detects_lost_command_and_lost_reply() {
        assert_eq!(commands_end(&[command(1, Queued)], &[]).len(), 1);
        assert_eq!(commands_end(&[command(1, Succeeded)], &[command(1, Failed)]).len(), 1);
    }
}
