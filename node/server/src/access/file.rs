//! Parses and validates the TOML file of access rules.

use std::{io, path::PathBuf};

use http::Uri;
use rollcall_registry::model::ids::DEFAULT_NAMESPACE;
use rollcall_transport::as_utf8;
use serde::Deserialize;
use thiserror::Error;

use super::{
    identity::{Rule, Verb},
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
pub(super) struct IssuerEntry {
    pub(super) name: String,
    pub(super) issuer: String,
    pub(super) audience: String,
    keys: String,
    #[serde(default)]
    pub(super) keys_ca: Option<PathBuf>,
    #[serde(default)]
    pub(super) roles_claim: Option<String>,
}

/// The location of an issuer's JSON Web Key Set.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Keys<'a> {
    /// A path relative to the directory of the rules file.
    File(&'a str),
    Url(&'a str),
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
}

fn default_namespace() -> Vec<String> {
    vec![DEFAULT_NAMESPACE.to_owned()]
}

/// Parses the file. Errors give the line number but omit the parser's source excerpt, which could
/// contain a secret.
pub(super) fn read(text: &[u8]) -> Result<RulesFile, AccessError> {
    let text = String::from_utf8(as_utf8(text.to_vec()))
        .map_err(|error| AccessError::Malformed(error.utf8_error().to_string()))?;
    toml::from_str(&text).map_err(|error| {
        let before = error.span().and_then(|span| text.get(..span.start));
        let line = before.map(|before| format!("line {}: ", before.matches('\n').count() + 1));
        AccessError::Malformed(format!("{}{}", line.unwrap_or_default(), error.message()))
    })
}

/// Validates the rules in `text`, using `keys` as the key set of every issuer. Empty `keys` stand
/// for a set that has not been fetched yet.
///
/// # Errors
/// Fails if the rules or the key set are invalid.
pub fn check(text: &[u8], keys: &[u8]) -> Result<(), AccessError> {
    let parsed = read(text)?;
    let keys = vec![keys; parsed.issuers.len()];
    policy(parsed, &keys).map(drop)
}

/// Builds a rule set from the parsed file. `keys` holds one key set per issuer, in order, where an
/// empty one has not been fetched yet.
pub(super) fn policy(parsed: RulesFile, keys: &[impl AsRef<[u8]>]) -> Result<RuleSet, AccessError> {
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
        issuers: issuers
            .map(|(issuer, keys)| Issuer::read(issuer, keys.as_ref()))
            .collect::<Result<_, _>>()?,
        tokens: parsed.tokens.into_iter().map(StaticToken::read).collect::<Result<_, _>>()?,
        roles: parsed.roles.into_iter().map(Role::read).collect::<Result<_, _>>()?,
    })
}

impl IssuerEntry {
    /// Returns the location of the issuer's key set.
    ///
    /// # Errors
    /// Fails if the URL is malformed, or is neither HTTPS nor HTTP on loopback.
    pub(super) fn keys(&self) -> Result<Keys<'_>, AccessError> {
        if !self.keys.contains("://") {
            return Ok(Keys::File(&self.keys));
        }
        let problem =
            |what: &str| AccessError::Entry(format!("issuer `{}`: the `keys` URL {what}", self.name));
        let uri: Uri = self.keys.parse().map_err(|_| problem("is malformed"))?;
        let is_loopback = matches!(uri.host(), Some("localhost" | "127.0.0.1" | "[::1]"));
        match uri.scheme_str() {
            Some("https") => Ok(Keys::Url(&self.keys)),
            // Plain HTTP is safe on loopback, for example to a sidecar proxy.
            Some("http") if is_loopback => Ok(Keys::Url(&self.keys)),
            _ => Err(problem("must use https: over plain HTTP, an attacker could substitute the keys")),
        }
    }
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
        Ok(Self { name: parsed.name, members: patterns(&parsed.members)?, rules: rules.into() })
    }
}

impl Rule {
    fn read(parsed: RuleEntry) -> Result<Self, AccessError> {
        Ok(Self {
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
