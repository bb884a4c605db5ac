//! Parses the TOML file of access rules.
//!
//! Rules with the problems that `lint` finds are still converted, because the cluster may already
//! store them. They get their safe meaning: a revocation also covers the identities that it
//! probably stands for, and a grant covers no more than it says.

use std::{io, path::PathBuf};

use rollcall_proto::{names, storage::TokenRule};
use rollcall_registry::model::ids::DEFAULT_NAMESPACE;
use rollcall_transport::as_utf8;
use serde::{Deserialize, de::value::StrDeserializer};
use thiserror::Error;

use super::{
    declared::Declared,
    discovery::IssuerKeys,
    identity::{Rule, Verb},
    issuer_entry::IssuerEntry,
    jwt::Issuer,
    lint, member_names,
    pattern::Pattern,
    rule_set::{Role, RuleSet, StaticToken},
    tokens::TokenIndex,
};
use crate::limits::RULE_PROBLEMS_SHOWN;

/// The pattern that matches the name in the client's credential.
pub(super) const OWN_NAME: &str = "{name}";

/// An error in loading the access rules.
#[derive(Debug, Error)]
pub enum AccessError {
    /// The file, or a file that it refers to, cannot be read.
    #[error("cannot read {path}: {cause}")]
    Unreadable { path: PathBuf, cause: io::Error },
    /// The file is not valid TOML or does not match the schema.
    #[error("malformed `access` rules: {0}")]
    Malformed(String),
    /// An entry has an invalid value.
    #[error("invalid `access` rules: {0}")]
    Entry(String),
}

/// The schema of the file.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RulesFile {
    #[serde(default)]
    pub(super) revoked: Vec<String>,
    #[serde(default)]
    pub(super) issuers: Vec<IssuerEntry>,
    #[serde(default)]
    pub(super) tokens: Vec<TokenEntry>,
    #[serde(default)]
    pub(super) roles: Vec<RoleEntry>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct TokenEntry {
    pub(super) name: String,
    pub(super) sha256: String,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RoleEntry {
    pub(super) name: String,
    #[serde(default)]
    pub(super) members: Vec<String>,
    pub(super) allow: Vec<RuleEntry>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RuleEntry {
    pub(super) may: Vec<Verb>,
    #[serde(default = "default_namespace")]
    pub(super) namespaces: Vec<String>,
    #[serde(default)]
    pub(super) groups: Vec<String>,
    #[serde(default)]
    pub(super) actions: Vec<String>,
    /// The devices as which a client may attach.
    #[serde(default)]
    pub(super) devices: Vec<String>,
    pub(super) invoke_devices: Option<Vec<String>>,
}

fn default_namespace() -> Vec<String> {
    vec![DEFAULT_NAMESPACE.to_owned()]
}

/// Parses the file. Errors give the line number but omit the parser's source excerpt and quoted
/// values, which could contain a secret.
pub(super) fn read(text: &[u8]) -> Result<RulesFile, AccessError> {
    let text = String::from_utf8(as_utf8(text.to_vec()))
        .map_err(|error| AccessError::Malformed(error.utf8_error().to_string()))?;
    let parsed: RulesFile = toml::from_str(&text).map_err(|error| {
        let before = error.span().and_then(|span| text.get(..span.start));
        let line = before.map(|before| format!("line {}: ", before.matches('\n').count() + 1));
        let message = match error.message().split_once(" string \"") {
            Some((start, rest)) => format!("{start} string{}", rest.rsplit('"').next().unwrap_or_default()),
            None => member_names::redact(error.message()),
        };
        AccessError::Malformed(format!("{}{message}", line.unwrap_or_default()))
    })?;
    parsed.issuers.iter().try_for_each(IssuerEntry::validate)?;
    Ok(parsed)
}

/// Returns whether the rules in `text` grant `call`, which nodes of 0.3.0 cannot parse.
pub(crate) fn grants_call(text: &str) -> bool {
    let grants = |role: &RoleEntry| role.allow.iter().any(|rule| rule.may.contains(&Verb::Call));
    read(text.as_bytes()).is_ok_and(|parsed| parsed.roles.iter().any(grants))
}

/// Loads `text` like stored rules, using `keys` as the key set of every issuer. Empty `keys` stand
/// for a set that has not been fetched yet.
///
/// # Errors
/// Fails if the rules or the key set are invalid.
pub fn check(text: &[u8], keys: &[u8]) -> Result<(), AccessError> {
    let parsed = read(text)?;
    let keys = IssuerKeys { set: keys.to_vec().into(), ..IssuerKeys::default() };
    let keys = vec![keys; parsed.issuers.len()];
    policy(parsed, &keys).map(drop)
}

/// Builds a rule set from the parsed file, with its safe meaning and its problems. `keys` holds one
/// key set per issuer, in order, where an empty one has not been fetched yet.
pub(super) fn policy(parsed: RulesFile, keys: &[IssuerKeys]) -> Result<RuleSet, AccessError> {
    let declared = Declared::of(&parsed);
    let problems = lint::problems(&parsed, &declared);
    let (revoked, revoked_names) = revocations(&parsed.revoked, &declared);
    let token = |entry: TokenEntry| Some(StaticToken { sha256: entry.hash()?, name: entry.name });
    let issuers = parsed.issuers.into_iter().zip(keys);
    Ok(RuleSet {
        problems,
        revoked,
        revoked_names,
        stored_tokens: TokenIndex::default(),
        issuers: issuers.map(|(issuer, keys)| Issuer::read(issuer, keys)).collect::<Result<_, _>>()?,
        tokens: parsed.tokens.into_iter().filter_map(token).collect(),
        roles: parsed.roles.into_iter().map(Role::read).collect(),
    })
}

impl RuleSet {
    /// Refuses rules that have problems. Only rules that the cluster already stores are exempt.
    pub(super) fn checked(self) -> Result<Self, AccessError> {
        if self.problems.is_empty() {
            return Ok(self);
        }
        let (shown, omitted) = self.problems.split_at(self.problems.len().min(RULE_PROBLEMS_SHOWN));
        let more = if omitted.is_empty() { String::new() } else { format!("; and {} more", omitted.len()) };
        Err(AccessError::Entry(shown.join("; ") + &more))
    }
}

/// Returns the patterns for [`RuleSet::revoked`] and [`RuleSet::revoked_names`].
fn revocations(entries: &[String], declared: &Declared<'_>) -> (Vec<Pattern>, Vec<Pattern>) {
    let is_valid =
        |entry: &str| declared.has_token(entry) || member_names::problem("revoked", entry).is_none();
    let mut revoked = patterns(entries);
    let mut bare = Vec::new();
    for entry in entries.iter().filter(|entry| !declared.has_token(entry)) {
        revoked.extend(patterns([declared.pasted_into(entry), declared.near_misses(entry)].concat()));
        if !is_valid(entry) {
            let (valid, others): (Vec<_>, Vec<_>) =
                member_names::meant(entry).into_iter().partition(|it| is_valid(it));
            revoked.extend(patterns(valid));
            bare.extend(patterns(others.iter().filter_map(|it| member_names::without_kind(it))));
        }
    }
    // A secret with several names authenticates as only one of them.
    for names in declared.by_hash.values().filter(|names| names.len() > 1) {
        let identities: Vec<_> = names.iter().map(|name| format!("{}{name}", member_names::TOKEN)).collect();
        if identities.iter().any(|identity| revoked.iter().any(|pattern| pattern.matches(identity, ""))) {
            revoked.extend(identities.into_iter().map(Pattern::Exactly));
        }
    }
    (revoked, bare)
}

impl TokenEntry {
    /// Returns `None` unless `sha256` is 64 hex digits.
    pub(super) fn hash(&self) -> Option<[u8; 32]> {
        let digits: Vec<u32> = self.sha256.chars().map(|digit| digit.to_digit(16)).collect::<Option<_>>()?;
        let byte = |pair: &[u32]| u8::try_from(pair[0] << 4 | pair.get(1)?).ok();
        digits.chunks(2).map(byte).collect::<Option<Vec<u8>>>()?.try_into().ok()
    }
}

impl Role {
    fn read(parsed: RoleEntry) -> Self {
        let (claims, members): (Vec<_>, Vec<_>) =
            parsed.members.iter().partition(|it| member_names::is_claim(it));
        Self {
            name: parsed.name,
            members: patterns(members),
            claims: patterns(claims),
            rules: parsed.allow.into_iter().map(Rule::read).collect(),
        }
    }
}

impl Rule {
    fn read(parsed: RuleEntry) -> Self {
        let mut rule = Self {
            may: parsed.may,
            namespaces: granted(&parsed.namespaces),
            groups: granted(&parsed.groups),
            actions: granted(&parsed.actions),
            devices: granted(&parsed.devices),
            invoke_devices: parsed.invoke_devices.as_deref().map_or_else(|| vec![Pattern::Any], granted),
        };
        if is_limit(&parsed.devices) && !rule.may.contains(&Verb::Attach) {
            rule.limit_to_devices();
        }
        rule
    }

    /// Applies `devices` to calls, and removes the verbs that always cover whole groups.
    fn limit_to_devices(&mut self) {
        let within = |narrow: &[Pattern], wide: &[Pattern]| -> Vec<Pattern> {
            narrow.iter().filter(|it| wide.iter().any(|wide| wide.covers(it, ""))).cloned().collect()
        };
        self.invoke_devices =
            [within(&self.devices, &self.invoke_devices), within(&self.invoke_devices, &self.devices)]
                .concat();
        // Somebody must remain able to correct the rules.
        let is_everywhere = self.namespaces.contains(&Pattern::Any) && self.groups.contains(&Pattern::Any);
        self.may.retain(|verb| *verb == Verb::Invoke || (*verb == Verb::Administer && is_everywhere));
    }
}

/// Reads a rule of a stored token. Returns its safe meaning, and its problems.
pub(super) fn token_rule(rule: &TokenRule) -> (Rule, Vec<String>) {
    let TokenRule { may, namespaces, groups, actions, devices, invoke_devices } = rule.clone();
    let mut problems = Vec::new();
    let verb = |name: &String| {
        let verb = Verb::deserialize(StrDeserializer::<serde::de::value::Error>::new(name));
        verb.map_err(|error| problems.push(format!("`may`: {error}"))).ok()
    };
    let may = may.iter().filter_map(verb).collect();
    let invoke_devices = Some(invoke_devices).filter(|patterns| !patterns.is_empty());
    let entry = RuleEntry { may, namespaces, groups, actions, devices, invoke_devices };
    problems.extend(lint::check_rule(&entry));
    (Rule::read(entry), problems)
}

/// Returns whether a list of patterns is given, and selects only some names.
pub(super) fn is_limit(written: &[String]) -> bool {
    !written.is_empty() && written.iter().all(|pattern| pattern != "*")
}

/// Reads the patterns of a grant, except those that match a name which a `!NAME` tries to exclude.
fn granted(written: &[String]) -> Vec<Pattern> {
    let excluded = patterns(written.iter().filter_map(|it| it.strip_prefix('!')));
    let mut granted = patterns(written);
    granted.retain(|pattern| !excluded.iter().any(|it| pattern.covers(it, "")));
    granted
}

/// Reads patterns, and skips the invalid ones.
fn patterns(written: impl IntoIterator<Item: AsRef<str>>) -> Vec<Pattern> {
    let read = |written: &str| match names::unescape_pattern(written) {
        OWN_NAME if written != OWN_NAME => Some(Pattern::Exactly(OWN_NAME.to_owned())),
        text => Pattern::read(text).ok(),
    };
    written.into_iter().filter_map(|written| read(written.as_ref())).collect()
}
