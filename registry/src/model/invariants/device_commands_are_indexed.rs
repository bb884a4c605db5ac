//! Invariant: the indexes and memory accounting of device commands are consistent with the
//! commands.

use super::{Violation, ensure};
use crate::model::state::State;

/// Rebuilds the indexes from the commands and compares them with the live ones.
///
/// # Errors
/// Fails if they differ.
pub fn device_commands_are_indexed(state: &State) -> Result<(), Violation> {
    let table = state.writer.tables().device_commands.read();
    ensure(*table == table.reindexed(), || "the device command indexes are inconsistent".into())
}
