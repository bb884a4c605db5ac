//! Invariant: replicas at the same index are equal.

use super::{Violation, ensure};
use crate::model::state::State;

/// Checks that two replicas with the same applied index have the same digest.
///
/// # Errors
/// Fails if the indexes are equal and the digests differ.
pub fn replicas_equal(one: &State, other: &State) -> Result<(), Violation> {
    let index = one.applied_index();
    ensure(index != other.applied_index() || one.digest() == other.digest(), || {
        format!("two replicas differ at index {index}")
    })
}
