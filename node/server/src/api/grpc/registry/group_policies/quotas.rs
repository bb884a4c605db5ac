//! Authorizes quota changes, and limits each namespace to its share of the group policies.
//!
//! Only administrators of the whole cluster may change quotas. Requests from other administrators
//! leave the stored quotas in place, so that they can still replace or remove the rest of the
//! policy.

use std::collections::BTreeMap;

use rollcall_proto::api::{self, Quotas};
use rollcall_registry::{
    RegistryView,
    limits::GROUP_POLICIES,
    model::policy::{GroupPolicy, InvalidPolicy, ReplacedFields, Share},
};
use rollcall_router::Reason;

use super::{Change, WantedPolicy};
use crate::{
    access::{Identity, Verb, audit},
    api::error::{Refusal, status::kind},
};

/// The number of the field `GroupPolicy.quotas`.
const QUOTAS: u32 = 8;

/// Returns the fields that `author`'s request replaces. If the update mask lists `quotas` among
/// other fields and the request sets no quotas, the stored quotas are kept, unless the author
/// administers the whole cluster.
pub(super) fn replaceable_by(
    author: &Identity,
    asked: &ReplacedFields,
    wanted: &api::GroupPolicy,
) -> ReplacedFields {
    match asked {
        ReplacedFields::Numbered(numbers)
            if numbers.len() > 1 && wanted.quotas.is_none() && !author.may_everywhere(Verb::Administer) =>
        {
            ReplacedFields::Numbered(numbers.iter().copied().filter(|number| *number != QUOTAS).collect())
        }
        _ => asked.clone(),
    }
}

/// Refuses a change of quotas by anyone but an administrator of the whole cluster.
pub(super) fn authorize(wanted: &WantedPolicy<'_>, change: &Change) -> Result<(), Refusal> {
    if wanted.author.may_everywhere(Verb::Administer) || change.before.quotas() == change.policy.quotas() {
        return Ok(());
    }
    let what = format!("change the quotas of namespace `{}`", change.group.namespace);
    audit::refused_to(wanted.author, None, &what, "not permitted");
    let message =
        format!("{}.quotas: only an administrator of the whole cluster may {what}", wanted.field_path);
    Err(Refusal::not_executed(Reason::PermissionDenied, message))
}

/// Drops a `quotas` message that sets nothing, so that it does not keep an empty policy in storage.
pub(super) fn without_empty(policy: GroupPolicy) -> Result<GroupPolicy, InvalidPolicy> {
    if policy.to_api("", "").quotas != Some(Quotas::default()) {
        return Ok(policy);
    }
    policy.replace(&GroupPolicy::default(), &ReplacedFields::Numbered(vec![QUOTAS]))
}

/// Refuses changes that would take a namespace beyond its share of [`GROUP_POLICIES`].
///
/// The namespace-wide policy, which has no group, is always accepted, because it holds the quota
/// that raises the share.
pub(super) fn check_policy_shares(changes: &[&Change], view: &RegistryView) -> Result<(), Refusal> {
    let mut by_namespace: BTreeMap<&str, Vec<&Change>> = BTreeMap::new();
    for change in changes {
        by_namespace.entry(&change.group.namespace).or_default().push(change);
    }
    // Check each namespace as if the new policies of all other namespaces were already stored, so
    // that storing succeeds in any order.
    let total_after =
        (view.group_policies() + changes.iter().filter(|change| change.is_new()).count()) as u64;
    for (namespace, changes) in by_namespace {
        let is_own = |change: &&&Change| change.group.group.is_empty();
        let own = changes.iter().find(is_own);
        let quota = own.map_or_else(|| view.quotas(namespace), |own| own.policy.quotas()).policies;
        let used = view.all_group_policies(|stored| stored.len_of(namespace)).unwrap_or_default() as u64;
        let new = changes.iter().filter(|change| change.is_new());
        let added = new.clone().count() as u64;
        let removed = changes.iter().filter(|change| change.is_removal()).count() as u64;
        let total_used = (total_after - added).saturating_sub(removed);
        let share =
            Share { capacity: GROUP_POLICIES as u64, total_used, used: used.saturating_sub(removed), quota };
        if !share.allows(added) && !new.clone().all(|change| is_own(&change)) {
            let message = format!(
                "namespace `{namespace}` has {used} policies and cannot add {added}, because its limit is {}: \
                 remove policies, or have a cluster administrator raise `quotas.policies`",
                share.limit()
            );
            return Err(Refusal::new(kind::TOO_MANY_GROUP_POLICIES, message));
        }
    }
    Ok(())
}
