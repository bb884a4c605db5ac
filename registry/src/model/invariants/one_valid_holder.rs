//! Invariant: a device has at most one valid session, whose holder is up in the session's
//! incarnation.

use std::collections::HashSet;

use super::{Violation, ensure, rows};
use crate::{
    model::{ids::DeviceKey, state::State},
    view::row::Row,
};

/// Checks that each device has one row, and that its session is valid if and only if its node is up
/// in the session's incarnation.
///
/// # Errors
/// Reports the first device that violates the invariant.
pub fn one_valid_holder(state: &State) -> Result<(), Violation> {
    let mut seen = HashSet::new();
    for row in rows(state) {
        let key = DeviceKey { namespace: row.class.namespace.clone(), device: row.device.clone() };
        ensure(row.valid_session().is_some() == is_held(state, &row), || {
            format!("{key}: the row and the node's record disagree about whether its session is valid")
        })?;
        let found = state.view().device(&key).and_then(|view| view.session);
        ensure(found == row.valid_session(), || format!("{key}: the lookup returns a different session"))?;
        ensure(seen.insert(key.clone()), || format!("{key}: the device has two rows"))?;
    }
    Ok(())
}

/// Consults the node records, as a cross-check on the `Holder` that rows share.
fn is_held(state: &State, row: &Row) -> bool {
    row.open_session().is_some_and(|session| {
        let node = state.nodes.get(&session.node);
        node.is_some_and(|node| node.view.up && node.view.incarnation == session.incarnation)
    })
}
