//! Invariant: every lookup in the group index matches a full scan of the rows.

use std::collections::{BTreeMap, BTreeSet};

use compact_str::CompactString;

use super::{Violation, ensure, rows};
use crate::{
    limits::GROUP_ACTIONS,
    model::{ids::NodeId, state::State},
    view::{GroupHolder, GroupMatch, GroupView, row::Row},
};

/// Checks the group listings, and each group's holders and members for every action and label of
/// its devices.
///
/// # Errors
/// Reports the first group that violates the invariant.
pub fn group_index_equals_rows(state: &State) -> Result<(), Violation> {
    let rows = rows(state);
    let namespaces: BTreeSet<&CompactString> = rows.iter().map(|row| &row.class.namespace).collect();
    for namespace in namespaces {
        let rows: Vec<&Row> = rows.iter().filter(|row| row.class.namespace == *namespace).collect();
        let groups: BTreeSet<&CompactString> =
            rows.iter().flat_map(|row| &row.class.profile.groups).collect();
        let listed = state.view().groups_after(namespace, None, usize::MAX);
        let expected: Vec<GroupView> = groups.iter().map(|group| group_view(group, &rows)).collect();
        ensure(listed == expected, || format!("{namespace}: got groups {listed:?}, expected {expected:?}"))?;
        for group in groups {
            check_group(state, namespace, group, &rows)?;
        }
    }
    Ok(())
}

fn group_view(group: &CompactString, rows: &[&Row]) -> GroupView {
    let members: Vec<_> = rows.iter().filter(|row| row.class.profile.belongs_to(group)).collect();
    let connected: Vec<_> = members.iter().filter(|row| row.valid_session().is_some()).collect();
    let actions: BTreeSet<_> = connected.iter().flat_map(|row| &row.class.profile.actions).collect();
    GroupView {
        name: group.clone(),
        connected: connected.len() as u64,
        capacity: connected.iter().map(|row| u64::from(row.class.profile.capacity)).sum(),
        devices: members.len() as u64,
        actions: actions.into_iter().take(GROUP_ACTIONS).cloned().collect(),
    }
}

fn check_group(state: &State, namespace: &str, group: &str, rows: &[&Row]) -> Result<(), Violation> {
    let profiles = || rows.iter().map(|row| &row.class.profile);
    let mut actions: BTreeSet<&str> =
        profiles().flat_map(|profile| profile.actions.iter().map(CompactString::as_str)).collect();
    actions.insert("an action that no device offers");
    let labels: BTreeSet<(&str, &str)> = profiles()
        .flat_map(|profile| profile.labels.iter().map(|(key, value)| (key.as_str(), value.as_str())))
        .collect();
    let queries = std::iter::once(vec![]).chain(labels.into_iter().map(|label| vec![label]));
    for labels in queries {
        for action in &actions {
            check_query(state, namespace, group, action, &labels, rows)?;
        }
    }
    Ok(())
}

fn check_query(
    state: &State,
    namespace: &str,
    group: &str,
    action: &str,
    labels: &[(&str, &str)],
    rows: &[&Row],
) -> Result<(), Violation> {
    let connected_rows: Vec<&&Row> = rows
        .iter()
        .filter(|row| row.class.enabled && row.valid_session().is_some())
        .filter(|row| row.class.profile.belongs_to(group))
        .filter(|row| row.class.profile.carries(labels.iter().copied()))
        .collect();
    let offering = || connected_rows.iter().filter(|row| row.class.profile.offers(action));
    let mut expected: BTreeMap<NodeId, GroupHolder> = BTreeMap::new();
    for (row, session) in offering().filter_map(|row| row.valid_session().map(|session| (row, session))) {
        let empty = GroupHolder { node: session.node, devices: 0, capacity: 0 };
        let holder = expected.entry(session.node).or_insert(empty);
        holder.devices += 1;
        holder.capacity += u64::from(row.class.profile.capacity);
    }
    let expected_match = match (connected_rows.is_empty(), expected.is_empty()) {
        (true, _) => GroupMatch::NoDevice,
        (false, true) => GroupMatch::ActionUnknown,
        (false, false) => GroupMatch::Found,
    };
    let name = || format!("{namespace}/{group}, action {action}, labels {labels:?}");
    let mut found = Vec::new();
    let matched = state.view().group_holders(namespace, group, action, labels, &mut found);
    ensure(matched == expected_match, || {
        format!("{}: got {matched:?}, expected {expected_match:?}", name())
    })?;
    ensure(found.iter().eq(expected.values()), || {
        format!("{}: got holders {found:?}, expected {expected:?}", name())
    })?;
    let mut members = Vec::new();
    state.view().members(namespace, group, action, labels, &mut members);
    let members: BTreeSet<CompactString> = members.into_iter().map(|member| member.device).collect();
    let expected = offering().map(|row| row.device.clone()).collect();
    ensure(members == expected, || format!("{}: got members {members:?}, expected {expected:?}", name()))
}
