//! Static tokens that are stored in the cluster.
//!
//! A stored token has the identity `token:NAME`, and overrides all entries of that name in the access
//! rules. This is how a token from a file is rotated or revoked without editing that file. It has the
//! roles that list it as a member, the roles that it names, and its own rules.

use std::{
    collections::{BTreeSet, HashMap, HashSet},
    sync::Arc,
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use rollcall_proto::{
    api,
    storage::{StoredToken, TokenRule},
};
use rollcall_registry::model::policy::StoredTokens;
use sha2::{Digest, Sha256};
use thiserror::Error;

use super::{
    control::AccessControl,
    file,
    identity::Rule,
    listener::Listener,
    rule_set::{CredentialError, RuleSet, StaticToken},
};
use crate::limits::NAME_BYTES;

/// The stored tokens, indexed for authentication.
#[derive(Debug, Default)]
pub(super) struct TokenIndex {
    by_name: HashMap<String, (Arc<StoredToken>, Arc<[Rule]>)>,
    /// The name and expiry of each secret. The key is a hash, so the timing of a lookup reveals
    /// nothing about a secret.
    by_hash: HashMap<Bytes, (String, Option<SystemTime>)>,
    /// The hashes of the declared tokens that were rotated or revoked.
    retired: HashSet<Bytes>,
}

impl TokenIndex {
    pub(super) fn new(tokens: &StoredTokens) -> Self {
        let mut index = Self::default();
        for (name, token) in tokens {
            for hash in &token.previous_sha256 {
                index.by_hash.insert(hash.clone(), (name.clone(), Some(time(token.previous_until_unix_ms))));
            }
            index.by_hash.insert(token.sha256.clone(), (name.clone(), None));
            index.retired.extend(token.retired_sha256.iter().cloned());
            let rules = token.rules.iter().map(|rule| file::token_rule(rule).0).collect();
            index.by_name.insert(name.clone(), (Arc::clone(token), rules));
        }
        index
    }

    /// Returns the name of the token that has `secret`, and the secret's expiry.
    pub(super) fn find(&self, secret: &str) -> Option<(&str, Option<SystemTime>)> {
        let (name, expires) = self.by_hash.get(&Sha256::digest(secret)[..])?;
        Some((name, *expires))
    }

    /// Returns whether a token of the access rules has been rotated or revoked, under any name.
    pub(super) fn overrides(&self, declared: &StaticToken) -> bool {
        self.by_name.contains_key(&declared.name) || self.retired.contains(&declared.sha256[..])
    }

    /// Returns the record and the rules of the token `name`.
    pub(super) fn get(&self, name: &str) -> Option<(&StoredToken, &Arc<[Rule]>)> {
        self.by_name.get(name).map(|(token, rules)| (&**token, rules))
    }
}

/// A change that an administrator requests.
#[derive(Debug)]
pub(crate) enum TokenChange {
    Create { sha256: Bytes, roles: Vec<String>, rules: Vec<TokenRule> },
    Rotate { sha256: Bytes, keep_previous: Duration },
    Revoke,
}

/// The reason why a [`TokenChange`] is refused. No message repeats an unknown name, which might be
/// a secret that was pasted by mistake.
#[derive(Debug, PartialEq, Eq, Error)]
pub(crate) enum TokenError {
    #[error("no token has this name: see `rollcall token list`")]
    Unknown,
    #[error("a token with this name exists: rotate it, or choose another name")]
    Exists,
    /// The request's field, and what is wrong with it.
    #[error("{0} {1}")]
    Invalid(&'static str, String),
}

impl AccessControl {
    /// Returns the etag of the stored token `name`, if any, and its record after `change`. The
    /// record still has to be given a new etag.
    pub(crate) fn plan_token(
        &self,
        name: &str,
        change: TokenChange,
        now: SystemTime,
    ) -> Result<(Option<u64>, StoredToken), TokenError> {
        let rules = self.rules().ok_or(TokenError::Unknown)?.current();
        let etag = rules.stored_tokens.get(name).map(|(token, _)| token.etag);
        Ok((etag, rules.plan_token(name, change, now)?))
    }

    /// Describes all static tokens, ordered by name.
    pub(crate) fn tokens(&self, now: SystemTime) -> Vec<api::Token> {
        let Some(rules) = self.rules().map(|rules| rules.current()) else { return Vec::new() };
        let declared = rules.tokens.iter().map(|token| &token.name);
        let names: BTreeSet<&String> = declared.chain(rules.stored_tokens.by_name.keys()).collect();
        names.into_iter().map(|name| rules.describe_token(name, now)).collect()
    }
}

impl RuleSet {
    pub(super) fn plan_token(
        &self,
        name: &str,
        change: TokenChange,
        now: SystemTime,
    ) -> Result<StoredToken, TokenError> {
        let stored = self.stored_tokens.get(name).map(|(token, _)| token);
        let declared = self.tokens.iter().filter(|token| token.name == name);
        let declared: Vec<Bytes> = declared.map(|token| Bytes::copy_from_slice(&token.sha256)).collect();
        let mut token = StoredToken {
            name: name.to_owned(),
            previous_sha256: Vec::new(),
            previous_until_unix_ms: 0,
            revoked: false,
            overrides: !declared.is_empty() || stored.is_some_and(|token| token.overrides),
            updated_unix_ms: unix_ms(now),
            ..stored.cloned().unwrap_or_default()
        };
        if !declared.is_empty() {
            token.retired_sha256.clone_from(&declared);
        }
        let is_known = stored.is_some() || !declared.is_empty();
        match change {
            TokenChange::Create { .. } if !declared.is_empty() || stored.is_some_and(|it| !it.revoked) => {
                return Err(TokenError::Exists);
            }
            TokenChange::Create { sha256, roles, rules } => {
                self.check_grant(name, &roles, &rules)?;
                token = StoredToken { sha256: self.new_secret(name, sha256)?, roles, rules, ..token };
            }
            TokenChange::Rotate { .. } | TokenChange::Revoke if !is_known => return Err(TokenError::Unknown),
            TokenChange::Rotate { sha256, keep_previous } => {
                if !keep_previous.is_zero() {
                    token.previous_until_unix_ms = unix_ms(now + keep_previous);
                    token.previous_sha256 = match stored {
                        Some(stored) if stored.revoked => {
                            let problem = "cannot keep the secret of a revoked token";
                            return Err(TokenError::Invalid("keep_previous", problem.to_owned()));
                        }
                        Some(stored) => vec![stored.sha256.clone()],
                        None => declared,
                    };
                }
                token.sha256 = self.new_secret(name, sha256)?;
            }
            TokenChange::Revoke => token.revoked = true,
        }
        if !token.revoked && stored.is_some_and(|stored| stored.revoked) {
            token.reinstated_unix_ms = token.updated_unix_ms;
        }
        Ok(token)
    }

    /// Checks that a secret with the hash `sha256` would work for the token `name`.
    fn new_secret(&self, name: &str, sha256: Bytes) -> Result<Bytes, TokenError> {
        let is_used = self.stored_tokens.by_hash.contains_key(&sha256)
            || self.tokens.iter().any(|token| token.sha256[..] == sha256[..]);
        let (field, problem) = if sha256.len() != 32 || is_used {
            ("sha256", "must be the 32-byte hash of a secret that no token uses")
        } else if self.is_revoked(&format!("token:{name}"), name) {
            ("name", "is listed under `revoked` in the access rules, so the new secret would be refused")
        } else {
            return Ok(sha256);
        };
        Err(TokenError::Invalid(field, problem.to_owned()))
    }

    /// Checks the name and the permissions of a new token.
    fn check_grant(&self, name: &str, roles: &[String], rules: &[TokenRule]) -> Result<(), TokenError> {
        check_token_name(name).map_err(|problem| TokenError::Invalid("name", problem))?;
        let mut others = self.tokens.iter().map(|token| &token.name).chain(self.stored_tokens.by_name.keys());
        if others.any(|other| other != name && other.eq_ignore_ascii_case(name)) {
            return Err(TokenError::Exists);
        }
        if let Some(unknown) = roles.iter().find(|name| self.roles.iter().all(|role| role.name != **name)) {
            let known: Vec<&str> = self.roles.iter().map(|role| role.name.as_str()).collect();
            let problem = format!("names {unknown:?}, but the access rules have only the roles {known:?}");
            return Err(TokenError::Invalid("roles", problem));
        }
        if let Some(problem) = rules.iter().flat_map(|rule| file::token_rule(rule).1).next() {
            return Err(TokenError::Invalid("rules", format!("has a mistake: {problem}")));
        }
        if rules.is_empty() && self.roles_of_token(name, roles).is_empty() {
            let problem = "is empty and the token would have no role, so it would allow nothing";
            return Err(TokenError::Invalid("rules", problem.to_owned()));
        }
        Ok(())
    }

    fn describe_token(&self, name: &str, now: SystemTime) -> api::Token {
        let stored = self.stored_tokens.get(name).map(|(token, _)| token);
        let permission = |rule: &TokenRule| {
            let TokenRule { may, namespaces, groups, actions, devices, invoke_devices } = rule.clone();
            api::Permission { may, namespaces, groups, actions, devices, invoke_devices }
        };
        let previous_until = stored.map(|token| time(token.previous_until_unix_ms));
        let is_retired = stored.is_none()
            && self.tokens.iter().any(|token| token.name == name && self.stored_tokens.overrides(token));
        api::Token {
            name: name.to_owned(),
            stored: stored.is_some(),
            revoked: is_retired
                || matches!(
                    self.assume(Listener::Native, &format!("token:{name}")),
                    Some(Err(CredentialError::Revoked))
                ),
            roles: self.roles_of_token(name, stored.map_or(&[], |token| &token.roles)),
            rules: stored.into_iter().flat_map(|token| &token.rules).map(permission).collect(),
            update_time: stored.map(|token| time(token.updated_unix_ms).into()),
            previous_expire_time: previous_until.filter(|until| *until > now).map(Into::into),
        }
    }

    /// Returns the roles that are `named`, or that list the token `name` as a member.
    fn roles_of_token(&self, name: &str, named: &[String]) -> Vec<String> {
        let identity = format!("token:{name}");
        let roles = self
            .roles
            .iter()
            .filter(|role| named.contains(&role.name) || role.has_member(Listener::Native, &identity));
        roles.map(|role| role.name.clone()).collect()
    }
}

/// Checks the name of a new static token.
///
/// # Errors
/// Returns the requirement that `name` does not meet.
pub fn check_token_name(name: &str) -> Result<(), String> {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    if is_plain && (1..=NAME_BYTES).contains(&name.len()) {
        return Ok(());
    }
    Err(format!("must consist of 1 to {NAME_BYTES} letters, digits, `-`, `_` and `.`"))
}

fn time(unix_ms: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(unix_ms)
}

fn unix_ms(time: SystemTime) -> u64 {
    let elapsed = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX)
}
