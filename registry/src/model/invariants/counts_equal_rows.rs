//! Invariant: the tables' counters match a full count of the rows.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::Arc,
};

use super::{Violation, ensure, rows};
use crate::{
    limits::EMPTY_CLASSES,
    model::{ids::NodeId, profile::Profile, state::State},
    view::{Counts, row::Row},
};

/// Checks the device and session counts, in total and per node. Also checks the member count of
/// each device class, and that the numbers of empty classes and unused interned profiles are
/// bounded.
///
/// # Errors
/// Reports the first count that differs.
pub fn counts_equal_rows(state: &State) -> Result<(), Violation> {
    let rows = rows(state);
    let mut by_node: BTreeMap<NodeId, u64> = BTreeMap::new();
    for session in rows.iter().filter_map(Row::valid_session) {
        *by_node.entry(session.node).or_default() += 1;
    }
    let expected = Counts { devices: rows.len() as u64, sessions: by_node.values().sum() };
    let counts = state.view().counts();
    ensure(counts == expected, || format!("the counters are {counts:?}, but a row scan gives {expected:?}"))?;
    for node in state.nodes.keys() {
        let (counted, expected) = (state.view().sessions_of(*node), by_node.get(node).copied().unwrap_or(0));
        ensure(counted == expected, || {
            format!("node {node}: the session counter is {counted}, but a row scan gives {expected}")
        })?;
    }
    classes_equal_rows(state, &rows)
}

fn classes_equal_rows(state: &State, rows: &[Row]) -> Result<(), Violation> {
    let mut expected: HashMap<_, u32> = HashMap::new();
    for row in rows {
        *expected.entry(Arc::as_ptr(&row.class)).or_default() += 1;
    }
    let mut counted = HashMap::new();
    for class in state.writer.classes() {
        ensure(class.members().len() == class.count() as usize, || {
            "a class's count differs from its number of members".into()
        })?;
        counted.insert(Arc::as_ptr(class), class.count());
    }
    let all = counted.len();
    counted.retain(|_, count| *count > 0);
    let empty = all - counted.len();
    ensure(empty <= EMPTY_CLASSES, || format!("too many empty classes are retained: {empty}"))?;
    ensure(counted == expected, || "the class counts do not match the rows".into())?;
    let of_row = |row: &'_ Row| [row.class.own.clone(), row.class.profile.clone()];
    let profiles: HashSet<Arc<Profile>> = rows.iter().flat_map(of_row).collect();
    let (kept, used) = (state.writer.profiles(), profiles.len());
    let fits = (used..=used + 2 * EMPTY_CLASSES).contains(&kept);
    ensure(fits, || format!("{kept} profiles are interned, but {used} are in use"))
}
