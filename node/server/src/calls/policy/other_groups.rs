//! Applies a group's `deny` rules to the calls that would reach its devices through another group.
//!
//! A device offers the same actions in all of its groups, so addressing another one must not bypass
//! a rule. The router receives the groups that deny a call, and picks no device of theirs.

use std::{collections::BTreeMap, sync::Arc};

use metrics::Counter;
use rollcall_registry::{RegistryView, model::ids::DeviceKey};
use rollcall_router::{Call, ClosedGroups, ClosingRule};

use super::{access::AccessRules, chain::Rule, matcher::CallView, table::PolicyTable};

impl PolicyTable {
    /// Returns the groups, other than its own, that deny `call` and may share a device with its group.
    /// `counter` selects the metric for a rule's refusals.
    pub(super) fn closed_groups(
        &self,
        registry: &RegistryView,
        call: &Call,
        view: &CallView<'_>,
        counter: impl Fn(&Rule<()>) -> Counter,
    ) -> Option<Arc<ClosedGroups>> {
        let denying = self.denying.get(&call.namespace)?;
        let groups = if call.connect_wait.is_zero() {
            registry.overlapping_groups(&call.namespace, &call.group, denying)
        } else {
            // The device that the call waits for may belong to any group.
            denying.iter().filter(|(group, _)| **group != call.group).collect()
        };
        let closed = groups.into_iter().filter_map(|(group, chain)| {
            let rule = chain.access.denied_by(view)?;
            Some((group.clone(), ClosingRule { name: Arc::clone(&rule.name), refused: counter(rule) }))
        });
        let closed: BTreeMap<_, _> = closed.collect();
        (!closed.is_empty()).then(|| Arc::new(ClosedGroups(closed)))
    }

    /// Returns the first result of `check` for the other groups of a device of `group`, among those
    /// that have `deny` rules.
    pub(super) fn check_other_groups<'a, T>(
        &'a self,
        registry: &RegistryView,
        (namespace, group, device_id): (&str, &str, &str),
        check: impl Fn(&'a AccessRules) -> Option<T>,
    ) -> Option<T> {
        let denying = self.denying.get(namespace)?;
        let device = registry.device(&DeviceKey::new(namespace, device_id))?;
        // A caller must learn nothing about the devices outside the group that it addressed.
        let profile = Some(device.profile).filter(|profile| profile.belongs_to(group))?;
        let mut others = profile.groups.iter().filter(|other| other.as_str() != group);
        others.find_map(|other| check(&denying.get(other)?.access))
    }
}
