//! Reads and updates group policies.
//!
//! Timeouts are validated in `rollcall_registry::model::policy`. Rules are validated in
//! `calls::policy`, which also applies them to calls.

mod quotas;

use std::collections::HashSet;

use futures::{StreamExt, TryStreamExt, stream};
use prost::Message;
use prost_reflect::{FieldDescriptor, MessageDescriptor};
use prost_types::FieldMask;
use rollcall_proto::api::{
    self, ApplyGroupPoliciesRequest, ApplyGroupPoliciesResponse, Consistency, GetGroupPolicyRequest,
    GetGroupPolicyResponse, GroupPolicyChange, ListGroupPoliciesRequest, ListGroupPoliciesResponse,
    SetGroupPolicyRequest, SetGroupPolicyResponse, Webhook,
};
use rollcall_registry::{
    AdminError, Registrar, Registry, RegistryView,
    commands::{Command, SetGroupPolicy},
    limits::GROUP_POLICIES,
    model::{
        ids::{Etag, GroupKey, LogIndex},
        policy::{GroupPolicy, InvalidPolicy, ReplacedFields},
        refusal::RecordRefusal,
    },
};

use super::administration::read_etag;
use crate::{
    access::Identity,
    api::{
        error::{Refusal, status::kind},
        grpc::{
            consistency::{catch_up, cluster_id, fresh},
            convert,
            page::Page,
        },
    },
    calls::{
        InvalidField,
        policy::{check_new_rules, check_rules, check_subject},
        validate,
    },
    descriptors::API,
    limits::{CONCURRENT_POLICY_CHANGES, GROUP_POLICY_BYTES, POLICY_CHANGE_ATTEMPTS},
    webhook::{self, WebhookChange, WebhookTargets},
};

pub(crate) fn get(
    cluster: &Registry,
    request: &GetGroupPolicyRequest,
) -> Result<GetGroupPolicyResponse, Refusal> {
    validate::name("namespace", &request.namespace)?;
    let (view, namespace) = (cluster.view(), validate::namespace(&request.namespace));
    let index = view.applied_index().0;
    let stored = view.group_policy(namespace, &request.group);
    if stored == GroupPolicy::default() {
        validate::group(view, namespace, &request.group)?;
    }
    let policy = show(&stored, namespace, &request.group);
    let inherited = (!request.group.is_empty()).then(|| {
        let of_namespace = show(&view.group_policy(namespace, ""), namespace, "");
        rollcall_proto::api::GroupPolicy {
            namespace: namespace.to_owned(),
            default_timeout: of_namespace.default_timeout.filter(|_| policy.default_timeout.is_none()),
            max_timeout: of_namespace.max_timeout.filter(|_| policy.max_timeout.is_none()),
            rules: crate::calls::policy::inherited_rules(&policy, &of_namespace).cloned().collect(),
            ..Default::default()
        }
    });
    Ok(GetGroupPolicyResponse { policy: Some(policy), inherited, index, cluster_id: cluster_id(cluster) })
}

pub(crate) fn list(
    cluster: &Registry,
    request: &ListGroupPoliciesRequest,
) -> Result<ListGroupPoliciesResponse, Refusal> {
    validate::name("namespace", &request.namespace)?;
    let (view, namespace) = (cluster.view(), validate::namespace(&request.namespace));
    let page = Page::read(request.page_size, &request.page_token, &["group policies", namespace])?;
    let index = view.applied_index().0;
    let groups = view.group_policies_after(namespace, page.after.as_deref(), page.limit());
    let (policies, next_page_token) =
        page.fill(&groups, |(group, _)| group.as_str(), |(group, policy)| show(policy, namespace, group));
    Ok(ListGroupPoliciesResponse { policies, next_page_token, index, cluster_id: cluster_id(cluster) })
}

pub(crate) async fn set(
    cluster: &Registry,
    webhooks: &WebhookTargets,
    author: &Identity,
    request: SetGroupPolicyRequest,
) -> Result<SetGroupPolicyResponse, Refusal> {
    let policy = request.policy.ok_or_else(|| InvalidField::new("policy", "is required"))?;
    let replaced = replaced_fields(request.update_mask)?;
    let _admitted = webhooks.admit(std::slice::from_ref(&policy)).await;
    let wanted = || WantedPolicy {
        policy: &policy,
        replaced: &replaced,
        webhooks,
        author,
        field_path: "policy".to_owned(),
    };
    let check = || check_counts(&[(wanted(), wanted().change(cluster.view())?)], cluster.view());
    if let Err(refusal) = check() {
        // Catch up with the leader and check again before failing. The replica may be stale if
        // another node has just changed the fields that this request leaves unchanged.
        fresh(cluster, Consistency::Linearizable as i32, 0).await.map_err(|_no_leader| refusal)?;
        check()?;
    }
    let (policy, index) = wanted().store(cluster).await?;
    Ok(SetGroupPolicyResponse { policy: Some(policy), index: index.0, cluster_id: cluster_id(cluster) })
}

pub(crate) async fn apply(
    cluster: &Registry,
    webhooks: &WebhookTargets,
    author: &Identity,
    request: ApplyGroupPoliciesRequest,
) -> Result<ApplyGroupPoliciesResponse, Refusal> {
    let replaced = replaced_fields(request.update_mask)?;
    let _admitted = webhooks.admit(&request.policies).await;
    // Catch up with the leader, so that the request is compared with the latest policies. A dry run
    // ignores a failure to catch up, so that it also works without a leader.
    if request.dry_run {
        let _ = fresh(cluster, Consistency::Linearizable as i32, 0).await;
    } else {
        catch_up(cluster).await?;
    }
    let (view, mut changes, mut groups) = (cluster.view(), Vec::new(), HashSet::new());
    for (at, policy) in request.policies.iter().enumerate() {
        let wanted = WantedPolicy {
            policy,
            replaced: &replaced,
            webhooks,
            author,
            field_path: format!("policies[{at}]"),
        };
        let change = wanted.change(view)?;
        if !groups.insert(change.group.clone()) {
            let problem = format!("`{}` appears more than once", policy.group);
            return Err(InvalidField::new("group", problem).within(&wanted.field_path).into());
        }
        if change.before != change.policy {
            change.check_etag().map_err(|error| change.refusal(&error))?;
            changes.push((wanted, change));
        }
    }
    check_counts(&changes, view)?;
    let mut index = view.applied_index();
    if !request.dry_run {
        // Store namespace policies and removals first. They can raise or free the quota that the
        // remaining policies need.
        let (first, others): (Vec<_>, Vec<_>) =
            changes.iter().partition(|(_, change)| change.group.group.is_empty() || change.is_removal());
        for policies in [first, others] {
            // Store concurrently, so that the Raft log batches the entries into one disk write.
            let stores: Vec<_> = policies.iter().map(|(wanted, _)| wanted.store(cluster)).collect();
            let mut stores = stream::iter(stores).buffered(CONCURRENT_POLICY_CHANGES);
            while let Some((_, stored)) = stores.try_next().await? {
                index = index.max(stored);
            }
        }
    }
    let shown = changes
        .iter()
        .map(|(_, it)| GroupPolicyChange { before: Some(it.before()), after: Some(it.after()) });
    Ok(ApplyGroupPoliciesResponse {
        changes: shown.collect(),
        index: index.0,
        cluster_id: cluster_id(cluster),
    })
}

/// Returns whether `policy` has rules that decide who may call.
pub(crate) fn restricts_access(policy: &api::GroupPolicy) -> bool {
    use api::policy_rule::Kind;
    policy.rules.iter().any(|rule| matches!(rule.kind, Some(Kind::Deny(_) | Kind::Allow(_))))
}

/// Validates the parts of a policy that do not depend on the cluster's state, and converts it.
///
/// # Errors
/// Returns the first invalid field.
pub fn parse_policy(policy: &api::GroupPolicy) -> Result<GroupPolicy, InvalidField> {
    validate::name("namespace", &policy.namespace)?;
    validate::name("group", &policy.group)?;
    check_size(policy)?;
    check_rules(policy)?;
    GroupPolicy::from_api(policy).map_err(invalid)
}

fn invalid(invalid: InvalidPolicy) -> InvalidField {
    InvalidField::new(invalid.field, invalid.problem)
}

/// Returns the fields of the stored policies that a request with this `mask` replaces.
fn replaced_fields(mask: Option<FieldMask>) -> Result<ReplacedFields, InvalidField> {
    let paths = mask.unwrap_or_default().paths;
    if paths.is_empty() {
        return Ok(ReplacedFields::Given);
    }
    let message = API.get_message_by_name("rollcall.v1.GroupPolicy");
    let known: Vec<_> = message.iter().flat_map(MessageDescriptor::fields).collect();
    if let Some(path) = paths.iter().find(|path| *path != "*" && known.iter().all(|it| it.name() != *path)) {
        return Err(InvalidField::new("update_mask", format!("`{path}` is not a field of a group policy")));
    }
    let is_named = |field: &&FieldDescriptor| paths.iter().any(|path| path == "*" || path == field.name());
    Ok(ReplacedFields::Numbered(known.iter().filter(is_named).map(FieldDescriptor::number).collect()))
}

/// Converts a stored policy to its API message, including its etag.
fn show(policy: &GroupPolicy, namespace: &str, group: &str) -> api::GroupPolicy {
    let etag = Some(policy.etag()).filter(|etag| *etag != Etag(0)).map(convert::etag);
    api::GroupPolicy { etag: etag.unwrap_or_default(), ..policy.to_api(namespace, group) }
}

/// Checks the limits on the number of policies and webhooks for all `changes` together, before any
/// is stored.
fn check_counts(changes: &[(WantedPolicy<'_>, Change)], view: &RegistryView) -> Result<(), Refusal> {
    let new = changes.iter().filter(|(_, change)| change.is_new()).count();
    if new > 0 && view.group_policies() + new > GROUP_POLICIES {
        let error_text =
            format!("at most {GROUP_POLICIES} groups may have a policy: remove unused policies first");
        return Err(Refusal::new(kind::TOO_MANY_GROUP_POLICIES, error_text));
    }
    quotas::check_policy_shares(&changes.iter().map(|(_, change)| change).collect::<Vec<_>>(), view)?;
    let quota = |namespace: &str| {
        let changed =
            changes.iter().find(|(_, it)| it.group.namespace == namespace && it.group.group.is_empty());
        changed.map_or_else(|| view.quotas(namespace), |(_, change)| change.policy.quotas()).webhooks
    };
    let webhooks = changes.iter().map(|(wanted, change)| WebhookChange {
        field_path: &wanted.field_path,
        namespace: &change.group.namespace,
        webhooks: change.webhooks(),
    });
    Ok(webhook::check_count(|| webhook::usage(view), quota, webhooks)?)
}

/// A policy from a request, with the context needed to validate it.
struct WantedPolicy<'a> {
    policy: &'a api::GroupPolicy,
    replaced: &'a ReplacedFields,
    /// The allowed webhook destinations.
    webhooks: &'a WebhookTargets,
    author: &'a Identity,
    /// The policy's field path in the request, for error messages.
    field_path: String,
}

impl WantedPolicy<'_> {
    /// Computes and validates the change relative to the local replica.
    fn change(&self, view: &RegistryView) -> Result<Change, Refusal> {
        let within = |invalid: InvalidField| invalid.within(&self.field_path);
        let replaced = quotas::replaceable_by(self.author, self.replaced, self.policy);
        let change = Change::read(self.policy, &replaced, view).map_err(within)?;
        quotas::authorize(self, &change)?;
        change.check_webhook(self.webhooks).map_err(within)?;
        Ok(change)
    }

    /// Stores the policy and returns the stored result.
    ///
    /// This is a compare-and-swap, because fields outside the mask are carried over from the
    /// current policy. After a concurrent update, the change is recomputed and retried.
    async fn store(&self, cluster: &Registry) -> Result<(api::GroupPolicy, LogIndex), Refusal> {
        let mut attempts = 1;
        loop {
            let change = self.change(cluster.view())?;
            // Check the namespace's share of the policy limit again, because concurrent requests
            // may have used it up since the initial check.
            quotas::check_policy_shares(&[&change], cluster.view())?;
            match change.make(cluster).await {
                Ok(index) => return Ok((change.after(), index)),
                Err(AdminError::Record(_)) if attempts < POLICY_CHANGE_ATTEMPTS => {
                    attempts += 1;
                    fresh(cluster, Consistency::Linearizable as i32, 0).await?;
                }
                Err(error) => return Err(change.refusal(&error)),
            }
        }
    }
}

/// A change to a stored policy.
struct Change {
    group: GroupKey,
    before: GroupPolicy,
    policy: GroupPolicy,
    /// The etag that the stored policy must have.
    expect: Etag,
}

impl Change {
    fn read(
        wanted: &api::GroupPolicy,
        replaced: &ReplacedFields,
        view: &RegistryView,
    ) -> Result<Self, InvalidField> {
        let new = parse_policy(wanted)?;
        let (namespace, group) = (validate::namespace(&wanted.namespace), wanted.group.as_str());
        let before = view.group_policy(namespace, group);
        let policy = before.replace(&new, replaced).and_then(quotas::without_empty).map_err(invalid)?;
        check_size(&policy.to_api(namespace, group))?;
        // If the request changes nothing according to this replica, use the replica's etag as the
        // precondition instead of the request's etag. Otherwise a stale replica could commit an
        // outdated policy, including fields that the author may not change.
        let expect = read_etag(&wanted.etag)?.filter(|_| before != policy).unwrap_or_else(|| before.etag());
        let change = Self { group: GroupKey::new(namespace, group), before, policy, expect };
        validate::plain("group", &wanted.group, || {
            !change.is_new() || view.has_group(namespace, &wanted.group)
        })?;
        change.check_effect(view)?;
        Ok(change)
    }

    /// Rejects a policy that would have no effect. An existing policy can always be kept or
    /// removed.
    fn check_effect(&self, view: &RegistryView) -> Result<(), InvalidField> {
        if self.policy == self.before || self.policy == GroupPolicy::default() {
            return Ok(());
        }
        let GroupKey { namespace, group } = &self.group;
        check_subject("namespace", namespace, || view.namespaces().contains(namespace))?;
        validate::group(view, namespace, group).map_err(|invalid| {
            let hint = "omit `group` for all groups of the namespace";
            InvalidField::new("group", format!("{}; {hint}", invalid.problem))
        })?;
        check_subject("group", group, || view.has_group(namespace, group))?;
        let [before, after] = [&self.before, &self.policy].map(|policy| policy.to_api("", ""));
        if after.quotas.is_some() && !group.is_empty() {
            let problem = "are only allowed in the policy of a whole namespace, which has no `group`";
            return Err(InvalidField::new("quotas", problem));
        }
        check_new_rules(&after.rules, &before.rules, |group| view.has_group(namespace, group))
    }

    fn is_new(&self) -> bool {
        self.before == GroupPolicy::default() && self.policy != GroupPolicy::default()
    }

    fn is_removal(&self) -> bool {
        self.before != GroupPolicy::default() && self.policy == GroupPolicy::default()
    }

    /// The webhook before and after the change.
    fn webhooks(&self) -> [Option<Webhook>; 2] {
        [&self.before, &self.policy].map(|policy| policy.to_api("", "").webhook)
    }

    /// Validates a new or changed webhook. An unchanged one is exempt, because an older version or
    /// another node already accepted it.
    fn check_webhook(&self, targets: &WebhookTargets) -> Result<(), InvalidField> {
        match self.webhooks() {
            [before, Some(webhook)] if before.as_ref() != Some(&webhook) => {
                targets.check(&self.group.namespace, &webhook)
            }
            _ => Ok(()),
        }
    }

    fn before(&self) -> api::GroupPolicy {
        show(&self.before, &self.group.namespace, &self.group.group)
    }

    fn after(&self) -> api::GroupPolicy {
        show(&self.policy, &self.group.namespace, &self.group.group)
    }

    fn command(&self) -> Command {
        let GroupKey { namespace, group } = self.group.clone();
        Command::from(SetGroupPolicy {
            namespace,
            group,
            policy: self.policy.clone(),
            expect: Some(self.expect),
        })
    }

    /// Checks the expected etag. A mismatch is ignored if the policy already has the requested
    /// content, so that retries succeed.
    fn check_etag(&self) -> Result<(), AdminError> {
        let current = self.before.etag();
        if self.before != self.policy && self.expect != current {
            return Err(AdminError::Record(RecordRefusal::EtagMismatch { current }));
        }
        Ok(())
    }

    async fn make(&self, cluster: &Registry) -> Result<LogIndex, AdminError> {
        // Fields outside the mask are copied from the local replica, so the replica's policy must
        // have the expected etag.
        self.check_etag()?;
        Box::pin(cluster.administer(self.command())).await
    }

    fn refusal(&self, error: &AdminError) -> Refusal {
        let AdminError::Record(RecordRefusal::EtagMismatch { current }) = error else {
            return Refusal::of_administration("", error);
        };
        let message = format!(
            "the policy of `{}` was changed by another request: read it again and retry",
            self.group.group
        );
        Refusal::new(kind::ETAG_MISMATCH, message).with("etag", convert::etag(*current))
    }
}

fn check_size(policy: &api::GroupPolicy) -> Result<(), InvalidField> {
    let bytes = policy.encoded_len();
    if bytes > GROUP_POLICY_BYTES {
        let problem = format!("has {bytes} bytes, at most {GROUP_POLICY_BYTES} are allowed");
        return Err(InvalidField::new("rules", problem));
    }
    Ok(())
}
