//! All invariants that need only a journal.

use super::{
    Violation, answers_fit_their_calls, at_most_once, bad_rollouts_stop, calls_accounted,
    commands_run_in_order, commands_start_once, epochs_rise, frames_match_routes, good_rollouts_complete,
    honest_command_states, honest_outcomes, no_old_epoch, owner_linearizable, reads_reach_their_index,
    within_capacity,
};
use crate::history::Journal;

/// Checks all invariants that need only a journal. `capacity` is the number of calls that each
/// device may run concurrently. Call this after all callers have stopped.
pub fn of_history(journal: &Journal, capacity: usize) -> Vec<Violation> {
    let (calls, executions, owners) = (journal.calls(), journal.executions(), journal.owners());
    let replicas = journal.replicas();
    [
        calls_accounted(&calls),
        answers_fit_their_calls(&calls, &executions),
        at_most_once(&calls, &executions),
        honest_outcomes(&calls, &executions),
        within_capacity(&executions, capacity),
        no_old_epoch(&executions, &owners),
        epochs_rise(&owners),
        owner_linearizable(&owners),
        frames_match_routes(&calls, &replicas),
        reads_reach_their_index(&replicas),
    ]
    .concat()
}

/// Checks the invariants of device commands and rollouts that need only a journal. Call this after
/// the final state of every command and rollout has been recorded.
pub fn of_commands(journal: &Journal) -> Vec<Violation> {
    let (reports, rollouts, executions) = (journal.commands(), journal.rollouts(), journal.executions());
    [
        commands_start_once(&reports, &executions),
        honest_command_states(&reports, &executions),
        commands_run_in_order(&reports, &executions),
        bad_rollouts_stop(&rollouts, &reports, &executions),
        good_rollouts_complete(&rollouts, &reports, &executions),
    ]
    .concat()
}
