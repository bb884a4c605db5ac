//! A bad update reaches no more devices than its first wave, and a good one reaches all.

use std::collections::{BTreeSet, HashSet};

use rollcall_proto::api::{Command, RolloutState};

use super::Violation;
use crate::history::{Execution, RolloutRecord, Update};

/// Checks that a bad update has paused, and has started on no more devices than its first wave has.
pub fn bad_rollouts_stop(
    rollouts: &[RolloutRecord],
    reports: &[Command],
    executions: &[Execution],
) -> Vec<Violation> {
    let bad = rollouts.iter().filter(|rollout| rollout.update == Update::Bad);
    bad.filter_map(|rollout| {
        let reached = reached(rollout, reports, executions);
        let holds = rollout.report.state() == RolloutState::Paused && reached.len() <= rollout.first_wave;
        (!holds).then(|| Violation::of("bad_rollouts_stop", format!("started on {reached:?}: {rollout:?}")))
    })
    .collect()
}

/// Checks that a good update has completed, and has succeeded on all of its devices.
pub fn good_rollouts_complete(
    rollouts: &[RolloutRecord],
    reports: &[Command],
    executions: &[Execution],
) -> Vec<Violation> {
    let good = rollouts.iter().filter(|rollout| rollout.update == Update::Good);
    good.filter_map(|rollout| {
        let reached = reached(rollout, reports, executions);
        let holds = rollout.report.state() == RolloutState::Completed
            && rollout.report.succeeded == rollout.devices as u64
            && reached.len() == rollout.devices;
        (!holds)
            .then(|| Violation::of("good_rollouts_complete", format!("started on {reached:?}: {rollout:?}")))
    })
    .collect()
}

/// Returns the devices that started a command of `rollout`.
fn reached<'a>(
    rollout: &RolloutRecord,
    reports: &[Command],
    executions: &'a [Execution],
) -> BTreeSet<&'a str> {
    let commands = reports.iter().filter(|command| command.key == rollout.report.key);
    let ids: HashSet<&str> = commands.map(|command| &*command.command_id).collect();
    let runs =
        executions.iter().filter(|execution| execution.command_id().is_some_and(|id| ids.contains(id)));
    runs.map(|execution| &*execution.device_id).collect()
}

#[cfg(test)]
mod tests {
    use rollcall_proto::api::{CommandState, Rollout};

    use super::*;
    use crate::invariants::testing::{command, command_execution, ms};

    /// Checks a rollout to three devices, with a first wave of one, that has started on `reached`.
    fn violations(update: Update, state: RolloutState, succeeded: u64, reached: u64) -> Vec<&'static str> {
        let report = Rollout { key: "v2".into(), state: state.into(), succeeded, ..Rollout::default() };
        let rollouts = [RolloutRecord { update, devices: 3, first_wave: 1, active: ms(0)..ms(9), report }];
        let reports = [0, 1, 2].map(|id| Command { key: "v2".into(), ..command(id, CommandState::Sent) });
        let run = |id| Execution { device_id: format!("d{id}"), ..command_execution(id, 0, 1) };
        // Command 9 does not belong to the rollout.
        let runs: Vec<_> = (0..reached).chain([9]).map(run).collect();
        let found =
            [bad_rollouts_stop, good_rollouts_complete].map(|check| check(&rollouts, &reports, &runs));
        found.concat().iter().map(|violation| violation.invariant).collect()
    }

    #[test]
    fn detects_bad_update_that_passes_its_wave_or_does_not_pause() {
        assert!(violations(Update::Bad, RolloutState::Paused, 0, 1).is_empty());
        assert_eq!(violations(Update::Bad, RolloutState::Paused, 0, 2), ["bad_rollouts_stop"]);
        assert_eq!(violations(Update::Bad, RolloutState::Running, 0, 1), ["bad_rollouts_stop"]);
    }

    #[test]
    fn detects_good_update_that_stalls_or_skips_a_device() {
        assert!(violations(Update::Good, RolloutState::Completed, 3, 3).is_empty());
        assert_eq!(violations(Update::Good, RolloutState::Running, 3, 3), ["good_rollouts_complete"]);
        assert_eq!(violations(Update::Good, RolloutState::Completed, 2, 3), ["good_rollouts_complete"]);
        assert_eq!(violations(Update::Good, RolloutState::Completed, 3, 2), ["good_rollouts_complete"]);
    }
}
