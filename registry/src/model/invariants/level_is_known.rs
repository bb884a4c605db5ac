//! Invariant: every node can decode what the cluster writes.

use super::{Violation, ensure};
use crate::model::{feature_level::FeatureLevel, state::State};

/// Checks that every node that is up supports the cluster's feature level.
///
/// # Errors
/// Reports the first node that does not.
pub fn level_is_known(state: &State) -> Result<(), Violation> {
    let level = state.cluster.as_ref().map_or(FeatureLevel::FIRST, |cluster| cluster.feature_level);
    state.nodes.values().filter(|node| node.view.up).try_for_each(|node| {
        let known = node.view.feature_level;
        ensure(known >= level, || {
            format!("node {} supports level {known}, but is up in a cluster at level {level}", node.view.id)
        })
    })
}

/// Checks that the feature level has not decreased.
///
/// # Errors
/// Fails if `after` is lower than `before`.
pub fn level_never_falls(before: FeatureLevel, after: FeatureLevel) -> Result<(), Violation> {
    ensure(after >= before, || format!("the feature level fell from {before} to {after}"))
}
