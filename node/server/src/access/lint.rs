//! Finds the parts of access rules that do not mean what they say.
//!
//! New rules with such a problem are refused. Rules that are already stored in the cluster still
//! load, with the safe meaning that `file` gives them.

use std::collections::HashSet;

use rollcall_proto::names::{self, Mistake};

use super::{
    claims::ClaimPath,
    declared::Declared,
    file::{self, OWN_NAME, RuleEntry, RulesFile, TokenEntry},
    identity::Verb,
    issuer_entry::IssuerEntry,
    member_names::{self, CLAIM, JWT, TOKEN, shown},
};

/// Returns the problems of the rules in `text`.
pub(crate) fn lint(text: &str) -> Vec<String> {
    match file::read(text.as_bytes()) {
        Ok(rules) => problems(&rules, &Declared::of(&rules)),
        Err(error) => vec![error.to_string()],
    }
}

/// Returns a message for each problem, which starts with its location.
pub(super) fn problems(rules: &RulesFile, declared: &Declared<'_>) -> Vec<String> {
    let mut problems = Vec::new();
    let mut add = |place: String, found: Vec<String>| {
        problems.extend(found.iter().map(|problem| format!("{place}: {problem}")));
    };
    for (at, entry) in rules.revoked.iter().enumerate() {
        add(format!("revoked[{at}]"), Vec::from_iter(check_revoked(entry, declared)));
    }
    for issuer in &rules.issuers {
        add(format!("issuer {}", names::quoted(&issuer.name)), check_issuer(issuer));
    }
    for (at, token) in rules.tokens.iter().enumerate() {
        add(format!("tokens[{at}]"), Vec::from_iter(check_token(token, declared)));
    }
    let revoked: HashSet<&str> = rules.revoked.iter().map(String::as_str).collect();
    for role in &rules.roles {
        let place = format!("role {}", names::quoted(&role.name));
        add(place.clone(), Vec::from_iter(check_text("name", &role.name)));
        for (at, entry) in role.members.iter().enumerate() {
            add(format!("{place}, members[{at}]"), Vec::from_iter(check_member(entry, declared, &revoked)));
        }
        for (at, rule) in role.allow.iter().enumerate() {
            add(format!("{place}, allow[{at}]"), check_rule(rule));
        }
    }
    problems
}

/// Checks a value that a provider may dictate, so that any punctuation is valid.
fn check_text(field: &str, text: &str) -> Option<String> {
    let mistake = names::check(text).err()?;
    matches!(mistake, Mistake::Empty | Mistake::Space | Mistake::Invisible)
        .then(|| format!("`{field}` {mistake}"))
}

fn check_token(token: &TokenEntry, declared: &Declared<'_>) -> Option<String> {
    let name = shown(&token.name);
    let sharing = declared.by_hash.get(&token.sha256.to_lowercase()).map_or(0, Vec::len);
    Some(match names::check(&token.name) {
        _ if member_names::has_secret(&token.name) => "`name` is a secret, not a name".to_owned(),
        Err(mistake) => format!("the name {name} {mistake}"),
        _ if token.hash().is_none() => format!("`sha256` of {name} must be 64 hex digits"),
        _ if declared.tokens_like(&token.name).nth(1).is_some() => {
            format!("another token is also named {name}: rename or remove one")
        }
        _ if sharing > 1 => format!("another token has the `sha256` of {name}: remove one"),
        Ok(()) => return None,
    })
}

/// Checks the properties that entries of `revoked` and `members` share.
fn check_identity(field: &str, entry: &str, declared: &Declared<'_>) -> Option<String> {
    if declared.has_token(entry) && names::pattern(entry).is_ok() {
        return None;
    }
    if let Some(token) = declared.pasted_into(entry).first() {
        return Some(format!("the entry is a token's secret or hash, not its name: write {}", shown(token)));
    }
    member_names::problem(field, entry).or_else(|| {
        let meant = declared.near_misses(entry).into_iter().next()?;
        Some(format!("{} matches nobody: did you mean {}?", shown(entry), shown(&meant)))
    })
}

/// A revocation may outlive its entry in `[[tokens]]`, or name a token that the cluster stores.
fn check_revoked(entry: &str, declared: &Declared<'_>) -> Option<String> {
    check_identity("revoked", entry, declared).or_else(|| {
        let name = names::unescape_pattern(entry).strip_prefix(JWT)?;
        (declared.has_issuers() && declared.issuers_of(name).next().is_none())
            .then(|| format!("{} matches no entry in [[issuers]]", shown(entry)))
    })
}

fn check_member(entry: &str, declared: &Declared<'_>, revoked: &HashSet<&str>) -> Option<String> {
    check_identity("members", entry, declared).or_else(|| {
        let member = names::unescape_pattern(entry);
        let cause = if entry == "*" && declared.has_issuers() {
            "would include every user of the [[issuers]]: list the kinds that you mean, such as `token:*`, \
             `certificate:*`, `device:*` and `jwt:ISSUER/*`"
        } else if member.starts_with(TOKEN) {
            let may_be_absent = member.ends_with('*') || revoked.contains(entry);
            (!may_be_absent && !declared.has_token(entry)).then_some(
                "matches no entry in [[tokens]]: correct or remove it, or use `token create --role`",
            )?
        } else {
            let name = member.strip_prefix(JWT).or_else(|| member.strip_prefix(CLAIM.0))?;
            let issuers: Vec<_> = declared.issuers_of(name).collect();
            if issuers.is_empty() {
                "matches no entry in [[issuers]]"
            } else {
                (member_names::is_claim(entry) && !issuers.iter().any(|issuer| issuer.has_claim_members()))
                    .then_some(
                        "matches nobody: its issuer needs `groups_claim`, or `roles_claim` as an array",
                    )?
            }
        };
        Some(format!("{} {cause}", shown(entry)))
    })
}

fn check_issuer(issuer: &IssuerEntry) -> Vec<String> {
    let texts = [
        ("name", Some(&issuer.name)),
        ("issuer", issuer.issuer.as_ref()),
        ("audience", Some(&issuer.audience)),
    ];
    let mut findings: Vec<_> =
        texts.into_iter().filter_map(|(field, text)| check_text(field, text?)).collect();
    for (field, path) in issuer.claims() {
        let ClaimPath::Plain(name) = path else { continue };
        findings.extend(check_text(field, name));
        if name.contains('.') && !name.contains([':', '/']) {
            findings.push(format!(
                "`{field} = {path}` selects a top-level claim with a dot in its name: write {} for a \
                 nested claim, or [{path}] to confirm the name",
                path.split_at_dots()
            ));
        } else if field == "roles_claim" && name == "scope" {
            findings.push(format!("the claim `scope` is usually a string, which needs `{field} = [{path}]`"));
        }
    }
    findings
}

pub(super) fn check_rule(rule: &RuleEntry) -> Vec<String> {
    // `call` takes the same fields as `invoke`.
    let may =
        |verb: Verb| rule.may.contains(&verb) || (verb == Verb::Invoke && rule.may.contains(&Verb::Call));
    let mut findings = Vec::new();
    if rule.may.is_empty() {
        findings.push("`may` is empty".to_owned());
    }
    let has_invoke_devices = rule.invoke_devices.is_some();
    for (field, patterns, verb, is_needed) in [
        ("namespaces", &rule.namespaces[..], None, true),
        ("groups", &rule.groups[..], None, true),
        ("actions", &rule.actions[..], Some(Verb::Invoke), may(Verb::Invoke)),
        ("devices", &rule.devices[..], Some(Verb::Attach), may(Verb::Attach)),
        (
            "invoke_devices",
            rule.invoke_devices.as_deref().unwrap_or_default(),
            Some(Verb::Invoke),
            has_invoke_devices,
        ),
    ] {
        if is_needed && patterns.is_empty() {
            findings.push(format!("the rule matches nothing without `{field}`: list them, or use [\"*\"]"));
        }
        if let Some(verb) = verb.filter(|verb| !may(*verb) && file::is_limit(patterns)) {
            let hint = if may(Verb::Invoke) { ": use `invoke_devices`" } else { "" };
            findings.push(format!("`{field}` limits only `{}`, which is not in `may`{hint}", verb.as_str()));
        }
        for written in patterns.iter().filter(|written| *written != OWN_NAME) {
            findings.extend(
                names::pattern(written).err().map(|it| format!("`{field}`: {}", it.explain(written))),
            );
        }
    }
    if may(Verb::Invoke) && may(Verb::Attach) && file::is_limit(&rule.devices) && !has_invoke_devices {
        findings.push(
            "`devices` limits only `attach`: add `invoke_devices`, with [\"*\"] to allow calls to all devices"
                .to_owned(),
        );
    }
    findings
}

#[cfg(test)]
mod tests;
