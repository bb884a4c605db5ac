//! Refuses new rules that are well-formed but cannot have the effect that their author intends.
//!
//! These checks apply only to new rules, and are not part of parsing. Rules that are already stored
//! must keep their meaning, and must stay valid when other parts of their policy are edited.

use rollcall_proto::{
    api::{CallMatch, PolicyRule, SteerRule, fallback_rule::Source, policy_rule::Kind},
    control::escape,
};

use crate::{
    access::caller_name_problem,
    calls::{InvalidField, validate},
};

/// Checks the entries of `rules` that are not already in `stored`.
///
/// # Errors
///
/// Returns the first invalid field, with its path in the policy.
pub fn check_new_rules(
    rules: &[PolicyRule],
    stored: &[PolicyRule],
    group_exists: impl Fn(&str) -> bool,
) -> Result<(), InvalidField> {
    for (at, rule) in rules.iter().enumerate().filter(|(_, rule)| !stored.contains(rule)) {
        check_rule(rule, &group_exists).map_err(|invalid| invalid.within(&format!("rules[{at}]")))?;
    }
    Ok(())
}

fn check_rule(rule: &PolicyRule, group_exists: impl Fn(&str) -> bool) -> Result<(), InvalidField> {
    if let Some(when) = &rule.when {
        check_conditions(when).map_err(|invalid| invalid.within("when"))?;
    }
    let (field, group) = match &rule.kind {
        Some(Kind::Steer(steer)) => return check_steering(steer),
        Some(Kind::Copy(copy)) => ("copy.group", &copy.group),
        Some(Kind::Fallback(fallback)) => match &fallback.source {
            Some(Source::Group(group)) => ("fallback.group", group),
            _ => return Ok(()),
        },
        _ => return Ok(()),
    };
    validate::literal(field, group, || group_exists(group))
}

fn check_steering(steer: &SteerRule) -> Result<(), InvalidField> {
    for (key, value) in &steer.labels {
        validate::literal("steer.labels", key, || false)?;
        validate::literal("steer.labels", value, || false)?;
        if steer.labels.get(&format!("!{key}")) == Some(value) {
            let problem = format!("no device can both have and lack `{}={}`", escape(key), escape(value));
            return Err(InvalidField::new("steer.labels", problem));
        }
    }
    Ok(())
}

fn check_conditions(when: &CallMatch) -> Result<(), InvalidField> {
    for (at, caller) in when.callers.iter().enumerate() {
        let has_no_name = caller.split_once(':').is_some_and(|(_, name)| name.is_empty());
        let no_name = || {
            has_no_name
                .then(|| format!("`{}` matches no identity: add a name, or `*` for all", escape(caller)))
        };
        if let Some(problem) = caller_name_problem("callers", &escape(caller)).or_else(no_name) {
            return Err(InvalidField::new(format!("callers[{at}]"), problem));
        }
    }
    let mut names: Vec<&String> = when.metadata.keys().collect();
    names.sort_by_key(|name| (name.to_ascii_lowercase(), *name));
    for name in &names {
        validate::literal("metadata", name, || false)?;
    }
    if let Some([one, other]) = names.windows(2).find(|pair| pair[0].eq_ignore_ascii_case(pair[1])) {
        let (one, other) = (escape(one), escape(other));
        let problem = format!("`{one}` and `{other}` are the same name, because case is ignored");
        return Err(InvalidField::new("metadata", problem));
    }
    validate::literal("percent_by", &when.percent_by, || false)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy_file;

    fn rules(rule: &str) -> Vec<PolicyRule> {
        let file = format!("policies = [{{ rules = [{{ name = 'a', {rule} }}] }}]");
        policy_file::read(&file).unwrap().remove(0).rules
    }

    #[test]
    fn ineffective_rule_is_refused_unless_already_stored() {
        for (rule, expected) in [
            ("copy.group = 'new*'", "rules[0].copy.group: `new*` is a pattern"),
            ("steer.labels.v = '1*'", "rules[0].steer.labels: `1*` is a pattern"),
            ("steer.labels = { v = '1', '!v' = '1' }", "rules[0].steer.labels: no device can"),
            (
                "deny = {}, when.callers = ['token:']",
                "rules[0].when.callers[0]: `token:` matches no identity",
            ),
            ("fallback.group = '*'", "rules[0].fallback.group: `*` is a pattern"),
            (
                "deny = {}, when.callers = ['shop']",
                "rules[0].when.callers[0]: `shop` in `callers` matches no",
            ),
            ("deny = {}, when.metadata = { 'x-*' = '1' }", "rules[0].when.metadata: `x-*` is a pattern"),
            ("deny = {}, when.metadata = { a = '1', A = '2' }", "rules[0].when.metadata: `A` and `a` are"),
            ("deny = {}, when = { percent = 5, percent_by = '*' }", "rules[0].when.percent_by: `*` is"),
        ] {
            let rules = rules(rule);
            let error = check_new_rules(&rules, &[], |_| false).expect_err(rule).to_string();
            assert!(error.starts_with(expected), "{error}");
            assert_eq!(check_new_rules(&rules, &rules, |_| false), Ok(()));
        }
    }

    #[test]
    fn working_patterns_and_existing_groups_are_accepted() {
        let rule = "copy.group = 'a*', when = { callers = ['*', 'token:*', 'anyone'], metadata.app = '1.*' }";
        assert_eq!(check_new_rules(&rules(rule), &[], |group| group == "a*"), Ok(()));
    }
}
