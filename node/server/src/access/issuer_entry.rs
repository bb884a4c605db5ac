//! An entry of `[[issuers]]` in the access rules, and the sources from which it is completed.

use std::path::PathBuf;

use serde::Deserialize;

use super::{
    claims::ClaimPath,
    discovery::{Source, check_url},
    file::AccessError,
};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct IssuerEntry {
    pub(super) name: String,
    /// `None` for Kubernetes, whose API server reports it.
    pub(super) issuer: Option<String>,
    pub(super) audience: String,
    keys: Option<String>,
    pub(super) keys_ca: Option<PathBuf>,
    kubernetes: Option<bool>,
    pub(super) roles_claim: Option<ClaimPath>,
    pub(super) groups_claim: Option<ClaimPath>,
    pub(super) name_claim: Option<ClaimPath>,
    pub(super) login: Option<LoginEntry>,
}

/// The public OAuth client with which the console and the CLI sign in.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct LoginEntry {
    pub(super) client_id: String,
    #[serde(default = "default_scopes")]
    pub(super) scopes: Vec<String>,
}

fn default_scopes() -> Vec<String> {
    vec!["openid".to_owned()]
}

/// The location of an issuer's JSON Web Key Set.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Keys<'a> {
    /// A path relative to the directory of the rules file.
    File(&'a str),
    Remote(Source),
}

impl IssuerEntry {
    /// Returns the location of the issuer's key set.
    pub(super) fn keys(&self) -> Keys<'_> {
        match (&self.keys, &self.issuer) {
            (Some(url), _) if url.contains("://") => Keys::Remote(Source::KeySet(url.clone())),
            (Some(path), _) => Keys::File(path),
            (None, Some(issuer)) => Keys::Remote(Source::Discovery(issuer.clone())),
            (None, None) => Keys::Remote(Source::Kubernetes),
        }
    }

    /// Returns the source of the sign-in endpoints, or `None` if the issuer has no `login`.
    pub(super) fn endpoints(&self) -> Option<Source> {
        let issuer = self.login.as_ref().and(self.issuer.clone())?;
        Some(if self.keys.is_some() { Source::Endpoints(issuer) } else { Source::Discovery(issuer) })
    }

    /// Checks that the fields fit together, and that every URL is safe to fetch.
    pub(super) fn validate(&self) -> Result<(), AccessError> {
        let checked = self.check_sources().and_then(|()| self.check_claims());
        checked
            .and_then(|()| self.login.as_ref().map_or(Ok(()), LoginEntry::check))
            .map_err(|problem| AccessError::Entry(format!("issuer `{}`: {problem}", self.name)))
    }

    fn check_sources(&self) -> Result<(), String> {
        if self.kubernetes == Some(true) {
            let others = [
                ("issuer", self.issuer.is_some()),
                ("keys", self.keys.is_some()),
                ("keys_ca", self.keys_ca.is_some()),
                ("login", self.login.is_some()),
            ];
            return match others.iter().find(|(_, is_set)| *is_set) {
                Some((field, _)) => Err(format!("`{field}` cannot be combined with `kubernetes = true`")),
                None => Ok(()),
            };
        }
        let issuer = self.issuer.as_ref().ok_or("`issuer` is required, unless `kubernetes = true`")?;
        if let Keys::Remote(Source::KeySet(url)) = self.keys() {
            check_url(&url).map_err(|problem| format!("the `keys` URL {problem}"))?;
        }
        if self.keys.is_none() || self.login.is_some() {
            let problem = check_url(issuer).err().or_else(|| {
                let has_suffix = issuer.contains(['?', '#']) || issuer.contains("/.well-known/");
                has_suffix.then_some("must not have a query, a fragment or a `/.well-known/` path")
            });
            if let Some(problem) = problem {
                let cause = if self.keys.is_none() { "without `keys`" } else { "with `login`" };
                return Err(format!("{cause}, `issuer` is the URL for OIDC discovery, and it {problem}"));
            }
        }
        Ok(())
    }

    fn check_claims(&self) -> Result<(), String> {
        // Stored rules can have any string as `roles_claim`, and must still load.
        let is_checked = |(field, path): &(&str, &ClaimPath)| {
            *field != "roles_claim" || matches!(path, ClaimPath::Nested(_))
        };
        match self.claims().filter(is_checked).find(|(_, path)| path.has_empty_name()) {
            Some((field, _)) => Err(format!("`{field}` is empty or contains an empty name")),
            None => Ok(()),
        }
    }

    /// Returns the configured claims, each with the name of its field.
    pub(super) fn claims(&self) -> impl Iterator<Item = (&'static str, &ClaimPath)> {
        [
            ("roles_claim", &self.roles_claim),
            ("groups_claim", &self.groups_claim),
            ("name_claim", &self.name_claim),
        ]
        .into_iter()
        .filter_map(|(field, path)| Some((field, path.as_ref()?)))
    }
}

impl LoginEntry {
    fn check(&self) -> Result<(), String> {
        let is_word = |scope: &String| !scope.is_empty() && scope.bytes().all(|byte| byte.is_ascii_graphic());
        let problem = if self.client_id.is_empty() {
            "`login.client_id` is empty"
        } else if !self.scopes.iter().all(is_word) {
            "each entry of `login.scopes` must be one scope, without spaces"
        } else if !self.scopes.iter().any(|scope| scope == "openid") {
            "`login.scopes` must include `openid`, or the provider issues no ID token"
        } else {
            return Ok(());
        };
        Err(problem.to_owned())
    }
}
