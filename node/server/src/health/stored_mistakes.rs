//! Finds the stored access rules and policies that would be refused if they were new.

use rollcall_proto::names::quoted;
use rollcall_registry::{
    RegistryView,
    model::{ids::GroupKey, policy::GroupPolicies},
};

use crate::{
    access::lint,
    calls::policy::{check_new_rules, check_subject},
    limits::RULE_PROBLEMS_SHOWN,
    policy_file::write_group,
};

/// Describes the first mistakes. Decodes every policy, so it can block.
pub(crate) fn stored_mistakes(view: &RegistryView) -> Vec<String> {
    let rules = view.access_rules().map(|stored| lint(&stored.text)).unwrap_or_default();
    let rules = rules.iter().map(|problem| format!("stored access rules: {problem}"));
    let policies = view.all_group_policies(GroupPolicies::clone).unwrap_or_default();
    let namespaces = view.namespaces();
    let policies = policies.iter().filter_map(|(GroupKey { namespace, group }, policy)| {
        let has_group = |group: &str| view.has_group(&namespace, group);
        let invalid = check_subject("namespace", &namespace, || namespaces.contains(&namespace))
            .and_then(|()| check_subject("group", &group, || has_group(&group)))
            .and_then(|()| check_new_rules(&policy.to_api("", "").rules, &[], has_group))
            .err()?;
        Some(format!("stored policy {}: {invalid}", quoted(&format!("{namespace}/{}", write_group(&group)))))
    });
    rules.take(RULE_PROBLEMS_SHOWN).chain(policies.take(RULE_PROBLEMS_SHOWN)).collect()
}
