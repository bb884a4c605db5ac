//! Invariants that every history must satisfy, regardless of the injected fault.
//!
//! Each check is a function from recorded observations to a list of [`Violation`]s, and is
//! independent of the binaries under test. Its unit tests include a history that violates it.

pub mod acknowledged_opens_kept;
pub(crate) mod acknowledged_opens_synced;
mod answers_fit_their_calls;
pub mod at_most_once;
mod calls_accounted;
mod commands_end;
mod commands_run_in_order;
mod commands_start_once;
pub mod epochs_rise;
pub mod fenced_delivers_nothing;
mod frames_match_routes;
mod honest_command_states;
mod honest_outcomes;
pub mod no_cross_talk;
mod no_old_epoch;
mod no_session_repaired;
pub mod of_history;
pub mod one_voter_change_at_a_time;
pub(crate) mod outcomes_counted;
pub mod owner_linearizable;
pub mod reads_reach_their_index;
pub(crate) mod registry_is_sound;
pub mod replicas_equal;
mod rollouts_follow_results;
pub(crate) mod sessions_held_once;
mod streams_intact;
pub(crate) mod tables_empty;
#[cfg(test)]
mod testing;
pub mod within_capacity;

use std::fmt;

pub use self::{
    acknowledged_opens_kept::{SessionView, acknowledged_opens_kept},
    acknowledged_opens_synced::acknowledged_opens_synced,
    answers_fit_their_calls::answers_fit_their_calls,
    at_most_once::at_most_once,
    calls_accounted::calls_accounted,
    commands_end::commands_end,
    commands_run_in_order::commands_run_in_order,
    commands_start_once::commands_start_once,
    epochs_rise::epochs_rise,
    fenced_delivers_nothing::{FencedNode, fenced_delivers_nothing},
    frames_match_routes::frames_match_routes,
    honest_command_states::honest_command_states,
    honest_outcomes::honest_outcomes,
    no_cross_talk::{NodeReport, no_cross_talk},
    no_old_epoch::no_old_epoch,
    no_session_repaired::no_session_repaired,
    of_history::{of_commands, of_history},
    one_voter_change_at_a_time::one_voter_change_at_a_time,
    outcomes_counted::outcomes_counted,
    owner_linearizable::owner_linearizable,
    reads_reach_their_index::reads_reach_their_index,
    registry_is_sound::{ids_and_levels_rise, registry_is_sound},
    replicas_equal::{Replica, replicas_equal},
    rollouts_follow_results::{bad_rollouts_stop, good_rollouts_complete},
    sessions_held_once::sessions_held_once,
    streams_intact::{StreamRecord, streams_intact},
    tables_empty::{PENDING_CALLS, tables_empty},
    within_capacity::within_capacity,
};

/// A violation of an invariant.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Violation {
    /// The invariant's name.
    pub invariant: &'static str,
    /// A description of the offending records.
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}: {}", self.invariant, self.what)
    }
}

impl Violation {
    pub fn of(invariant: &'static str, what: impl Into<String>) -> Self {
        Self { invariant, what: what.into() }
    }
}
