//! Parses and validates the TOML file of access rules.

use std::{io, path::PathBuf};

use rollcall_registry::model::ids::DEFAULT_NAMESPACE;
use rollcall_transport::as_utf8;
use serde::Deserialize;
use thiserror::Error;

use super::{
    discovery::IssuerKeys,
    identity::{Rule, Verb},
    issuer_entry::IssuerEntry,
    jwt::Issuer,
    member_names,
    pattern::Pattern,
    rule_set::{Role, RuleSet, StaticToken},
};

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
    revoked: Vec<String>,
    #[serde(default)]
    pub(super) issuers: Vec<IssuerEntry>,
    #[serde(default)]
    tokens: Vec<TokenEntry>,
    #[serde(default)]
    roles: Vec<RoleEntry>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct TokenEntry {
    name: String,
    sha256: String,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RoleEntry {
    name: String,
    members: Vec<String>,
    allow: Vec<RuleEntry>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RuleEntry {
    may: Vec<Verb>,
    #[serde(default = "default_namespace")]
    namespaces: Vec<String>,
    #[serde(default)]
    groups: Vec<String>,
    #[serde(default)]
    actions: Vec<String>,
    #[serde(default)]
    devices: Vec<String>,
    /// Separate from `devices`, which released versions accept for `invoke` but ignore.
    invoke_devices: Option<Vec<String>>,
}

fn default_namespace() -> Vec<String> {
    vec![DEFAULT_NAMESPACE.to_owned()]
}

/// Parses the file. Errors give the line number but omit the parser's source excerpt, which could
/// contain a secret.
pub(super) fn read(text: &[u8]) -> Result<RulesFile, AccessError> {
    let text = String::from_utf8(as_utf8(text.to_vec()))
        .map_err(|error| AccessError::Malformed(error.utf8_error().to_string()))?;
    let parsed: RulesFile = toml::from_str(&text).map_err(|error| {
        let before = error.span().and_then(|span| text.get(..span.start));
        let line = before.map(|before| format!("line {}: ", before.matches('\n').count() + 1));
        AccessError::Malformed(format!("{}{}", line.unwrap_or_default(), error.message()))
    })?;
    parsed.issuers.iter().try_for_each(IssuerEntry::validate)?;
    Ok(parsed)
}

/// Validates the rules in `text`, using `keys` as the key set of every issuer. Empty `keys` stand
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

/// Builds a rule set from the parsed file. `keys` holds one key set per issuer, in order, where an
/// empty one has not been fetched yet.
pub(super) fn policy(parsed: RulesFile, keys: &[IssuerKeys]) -> Result<RuleSet, AccessError> {
    let of_roles = parsed.roles.iter().flat_map(|role| &role.members).map(|entry| ("members", entry));
    let entries = parsed.revoked.iter().map(|entry| ("revoked", entry)).chain(of_roles);
    let problems = entries.filter_map(|(field, entry)| member_names::problem(field, entry)).collect();
    let (revoked_names, revoked): (Vec<_>, Vec<_>) =
        parsed.revoked.iter().partition(|entry| member_names::problem("revoked", entry).is_some());
    let issuers = parsed.issuers.into_iter().zip(keys);
    Ok(RuleSet {
        problems,
        revoked: patterns(revoked)?,
        revoked_names: patterns(
            revoked_names.into_iter().filter_map(|entry| member_names::without_kind(entry)),
        )?,
        issuers: issuers.map(|(issuer, keys)| Issuer::read(issuer, keys)).collect::<Result<_, _>>()?,
        tokens: parsed.tokens.into_iter().map(StaticToken::read).collect::<Result<_, _>>()?,
        roles: parsed.roles.into_iter().map(Role::read).collect::<Result<_, _>>()?,
    })
}

impl StaticToken {
    fn read(parsed: TokenEntry) -> Result<Self, AccessError> {
        let problem =
            || AccessError::Entry(format!("token `{}`: `sha256` must be 64 hex digits", parsed.name));
        let text = parsed.sha256.as_bytes();
        if text.len() != 64 || !text.iter().all(u8::is_ascii_hexdigit) {
            return Err(problem());
        }
        let mut sha256 = [0; 32];
        for (byte, digits) in sha256.iter_mut().zip(text.chunks(2)) {
            let digits = std::str::from_utf8(digits).map_err(|_| problem())?;
            *byte = u8::from_str_radix(digits, 16).map_err(|_| problem())?;
        }
        Ok(Self { name: parsed.name, sha256 })
    }
}

impl Role {
    fn read(parsed: RoleEntry) -> Result<Self, AccessError> {
        let rules: Vec<_> = parsed.allow.into_iter().map(Rule::read).collect::<Result<_, _>>()?;
        let (claims, members): (Vec<_>, Vec<_>) =
            parsed.members.iter().partition(|it| member_names::is_claim(it));
        Ok(Self {
            name: parsed.name,
            members: patterns(members)?,
            claims: patterns(claims)?,
            rules: rules.into(),
        })
    }
}

impl Rule {
    fn read(parsed: RuleEntry) -> Result<Self, AccessError> {
        let invalid = |problem: &str| Err(AccessError::Entry(format!("`invoke_devices` {problem}")));
        let invoke_devices = match &parsed.invoke_devices {
            None => vec![Pattern::Any],
            Some(_) if !parsed.may.contains(&Verb::Invoke) => {
                return invalid("limits only `invoke`, which its rule does not list in `may`");
            }
            Some(listed) if listed.is_empty() => {
                return invalid("is empty: list devices, or remove its rule");
            }
            Some(listed) => patterns(listed)?,
        };
        Ok(Self {
            invoke_devices,
            may: parsed.may,
            namespaces: patterns(&parsed.namespaces)?,
            groups: patterns(&parsed.groups)?,
            actions: patterns(&parsed.actions)?,
            devices: patterns(&parsed.devices)?,
        })
    }
}

fn patterns(texts: impl IntoIterator<Item: AsRef<str>>) -> Result<Vec<Pattern>, AccessError> {
    texts.into_iter().map(|text| Pattern::read(text.as_ref())).collect()
}
