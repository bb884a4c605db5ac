//! Reads roles, groups and a display name from the claims of a verified JWT.

use std::fmt;

use rollcall_proto::control::escape;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::issuer_entry::IssuerEntry;
use crate::limits::DISPLAY_NAME_CHARS;

/// The claims of a token, by name.
pub(super) type ClaimSet = Map<String, Value>;

/// The location of a claim in a token.
#[derive(Debug, Deserialize)]
#[serde(untagged, expecting = "expected a claim's name, or its path as an array of names")]
pub(super) enum ClaimPath {
    /// A top-level claim. Dots are part of the name, which is often a URL.
    Plain(String),
    Nested(Vec<String>),
}

impl ClaimPath {
    fn names(&self) -> &[String] {
        match self {
            Self::Plain(name) => std::slice::from_ref(name),
            Self::Nested(names) => names,
        }
    }

    pub(super) fn has_empty_name(&self) -> bool {
        self.names().is_empty() || self.names().iter().any(String::is_empty)
    }

    /// Returns the path that results from treating dots as separators.
    pub(super) fn split_at_dots(&self) -> Self {
        Self::Nested(self.names().iter().flat_map(|name| name.split('.')).map(str::to_owned).collect())
    }

    fn find<'a>(&self, claims: &'a ClaimSet) -> Option<&'a Value> {
        let (first, rest) = self.names().split_first()?;
        rest.iter().try_fold(claims.get(first)?, |value, name| value.get(name))
    }
}

/// Formats the path as it is written in the access rules.
impl fmt::Display for ClaimPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Plain(name) => write!(f, "{name:?}"),
            Self::Nested(names) => write!(f, "{names:?}"),
        }
    }
}

/// The roles and memberships that a token claims.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Claimed {
    /// Each grants the role of the same name.
    pub(super) roles: Vec<String>,
    /// Names of the form `claim:ISSUER/VALUE`, which a role can list in `members`.
    pub(super) members: Vec<String>,
}

impl IssuerEntry {
    pub(super) fn claimed(&self, claims: &ClaimSet) -> Claimed {
        let mut claimed = self.by_roles_claim(claims);
        claimed.members.extend(self.by_groups_claim(claims).members);
        claimed
    }

    /// Returns whether the issuer's tokens can match `claim:` members.
    pub(super) fn has_claim_members(&self) -> bool {
        self.groups_claim.is_some() || matches!(self.roles_claim, Some(ClaimPath::Nested(_)))
    }

    pub(super) fn display_name(&self, claims: &ClaimSet) -> Option<Box<str>> {
        let name = self.name_claim.as_ref()?.find(claims)?.as_str().filter(|name| !name.is_empty())?;
        // Users can often choose this name themselves.
        Some(escape(&shortened(name)).into())
    }

    fn by_roles_claim(&self, claims: &ClaimSet) -> Claimed {
        let Some(path) = &self.roles_claim else { return Claimed::default() };
        let roles = match (path, path.find(claims)) {
            // Released versions accept this form, so it must not grant more than it does there.
            (ClaimPath::Plain(_), value) => return Claimed { roles: strings(value), members: Vec::new() },
            (_, Some(Value::String(text))) => text.split_ascii_whitespace().map(str::to_owned).collect(),
            (_, value) => strings(value),
        };
        Claimed { members: self.members(&roles), roles }
    }

    fn by_groups_claim(&self, claims: &ClaimSet) -> Claimed {
        let groups = match self.groups_claim.as_ref().and_then(|path| path.find(claims)) {
            // Not split, because a group's name can contain spaces.
            Some(Value::String(group)) => vec![group.clone()],
            value => strings(value),
        };
        Claimed { roles: Vec::new(), members: self.members(&groups) }
    }

    fn members(&self, values: &[String]) -> Vec<String> {
        values.iter().map(|value| format!("claim:{}/{value}", self.name)).collect()
    }

    /// Explains each configured claim that has no effect. `grants` returns whether any role applies.
    pub(super) fn explain(&self, claims: &ClaimSet, grants: impl Fn(&Claimed) -> bool) -> Vec<String> {
        let member = format!("`claim:{}/VALUE`", self.name);
        let roles = self.roles_claim.as_ref().filter(|_| !grants(&self.by_roles_claim(claims))).map(|path| {
            let problem = match (path, path.find(claims)) {
                (ClaimPath::Plain(_), Some(Value::String(_))) => {
                    format!("is a string: write `roles_claim = [{path}]` to accept strings")
                }
                (ClaimPath::Plain(_), _) => {
                    format!("lists no role's name; {member} members need `roles_claim = [{path}]`")
                }
                (ClaimPath::Nested(_), _) => format!("lists no role's name and matches no {member} member"),
            };
            note("roles_claim", path, claims, &problem)
        });
        let groups = self.groups_claim.as_ref().filter(|_| !grants(&self.by_groups_claim(claims)));
        let groups =
            groups.map(|path| note("groups_claim", path, claims, &format!("matches no {member} member")));
        let name = self.name_claim.as_ref().filter(|_| self.display_name(claims).is_none());
        let name = name.map(|path| note("name_claim", path, claims, "is empty or not a string"));
        [roles, groups, name].into_iter().flatten().collect()
    }
}

/// Describes why the claim at `path` has no effect. `problem` applies if the token has the claim.
fn note(field: &str, path: &ClaimPath, claims: &ClaimSet, problem: &str) -> String {
    let nested = path.split_at_dots();
    // OpenID Connect Core 1.0, section 5.6.2.
    let distributed = claims.get("_claim_names").and_then(|names| path.find(names.as_object()?));
    let cause = match path.find(claims) {
        Some(Value::Object(inner)) => {
            format!("the claim is an object: extend the path with one of {}", names(inner))
        }
        Some(value) => format!("the claim's value {} {problem}", shortened(&value.to_string())),
        None if nested.find(claims).is_some() => format!("the claim is nested: write `{field} = {nested}`"),
        None if distributed.is_some() => {
            "the provider left the claim out of the token, as it does for users with many groups".to_owned()
        }
        None => format!("the token has no such claim, only {}", names(claims)),
    };
    escape(&format!("`{field} = {path}` has no effect: {cause}")).into()
}

fn names(claims: &ClaimSet) -> String {
    shortened(&claims.keys().map(String::as_str).collect::<Vec<_>>().join(", "))
}

pub(super) fn shortened(text: &str) -> String {
    match text.char_indices().nth(DISPLAY_NAME_CHARS) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}

/// Returns the strings in `value` if it is an array.
fn strings(value: Option<&Value>) -> Vec<String> {
    value
        .and_then(Value::as_array)
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
        .map(str::to_owned)
        .collect()
}
