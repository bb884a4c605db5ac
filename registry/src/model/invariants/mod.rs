//! Invariants that must hold after every entry, checked by tests, the simulation and fault
//! scenarios.
//!
//! The checks scan every row, some of them several times, and are too slow for production use.

mod assignments_win;
pub mod counts_equal_rows;
pub(super) mod device_commands_are_indexed;
mod epochs_rise;
mod group_index_equals_rows;
mod late_close;
mod level_is_known;
mod node_ids_rise;
pub mod one_valid_holder;
pub mod replicas_equal;
mod tables_are_dense;

use std::fmt;

pub use assignments_win::assignments_win;
pub use counts_equal_rows::counts_equal_rows;
pub use device_commands_are_indexed::device_commands_are_indexed;
pub use epochs_rise::EpochHistory;
pub use group_index_equals_rows::group_index_equals_rows;
pub use late_close::a_late_close_removes_nothing;
pub use level_is_known::{level_is_known, level_never_falls};
pub use node_ids_rise::node_ids_rise;
pub use one_valid_holder::one_valid_holder;
pub use replicas_equal::replicas_equal;
pub use tables_are_dense::tables_are_dense;

use super::state::State;
use crate::view::row::Row;

/// Describes a violated invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation(String);

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Violation {}

/// Checks all invariants that apply to a single state.
///
/// # Errors
/// Returns the first violation.
pub fn check(state: &State) -> Result<(), Violation> {
    one_valid_holder(state)?;
    counts_equal_rows(state)?;
    group_index_equals_rows(state)?;
    assignments_win(state)?;
    tables_are_dense(state)?;
    device_commands_are_indexed(state)?;
    level_is_known(state)?;
    node_ids_rise(state)
}

fn ensure(holds: bool, violation: impl FnOnce() -> String) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation(violation())) }
}

/// Returns all rows in arbitrary order.
fn rows(state: &State) -> Vec<Row> {
    let chunks = state.writer.tables().chunks();
    chunks.iter().flat_map(|chunk| chunk.iter().flatten().cloned()).collect()
}
