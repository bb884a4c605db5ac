//! Counts the calls of one minute by namespace, group, action, caller, device and failure.
//!
//! Callers choose most of these names, and a fleet can have millions of devices, so the table has a
//! fixed memory budget. It is divided among several levels of detail, and a call that has no row yet
//! gets one at the most detailed level that still has memory:
//!
//! 1. All names. Successes and failures have separate budgets, so that a large healthy fleet cannot
//!    hide a failing device.
//! 2. Without the device.
//! 3. Without the action too.
//! 4. Without the caller too.
//! 5. Only the failure reason. This level needs no budget, because there are few reasons.
//!
//! Calls to groups that have no devices use two budgets of their own, so that invented names do not
//! displace real groups. Rows are assigned in order of arrival, which in practice gives one to every
//! name with a significant share of the calls.
//!
//! Anyone who can reach the port can send calls that admission control denies, so these have
//! separate rows and one more budget. Its first half is for all names, and the rest for callers.

use std::{
    hash::{Hash, Hasher},
    net::IpAddr,
};

use compact_str::CompactString;
use hashbrown::DefaultHashBuilder;
use indexmap::{Equivalent, IndexMap};
use rollcall_proto::api::CallCounts;
use rollcall_router::Reason;

use super::{Caller, EndedCall};
use crate::limits::CALL_TABLE_BUDGET_BYTES;

/// The names that identify a row. An empty name stands for any that is not counted separately.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct RowNames<'a> {
    pub(crate) namespace: &'a str,
    pub(crate) group: &'a str,
    pub(crate) action: &'a str,
    pub(crate) caller: Caller<'a>,
    pub(crate) device_id: &'a str,
    /// The reason, and the name of the policy rule that caused it. `None` for successful calls.
    pub(crate) failure: Option<(Reason, &'a str)>,
}

impl<'a> RowNames<'a> {
    pub(super) fn of(ended: &EndedCall<'a>) -> Self {
        Self {
            namespace: &ended.call.namespace,
            group: &ended.call.group,
            action: &ended.call.action,
            caller: ended.caller.essential(),
            device_id: ended.device_id,
            failure: ended.failure.map(|failure| (failure.reason, failure.rule().unwrap_or_default())),
        }
    }
}

/// The owned form of [`RowNames`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RowKey {
    /// The namespace, group, action, caller, device and rule.
    names: [CompactString; 6],
    address: Option<IpAddr>,
    reason: Option<Reason>,
}

impl RowKey {
    pub(super) fn new(names: RowNames<'_>) -> Self {
        let RowNames { namespace, group, action, caller, device_id, failure } = names;
        let (reason, rule) = failure.unzip();
        let names = [namespace, group, action, caller.name, device_id, rule.unwrap_or_default()];
        Self { names: names.map(CompactString::from), address: caller.address, reason }
    }

    pub(super) fn names(&self) -> RowNames<'_> {
        let [namespace, group, action, caller, device_id, rule] = &self.names;
        RowNames {
            namespace,
            group,
            action,
            caller: Caller { name: caller, address: self.address },
            device_id,
            failure: self.reason.map(|reason| (reason, rule.as_str())),
        }
    }

    /// Returns the memory of a row with this key.
    fn row_bytes(&self) -> usize {
        let on_heap = self.names.iter().filter(|name| name.is_heap_allocated());
        size_of::<(Self, CallCounts)>() + on_heap.map(CompactString::capacity).sum::<usize>()
    }
}

impl Hash for RowKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.names().hash(state);
    }
}

impl Equivalent<RowKey> for RowNames<'_> {
    fn equivalent(&self, key: &RowKey) -> bool {
        *self == key.names()
    }
}

/// The parts of the table's memory budget.
#[derive(Debug, Clone, Copy)]
enum Budget {
    Successes,
    Failures,
    WithoutDevice,
    WithoutAction,
    WithoutCaller,
    UnknownGroups,
    CallersOfUnknownGroups,
}

/// The calls of one minute.
#[derive(Debug, Clone, Default)]
pub(crate) struct CallTable {
    rows: IndexMap<RowKey, CallCounts, DefaultHashBuilder>,
    /// The bytes in use, by [`Budget`].
    used: [usize; Budget::CallersOfUnknownGroups as usize + 1],
    denied: IndexMap<RowKey, CallCounts, DefaultHashBuilder>,
    denied_bytes: usize,
}

impl CallTable {
    /// Counts a call. `group_exists` is called only if the call has no row yet.
    pub(super) fn count(&mut self, ended: &EndedCall<'_>, group_exists: impl FnOnce() -> bool) {
        let micros = u64::try_from(ended.elapsed.as_micros()).unwrap_or(u64::MAX);
        let one = match ended.failure {
            None => CallCounts { calls: 1, failures: 0, total_us: micros, max_us: micros },
            Some(_) => CallCounts { calls: 1, failures: 1, ..CallCounts::default() },
        };
        let all = RowNames::of(ended);
        if let Some(row) = self.rows.get_mut(&all) {
            return add_counts(row, &one);
        }
        let without_device = RowNames { device_id: "", ..all };
        let without_action = RowNames { action: "", ..without_device };
        let is_counted = if group_exists() {
            let budget = if all.failure.is_some() { Budget::Failures } else { Budget::Successes };
            self.insert(all, budget, &one)
                || self.add(without_device, Budget::WithoutDevice, &one)
                || self.add(without_action, Budget::WithoutAction, &one)
                || self.add(
                    RowNames { caller: Caller::default(), ..without_action },
                    Budget::WithoutCaller,
                    &one,
                )
        } else {
            self.insert(all, Budget::UnknownGroups, &one)
                || self.add(RowNames { group: "", ..without_action }, Budget::CallersOfUnknownGroups, &one)
        };
        if !is_counted {
            let failure = all.failure.map(|(reason, _)| (reason, ""));
            let key = RowKey::new(RowNames { failure, ..RowNames::default() });
            add_counts(self.rows.entry(key).or_default(), &one);
        }
    }

    /// Counts a call that admission control denied.
    pub(super) fn count_denied(&mut self, ended: &EndedCall<'_>) {
        let all = RowNames::of(ended);
        let reason = RowNames { failure: all.failure, ..RowNames::default() };
        let levels = [
            (all, CALL_TABLE_BUDGET_BYTES / 2),
            (RowNames { caller: all.caller, ..reason }, CALL_TABLE_BUDGET_BYTES),
        ];
        let level = levels
            .iter()
            .find(|(names, limit)| self.denied_bytes < *limit || self.denied.contains_key(names));
        let key = RowKey::new(level.map_or(reason, |(names, _)| *names));
        let row = self.denied.entry(key).or_insert_with_key(|key| {
            self.denied_bytes += key.row_bytes();
            CallCounts::default()
        });
        add_counts(row, &CallCounts { calls: 1, failures: 1, ..CallCounts::default() });
    }

    /// Adds `counts` to a row. Returns `false` if the row is missing and `budget` is used up.
    fn add(&mut self, names: RowNames<'_>, budget: Budget, counts: &CallCounts) -> bool {
        if let Some(row) = self.rows.get_mut(&names) {
            add_counts(row, counts);
            return true;
        }
        self.insert(names, budget, counts)
    }

    /// Creates a row. Returns `false` if `budget` is used up.
    fn insert(&mut self, names: RowNames<'_>, budget: Budget, counts: &CallCounts) -> bool {
        let used = &mut self.used[budget as usize];
        if *used >= CALL_TABLE_BUDGET_BYTES {
            return false;
        }
        let key = RowKey::new(names);
        *used += key.row_bytes();
        self.rows.insert(key, *counts);
        true
    }

    /// Iterates over all rows.
    pub(crate) fn rows(&self) -> impl Iterator<Item = (RowNames<'_>, &CallCounts)> {
        self.admitted_rows().chain(self.denied.iter().map(|(key, counts)| (key.names(), counts)))
    }

    /// Iterates over the rows of the calls that passed admission control.
    pub(crate) fn admitted_rows(&self) -> impl Iterator<Item = (RowNames<'_>, &CallCounts)> {
        self.rows.iter().map(|(key, counts)| (key.names(), counts))
    }
}

/// Adds `more` to `sum`.
pub(crate) fn add_counts(sum: &mut CallCounts, more: &CallCounts) {
    sum.calls = sum.calls.saturating_add(more.calls);
    sum.failures = sum.failures.saturating_add(more.failures);
    sum.total_us = sum.total_us.saturating_add(more.total_us);
    sum.max_us = sum.max_us.max(more.max_us);
}

#[cfg(test)]
mod tests {
    use rollcall_router::{Call, CallMetadata, Failure};

    use super::*;

    /// Counts a call of `token:shop`. Only the group `real` exists.
    fn count(table: &mut CallTable, [group, action, device_id]: [&str; 3], reason: Option<Reason>) {
        let call = CallMetadata::of(&Call::new(group, action, "r1"));
        let failure = Failure::not_executed(reason.unwrap_or(Reason::Internal), "");
        let ended = EndedCall::new(&call, Caller { name: "token:shop", address: None }, Err(&failure));
        table
            .count(&EndedCall { device_id, failure: reason.and(ended.failure), ..ended }, || group == "real");
    }

    fn calls(table: &CallTable, matches: impl Fn(RowNames<'_>) -> bool) -> u64 {
        table.rows().filter(|(names, _)| matches(*names)).map(|(_, counts)| counts.calls).sum()
    }

    #[test]
    fn large_healthy_fleet_does_not_hide_failing_device() {
        let mut table = CallTable::default();
        for device in 0..20_000 {
            count(&mut table, ["real", "echo", &format!("device-{device}")], None);
        }
        count(&mut table, ["real", "echo", "broken"], Some(Reason::Deadline));
        assert_eq!(calls(&table, |row| row.device_id == "broken"), 1);
        assert_eq!(calls(&table, |row| (row.group, row.action) == ("real", "echo")), 20_001);
    }

    #[test]
    fn invented_names_are_bounded_and_leave_real_groups_and_their_caller_visible() {
        let mut table = CallTable::default();
        for number in 0..20_000 {
            let name = format!("{number:0128}");
            count(&mut table, [&name, &name, &name], Some(Reason::NoDevice));
        }
        count(&mut table, ["real", "echo", "broken"], Some(Reason::Deadline));
        let bytes: usize = table.rows.keys().map(RowKey::row_bytes).sum();
        assert!(bytes < 3 * CALL_TABLE_BUDGET_BYTES, "{bytes}");
        assert_eq!(calls(&table, |row| row.device_id == "broken"), 1);
        assert_eq!(calls(&table, |row| row.caller.name == "token:shop"), 20_001);
    }

    #[test]
    fn group_total_survives_many_actions_and_callers() {
        let mut table = CallTable::default();
        let failure = Failure::not_executed(Reason::PermissionDenied, "");
        for number in 0..5_000 {
            let name = number.to_string();
            let call = CallMetadata::of(&Call::new("real", &name, "r1"));
            table.count(&EndedCall::new(&call, Caller::new(&name, None), Err(&failure)), || true);
        }
        assert_eq!(calls(&table, |row| (row.namespace, row.group) == ("default", "real")), 5_000);
    }

    #[test]
    fn totals_stay_exact_when_every_budget_is_used_up() {
        let mut table = CallTable { used: [CALL_TABLE_BUDGET_BYTES; 7], ..CallTable::default() };
        for reason in [None, None, Some(Reason::Deadline)] {
            count(&mut table, ["real", "echo", "d1"], reason);
        }
        assert_eq!(table.rows.len(), 2);
        assert_eq!(calls(&table, |row| row == RowNames::default()), 2);
        assert_eq!(calls(&table, |row| row.failure == Some((Reason::Deadline, ""))), 1);
    }

    #[test]
    fn denied_flood_is_bounded_and_uses_no_other_budget() {
        let mut table = CallTable::default();
        let failure = Failure::not_executed(Reason::Unauthenticated, "");
        for number in 0..5_000 {
            let name = number.to_string();
            let call = CallMetadata::of(&Call::new("real", &name, "r1"));
            table.count_denied(&EndedCall::new(&call, Caller::new(&name, None), Err(&failure)));
        }
        assert!(table.denied.keys().map(RowKey::row_bytes).sum::<usize>() < 2 * CALL_TABLE_BUDGET_BYTES);
        assert_eq!((calls(&table, |_| true), table.used), (5_000, [0; 7]));
    }
}
