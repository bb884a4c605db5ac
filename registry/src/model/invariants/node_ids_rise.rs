//! Invariant: node ids are never reused.

use super::{Violation, ensure};
use crate::model::state::State;

/// Checks that the next node id is greater than every existing one.
///
/// # Errors
/// Fails if an existing node has that id or a higher one.
pub fn node_ids_rise(state: &State) -> Result<(), Violation> {
    let last = state.nodes.keys().next_back().map_or(0, |id| id.0);
    let next = state.cluster.as_ref().map_or(1, |cluster| cluster.next_node.0);
    ensure(next > last, || format!("the next node id is {next}, but node {last} already exists"))
}
