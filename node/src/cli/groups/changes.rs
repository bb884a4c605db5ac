//! Describes the changes that a policy file makes.
//!
//! Fields are compared in their generic JSON form, so a field that is added to the API shows up
//! without a change here.

use std::collections::{BTreeMap, BTreeSet};

use rollcall_proto::api::{GroupPolicy, GroupPolicyChange, PolicyRule};
use rollcall_server::policy_file;
use serde_json::Value;

use crate::cli::output;

/// Longer values, such as the text of a fallback reply, are shortened to this many characters.
const VALUE_CHARS: usize = 120;

/// Formats one table of the changed policies and one of their changed fields. Groups outside
/// `namespace` are prefixed with their own namespace.
pub(super) fn describe(changes: Vec<GroupPolicyChange>, namespace: &str) -> Result<String, String> {
    let (mut policies, mut fields) = (Vec::new(), Vec::new());
    for change in changes {
        let (before, after) = (change.before.unwrap_or_default(), change.after.unwrap_or_default());
        let mut group = policy_file::write_group(&after.group);
        if after.namespace != namespace {
            group = format!("{}/{group}", after.namespace);
        }
        let what = match (before.etag.is_empty(), after.etag.is_empty()) {
            (true, _) => "new",
            (false, true) => "removed",
            (false, false) => "changed",
        };
        policies.push([group.clone(), what.to_owned(), changed_rules(&before.rules, &after.rules)]);
        let (old, new) = (values(&before, &after)?, values(&after, &before)?);
        for field in old.keys().chain(new.keys()).collect::<BTreeSet<_>>() {
            let (old, new) = (old.get(field), new.get(field));
            if old != new {
                fields.push([group.clone(), field.clone(), shorten(old), shorten(new)]);
            }
        }
    }
    let mut text = output::table(["group", "policy", "rules"], policies);
    if !fields.is_empty() {
        text = format!("{text}\n\n{}", output::table(["group", "field", "before", "after"], fields));
    }
    Ok(text)
}

fn find<'a>(rules: &'a [PolicyRule], name: &str) -> Option<&'a PolicyRule> {
    rules.iter().find(|rule| rule.name == name)
}

/// Lists the rules that were added (`+`), changed (`~`) or removed (`-`).
fn changed_rules(before: &[PolicyRule], after: &[PolicyRule]) -> String {
    let added = after.iter().filter_map(|rule| match find(before, &rule.name) {
        None => Some(format!("+{}", rule.name)),
        Some(known) => (known != rule).then(|| format!("~{}", rule.name)),
    });
    let removed = before.iter().filter(|rule| find(after, &rule.name).is_none());
    added.chain(removed.map(|rule| format!("-{}", rule.name))).collect::<Vec<_>>().join(" ")
}

/// Flattens `policy` into a map from dotted field paths to values. A rule is included only if
/// `other` has a rule with the same name.
fn values(policy: &GroupPolicy, other: &GroupPolicy) -> Result<BTreeMap<String, String>, String> {
    let rules = policy.rules.iter().filter(|rule| find(&other.rules, &rule.name).is_some());
    let common = GroupPolicy { rules: rules.cloned().collect(), ..policy.clone() };
    let mut values = BTreeMap::new();
    // Order matters, because for several kinds of rule the first match wins.
    let names: Vec<&str> = common.rules.iter().map(|rule| rule.name.as_str()).collect();
    values.insert("order of rules".to_owned(), names.join(" "));
    for (field, value) in policy_file::as_written(&common)?.as_object().into_iter().flatten() {
        match value {
            Value::Array(rules) if field == "rules" => {
                for (name, rule) in names.iter().zip(rules) {
                    flatten(format!("rules.{name}"), rule, &mut values);
                }
            }
            value => flatten(field.clone(), value, &mut values),
        }
    }
    Ok(values)
}

fn flatten(path: String, value: &Value, values: &mut BTreeMap<String, String>) {
    match value {
        Value::Object(fields) if !fields.is_empty() => {
            fields.iter().for_each(|(name, value)| flatten(format!("{path}.{name}"), value, values));
        }
        Value::String(text) if !text.is_empty() => drop(values.insert(path, text.clone())),
        value => drop(values.insert(path, value.to_string())),
    }
}

fn shorten(value: Option<&String>) -> String {
    let value = value.map_or("", String::as_str);
    match value.char_indices().nth(VALUE_CHARS) {
        Some((end, _)) => format!("{}…", &value[..end]),
        None => value.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(fields: &str) -> Option<GroupPolicy> {
        policy_file::read(&format!("[[policies]]\nnamespace = 'shop'\netag = '1'\n{fields}")).unwrap().pop()
    }

    #[test]
    fn each_policy_change_is_printed_as_row() {
        let before = policy(
            "max_timeout = '5s'\nwebhook = { url = 'http://a/', topic = 'door' }\n\
             rules = [{ name = 'a', deny = {} }, { name = 'b', limit.per_second = 1 }, { name = 'c', deny = {} }]",
        );
        let after = policy(
            "max_timeout = '9s'\nwebhook.url = 'http://a/'\nquotas.sample_bytes = '1MiB'\n\
             rules = [{ name = 'b', limit.per_second = 2 }, { name = 'a', deny = {} }, { name = 'd', deny = {} }]",
        );
        let text = describe(vec![GroupPolicyChange { before, after }], "default").unwrap();
        let rows: Vec<_> =
            text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
        let expected = [
            "GROUP POLICY RULES",
            "shop/* changed ~b +d -c",
            "",
            "GROUP FIELD BEFORE AFTER",
            "shop/* max_timeout 5s 9s",
            "shop/* order of rules a b b a",
            "shop/* quotas.sample_bytes - 1MiB",
            "shop/* rules.b.limit.per_second 1 2",
            "shop/* webhook.topic door -",
        ];
        assert_eq!(rows, expected);
    }
}
