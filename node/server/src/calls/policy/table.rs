//! The compiled form of all group policies, rebuilt after each change.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use compact_str::CompactString;
use hashbrown::HashMap;
use metrics::Counter;
use rollcall_proto::api::{self, PolicyRule};
use rollcall_registry::model::{
    ids::GroupKey,
    policy::{GroupPolicies, GroupPolicy},
};
use rollcall_router::{Broadcast, Call, Failure};

use super::{
    access,
    chain::{Chain, is_deny},
    matcher::CallView,
    ruled_call::view_of,
};
use crate::{calls::CallContext, config::CallLimits};

/// The effective policy of a group: its own policy merged with that of its namespace.
#[derive(Debug, Default)]
pub(in crate::calls) struct GroupRules {
    own: GroupPolicy,
    of_namespace: GroupPolicy,
    /// The timeout of a call whose caller sets none.
    default_timeout: Option<Duration>,
    /// The upper bound on any call's timeout.
    max_timeout: Option<Duration>,
    /// The `sample_bytes` quota. Only set in a namespace's policy.
    sample_bytes: Option<u64>,
    /// Whether the policy has a `deny` rule that is not inherited.
    has_own_deny: bool,
    /// `None` if the policy has no rules.
    pub(super) chain: Option<Arc<Chain>>,
}

impl GroupRules {
    fn read(
        (namespace, group): (&str, &str),
        own: GroupPolicy,
        of_namespace: GroupPolicy,
        node: &CallLimits,
        counter: impl Fn(&api::GroupPolicy, &PolicyRule) -> Counter,
    ) -> Self {
        let inherited = (of_namespace != GroupPolicy::default()).then(|| of_namespace.to_api(namespace, ""));
        let message = own.to_api(namespace, group);
        let mut rules = Self {
            default_timeout: own.default_timeout.or(of_namespace.default_timeout),
            max_timeout: own.max_timeout.or(of_namespace.max_timeout),
            sample_bytes: message.quotas.and_then(|quotas| quotas.sample_bytes),
            has_own_deny: message.rules.iter().any(is_deny),
            chain: None,
            own,
            of_namespace,
        };
        let limits = rules.limits_within(node);
        let default_timeout = limits.default_timeout.min(limits.max_timeout);
        let chain = Chain::read(&message, inherited.as_ref(), counter);
        rules.chain = chain.map(|chain| Arc::new(Chain { default_timeout, ..chain }));
        rules
    }

    /// Returns a copy whose rules are not counted in any metric.
    pub(super) fn uncounted(&self, node: &CallLimits) -> Self {
        Self::read(("", ""), self.own.clone(), self.of_namespace.clone(), node, |_, _| Counter::noop())
    }

    /// Merges the group's timeouts into the `node` limits. A group can only lower the maximum.
    pub(in crate::calls) fn limits_within(&self, node: &CallLimits) -> CallLimits {
        CallLimits {
            default_timeout: self.default_timeout.unwrap_or(node.default_timeout),
            max_timeout: self
                .max_timeout
                .map_or(node.max_timeout, |group_max| group_max.min(node.max_timeout)),
            ..*node
        }
    }

    /// Checks a broadcast against the `deny` and `allow` rules, the only ones that apply to it.
    pub(in crate::calls) fn refuses(
        &self,
        broadcast: &Broadcast,
        context: CallContext<'_>,
    ) -> Option<Failure> {
        let view = CallView {
            caller: &context.identity.name,
            address: context.address.map(|address| address.ip()),
            action: &broadcast.action,
            headers: &broadcast.headers,
            key: &broadcast.request_id,
        };
        self.chain.as_ref()?.access.refuses(&view).map(access::refused)
    }

    /// Returns the failure for a stream request that the group's `deny` or `allow` rules refuse.
    pub(in crate::calls) fn refuses_call(&self, call: &Call, context: CallContext<'_>) -> Option<Failure> {
        let view = view_of(call, &context.identity.name, context.address.map(|address| address.ip()));
        self.chain.as_ref()?.access.refuses(&view).map(access::refused)
    }
}

type Groups = HashMap<CompactString, Arc<GroupRules>>;

/// The effective policies, by namespace and group.
#[derive(Debug, Default)]
pub(super) struct PolicyTable {
    /// The stored policies that the table was built from.
    stored: GroupPolicies,
    namespaces: HashMap<CompactString, Groups>,
    /// The rules of the groups that have their own `deny` rules, by namespace and group.
    pub(super) denying: HashMap<CompactString, BTreeMap<CompactString, Arc<Chain>>>,
    /// Incremented by each rebuild that may have changed the `deny` rules, so that calls in flight
    /// are checked against them again.
    pub(super) deny_changes: u64,
}

impl PolicyTable {
    /// Builds the table for `stored`, reusing the unchanged entries of `before`.
    pub(super) fn make(
        stored: GroupPolicies,
        before: &Self,
        node: &CallLimits,
        counter: impl Fn(&api::GroupPolicy, &PolicyRule) -> Counter,
    ) -> Self {
        let mut namespaces: HashMap<CompactString, Groups> = HashMap::new();
        let mut denying: HashMap<CompactString, BTreeMap<_, _>> = HashMap::new();
        // A namespace's policy has the empty group name, so it sorts before those of its groups.
        for (key, own) in stored.iter() {
            let groups = namespaces.entry(key.namespace.clone()).or_default();
            let of_namespace = groups.get("").map(|rules| rules.own.clone()).unwrap_or_default();
            let known = before.namespaces.get(&key.namespace).and_then(|groups| groups.get(&key.group));
            let known = known.filter(|known| known.own == own && known.of_namespace == of_namespace);
            let rules = known.cloned().unwrap_or_else(|| {
                let names = (key.namespace.as_str(), key.group.as_str());
                Arc::new(GroupRules::read(names, own, of_namespace, node, &counter))
            });
            if let Some(chain) = rules.chain.clone().filter(|_| rules.has_own_deny && !key.group.is_empty()) {
                denying.entry(key.namespace).or_default().insert(key.group.clone(), chain);
            }
            groups.insert(key.group, rules);
        }
        // While any `deny` rule exists, treat every change as a change of the `deny` rules. Even
        // deleting a group's policy can make the group inherit its namespace's `deny`.
        let has_deny = |rules: &Arc<GroupRules>| {
            rules.chain.as_ref().is_some_and(|chain| !chain.access.denies.is_empty())
        };
        let has_denies = namespaces.values().flat_map(HashMap::values).any(has_deny);
        Self { stored, namespaces, denying, deny_changes: before.deny_changes + u64::from(has_denies) }
    }

    /// Returns whether the table was built from `stored`.
    pub(super) fn is_of(&self, stored: &GroupPolicies) -> bool {
        self.stored.is_same(stored)
    }

    /// Returns whether `namespace` has any policy.
    pub(super) fn has_namespace(&self, namespace: &str) -> bool {
        self.namespaces.contains_key(namespace)
    }

    /// Returns the explicit `sample_bytes` quotas, by namespace.
    pub(super) fn sample_quotas(&self) -> std::collections::HashMap<CompactString, u64> {
        let quota = |groups: &Groups| groups.get("")?.sample_bytes;
        self.namespaces.iter().filter_map(|(name, groups)| Some((name.clone(), quota(groups)?))).collect()
    }

    /// Iterates over the effective rules of each policy that has any.
    pub(super) fn chains(&self) -> impl Iterator<Item = (GroupKey, &Chain)> {
        self.namespaces.iter().flat_map(|(namespace, groups)| {
            groups
                .iter()
                .filter_map(|(group, rules)| Some((GroupKey::new(namespace, group), rules.chain.as_deref()?)))
        })
    }

    /// Returns a group's effective policy, falling back to that of its namespace.
    pub(super) fn get(&self, namespace: &str, group: &str) -> Option<&Arc<GroupRules>> {
        let groups = self.namespaces.get(namespace)?;
        groups.get(group).or_else(|| groups.get(""))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn timeouts(default_timeout: Option<Duration>, max_timeout: Option<Duration>) -> (Duration, Duration) {
        let node = CallLimits {
            default_timeout: 30 * SECOND,
            max_timeout: 300 * SECOND,
            drain_overtime: SECOND,
            max_payload_bytes: 1024,
        };
        let own = GroupPolicy::with_timeouts(default_timeout, max_timeout);
        let names = ("default", "sign");
        let rules = GroupRules::read(names, own, GroupPolicy::default(), &node, |_, _| Counter::noop());
        let limits = rules.limits_within(&node);
        (limits.default_timeout, limits.max_timeout)
    }

    #[test]
    fn group_timeouts_are_capped_by_node_maximum() {
        assert_eq!(timeouts(None, None), (30 * SECOND, 300 * SECOND));
        assert_eq!(timeouts(Some(5 * SECOND), None), (5 * SECOND, 300 * SECOND));
        assert_eq!(timeouts(None, Some(60 * SECOND)), (30 * SECOND, 60 * SECOND));
        assert_eq!(timeouts(Some(60 * SECOND), Some(900 * SECOND)), (60 * SECOND, 300 * SECOND));
    }
}
