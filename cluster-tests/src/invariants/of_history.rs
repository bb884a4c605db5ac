//! All invariants that need only a journal.

use super::{
    Violation, answers_fit_their_calls, at_most_once, calls_accounted, epochs_rise, frames_match_routes,
    honest_outcomes, no_old_epoch, owner_linearizable, reads_reach_their_index, within_capacity,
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
