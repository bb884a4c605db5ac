//! Refuses new rules that are well-formed but cannot have the effect that their author intends.
//!
//! These checks apply only to new rules, and are not part of parsing. Rules that are already stored
//! must still load, and must stay valid when other parts of their policy are edited.

use ipnet::IpNet;
use rollcall_proto::{
    api::{CallMatch, PolicyRule, SteerRule, fallback_rule::Source, policy_rule::Kind},
    control::escape,
    names::{self, Mistake},
};

use crate::{
    access::{caller_name_problem, meant_callers},
    calls::{InvalidField, validate},
    telemetry::ANYONE,
};

/// Checks the namespace or group that a policy is for. The API takes these names verbatim, so an
/// unusual one is confirmed by a device that has it, for which `exists` returns true.
///
/// # Errors
///
/// Fails if the name is probably a mistake.
pub fn check_subject(
    field: &'static str,
    name: &str,
    exists: impl FnOnce() -> bool,
) -> Result<(), InvalidField> {
    match names::check(name) {
        Err(mistake) if mistake != Mistake::Empty && !exists() => Err(InvalidField::new(
            field,
            format!("{} {mistake}; it is valid only if a device has it", names::quoted(name)),
        )),
        _ => Ok(()),
    }
}

/// Returns the conditions of a stored `deny` rule, extended by the names that its mistyped ones
/// probably stand for.
pub(super) fn as_meant(when: &CallMatch) -> CallMatch {
    let is_valid = |pattern: &String| names::pattern(pattern).is_ok();
    let callers = when.callers.iter().filter(|it| caller_name_problem("callers", it).is_some());
    let actions = when.actions.iter().filter(|it| !is_valid(it));
    let mut meant = when.clone();
    meant.callers.extend(callers.flat_map(|it| meant_callers(it)).filter(is_valid));
    meant.actions.extend(actions.flat_map(|it| names::meant(it)).filter(is_valid));
    meant
}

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
    let names_anyone = rule.when.iter().flat_map(|when| &when.callers).any(|caller| caller == ANYONE);
    let (field, group) = match &rule.kind {
        Some(Kind::Deny(_)) if names_anyone => {
            let problem = "has `anyone`, which here matches only callers without credentials: omit `callers` \
                 to deny all callers, or use an `allow` rule to require credentials";
            return Err(InvalidField::new("when.callers", problem));
        }
        Some(Kind::Steer(steer)) => return check_steering(steer),
        Some(Kind::Copy(copy)) => ("copy.group", &copy.group),
        Some(Kind::Fallback(fallback)) => match &fallback.source {
            Some(Source::Group(group)) => ("fallback.group", group),
            _ => return Ok(()),
        },
        _ => return Ok(()),
    };
    if group_exists(group) { Ok(()) } else { exact(field, group) }
}

/// Checks a name or value that may be empty.
fn exact(field: &'static str, written: &str) -> Result<(), InvalidField> {
    validate::name(field, written)?;
    refuse(field, written, names::exact(written).err())
}

fn refuse(field: &str, written: &str, mistake: Option<Mistake>) -> Result<(), InvalidField> {
    let mistake = mistake.filter(|mistake| *mistake != Mistake::Empty);
    mistake.map_or(Ok(()), |mistake| Err(InvalidField::new(field.to_owned(), mistake.explain(written))))
}

fn check_steering(steer: &SteerRule) -> Result<(), InvalidField> {
    for (key, value) in &steer.labels {
        exact("steer.labels", key.strip_prefix('!').unwrap_or(key))?;
        exact("steer.labels", value)?;
        if steer.labels.get(&format!("!{key}")) == Some(value) {
            let problem = format!("no device can both have and lack `{}={}`", escape(key), escape(value));
            return Err(InvalidField::new("steer.labels", problem));
        }
    }
    Ok(())
}

fn check_conditions(when: &CallMatch) -> Result<(), InvalidField> {
    for (at, caller) in when.callers.iter().enumerate() {
        if let Some(problem) = caller_name_problem("callers", caller) {
            return Err(InvalidField::new(format!("callers[{at}]"), problem));
        }
    }
    for (at, action) in when.actions.iter().enumerate() {
        refuse(&format!("actions[{at}]"), action, names::pattern(action).err())?;
    }
    for (at, address) in when.addresses.iter().enumerate() {
        if let Some(network) = address.parse::<IpNet>().ok().filter(|network| *network != network.trunc()) {
            let problem =
                format!("`{address}` has host bits set: write {} or {}", network.addr(), network.trunc());
            return Err(InvalidField::new(format!("addresses[{at}]"), problem));
        }
    }
    for value in when.metadata.values() {
        refuse("metadata", value, names::pattern(value).err())?;
    }
    let mut names: Vec<&String> = when.metadata.keys().collect();
    names.sort_by_key(|name| (name.to_ascii_lowercase(), *name));
    for name in &names {
        exact("metadata", name)?;
    }
    if let Some([one, other]) = names.windows(2).find(|pair| pair[0].eq_ignore_ascii_case(pair[1])) {
        let (one, other) = (escape(one), escape(other));
        let problem = format!("`{one}` and `{other}` are the same name, because case is ignored");
        return Err(InvalidField::new("metadata", problem));
    }
    exact("percent_by", &when.percent_by)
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
                "rules[0].when.callers[0]: `token:` in `callers` matches no identity",
            ),
            ("copy.group = 'a, b'", "rules[0].copy.group: `a, b` has several names"),
            ("steer.labels.v = '1,2'", "rules[0].steer.labels: `1,2` has several names"),
            (
                "deny = {}, when.callers = ['token: a']",
                "rules[0].when.callers[0]: `token: a` in `callers` has white",
            ),
            ("deny = {}, when.actions = ['a', 'b ']", "rules[0].when.actions[1]: `b ` has white space"),
            ("deny = {}, when.metadata.user = 'a,b'", "rules[0].when.metadata: `a,b` has several names"),
            (
                "allow = {}, when.addresses = ['10.1.2.3/8']",
                "rules[0].when.addresses[0]: `10.1.2.3/8` has host",
            ),
            ("deny = {}, when.callers = ['anyone']", "rules[0].when.callers: has `anyone`"),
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
        let confirmed = r"steer.labels = { '!model' = '\iPhone14,2' }, when.actions = ['\a,b']";
        assert_eq!(check_new_rules(&rules(confirmed), &[], |_| false), Ok(()));
    }
}
