//! Invariant: memory use is proportional to the number of devices, because removed rows leave no
//! holes.

use super::{Violation, ensure};
use crate::model::state::State;

/// Checks that every row can be found by lookup and that the tables are no larger than necessary.
///
/// # Errors
/// Fails if a row is unreachable or a table is oversized.
pub fn tables_are_dense(state: &State) -> Result<(), Violation> {
    ensure(state.writer.tables().are_dense(), || "a row is unreachable or a table is oversized".into())
}
