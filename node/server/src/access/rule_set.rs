//! Evaluates the access rules: authenticates a credential and collects the rules of its roles.

use std::{sync::Arc, time::SystemTime};

use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;
use thiserror::Error;

use super::{
    claims::Claimed,
    credential::CredentialRef,
    device_keys::{DeviceKeys, KeyProof, claimed_name},
    identity::{Identity, Rule},
    jwt::{self, Issuer},
    listener::Listener,
    pattern::Pattern,
    tokens::TokenIndex,
};

/// Parsed and validated access rules.
#[derive(Debug, Default)]
pub(super) struct RuleSet {
    /// The reasons for which these rules are refused, unless the cluster already stores them.
    pub(super) problems: Vec<String>,
    /// Identity names that are rejected regardless of their roles.
    pub(super) revoked: Vec<Pattern>,
    /// Revoked names that lack a valid prefix such as `token:`. To fail safe, they reject
    /// credentials of every kind.
    pub(super) revoked_names: Vec<Pattern>,
    pub(super) issuers: Vec<Issuer>,
    pub(super) tokens: Vec<StaticToken>,
    pub(super) stored_tokens: TokenIndex,
    pub(super) roles: Vec<Role>,
}

/// A static token. Only its hash is stored.
#[derive(Debug)]
pub(super) struct StaticToken {
    pub(super) name: String,
    pub(super) sha256: [u8; 32],
}

/// A named list of rules, and the identities that it applies to.
#[derive(Debug)]
pub(super) struct Role {
    pub(super) name: String,
    pub(super) members: Vec<Pattern>,
    /// The `claim:` members. They are separate so that a pattern such as `c*` matches no claim.
    pub(super) claims: Vec<Pattern>,
    pub(super) rules: Arc<[Rule]>,
}

impl Role {
    pub(super) fn has_member(&self, listener: Listener, name: &str) -> bool {
        self.members.iter().any(|member| listener.honours(&self.name, member) && is_member(member, name))
    }

    fn is_claimed(&self, claimed: &Claimed) -> bool {
        claimed.roles.contains(&self.name)
            || self.claims.iter().any(|pattern| claimed.members.iter().any(|it| pattern.matches(it, "")))
    }
}

/// The reason that authentication failed. It is logged, but not disclosed to the caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub(super) enum CredentialError {
    #[error("no credentials")]
    Nothing,
    #[error("the credential has expired")]
    Expired,
    #[error("unknown or invalid token")]
    Token,
    #[error("the token's signing key is not in any issuer's key set")]
    Key,
    #[error("the issuer's keys have not been fetched yet")]
    KeysPending,
    #[error("the token's signing key is unknown, and the issuer's keys cannot be fetched")]
    KeysUnavailable,
    #[error("no issuer matches the token's `iss`")]
    Issuer,
    #[error("the token's `aud` does not contain the expected audience")]
    Audience,
    #[error("the token is not valid yet")]
    Early,
    #[error("the token's `exp` is too far in the future")]
    Lifetime,
    #[error("the token's signature is invalid")]
    Signature,
    #[error("the token's algorithm is not supported")]
    Algorithm,
    #[error("the token has a `crit` header")]
    Critical,
    #[error("a required claim is missing or has the wrong type")]
    Claim,
    #[error("the certificate has no common name")]
    Nameless,
    #[error("the identity is revoked")]
    Revoked,
    #[error("the certificate has expired or its CA is no longer trusted")]
    Authority,
    #[error("the device has no enrolled key")]
    NoKey,
    #[error("the device's key was revoked")]
    KeyRevoked,
    #[error("not verified: too many failed attempts on this connection")]
    Unseen,
}

impl CredentialError {
    /// Returns whether the credential could not be verified, and may be valid.
    pub(super) fn is_temporary(self) -> bool {
        matches!(self, Self::KeysPending | Self::KeysUnavailable)
    }

    /// Returns the value of the `why` metric label and audit field.
    pub(super) fn why(self) -> &'static str {
        match self {
            Self::Nothing => "no credentials",
            Self::Expired => "expired",
            Self::Token => "bad token",
            Self::Key => "unknown key",
            Self::KeysPending | Self::KeysUnavailable => "issuer unavailable",
            Self::Issuer => "unknown issuer",
            Self::Audience => "wrong audience",
            Self::Early => "not valid yet",
            Self::Lifetime => "lifetime too long",
            Self::Signature => "bad signature",
            Self::Algorithm => "unsupported algorithm",
            Self::Critical => "unsupported header",
            Self::Claim => "missing or malformed claim",
            Self::Nameless => "nameless certificate",
            Self::Revoked => "revoked",
            Self::Authority => "unknown authority",
            Self::NoKey => "no such device key",
            Self::KeyRevoked => "revoked device key",
            Self::Unseen => "too many bad ones",
        }
    }
}

/// An authenticated credential before its roles are resolved. `own` is the name that the `{name}`
/// pattern expands to.
#[derive(Default)]
struct Principal {
    name: String,
    own: String,
    display_name: Option<Box<str>>,
    claimed: Claimed,
    expires: Option<SystemTime>,
    proof: Option<Arc<KeyProof>>,
    /// Whether the credential is a token of the access rules that a stored token overrides.
    is_overridden: bool,
}

impl Principal {
    fn token(name: &str) -> Self {
        Self { name: format!("token:{name}"), own: name.to_owned(), ..Self::default() }
    }

    fn device(proof: Arc<KeyProof>) -> Self {
        let (name, own) = (format!("device:{}", proof.device), proof.device.device.to_string());
        Self { name, own, expires: proof.until, proof: Some(proof), ..Self::default() }
    }
}

impl RuleSet {
    /// Authenticates a credential and returns its identity with all rules that apply on `listener`.
    pub(super) fn evaluate_on(
        &self,
        listener: Listener,
        presented: CredentialRef<'_>,
        enrolled: &DeviceKeys,
    ) -> Result<Identity, CredentialError> {
        self.authorize(listener, self.authenticate(presented, enrolled)?)
    }

    #[cfg(test)]
    pub(super) fn evaluate(
        &self,
        presented: CredentialRef<'_>,
        enrolled: &DeviceKeys,
    ) -> Result<Identity, CredentialError> {
        self.evaluate_on(Listener::Native, presented, enrolled)
    }

    /// Returns the name that a refused credential belongs to, or claims to if it is a device's
    /// token. The name is for the audit log only.
    pub(super) fn name_of_refused(
        &self,
        presented: CredentialRef<'_>,
        enrolled: &DeviceKeys,
    ) -> Option<String> {
        match (self.authenticate(presented, enrolled), presented) {
            (Ok(principal), _) => Some(principal.name),
            (Err(_), CredentialRef::Token(token)) => claimed_name(token),
            (Err(_), CredentialRef::Proof(proof)) => Some(Principal::device(Arc::clone(proof)).name),
            (Err(_), CredentialRef::Certificate(_) | CredentialRef::Nothing) => None,
        }
    }

    /// Returns the identity that a valid credential with `name` would have, apart from any roles
    /// that a JWT claims for itself. Returns `None` if no credential can have that name.
    pub(super) fn assume(&self, listener: Listener, name: &str) -> Option<Result<Identity, CredentialError>> {
        let own = match name.split_once(':') {
            None if name == ANYONE => "",
            Some(("token", own)) if self.stored_tokens.get(own).is_some() => own,
            Some(("token", own)) if self.tokens.iter().any(|token| token.name == own) => own,
            Some(("certificate", own)) => own,
            Some(("jwt", rest)) => self
                .issuers
                .iter()
                .find_map(|issuer| rest.strip_prefix(&issuer.entry.name)?.strip_prefix('/'))?,
            None | Some(_) => return None,
        };
        Some(self.authorize(
            listener,
            Principal { name: name.to_owned(), own: own.to_owned(), ..Principal::default() },
        ))
    }

    /// Applies these rules to the identity of a JWT or a certificate, without verifying its signature again.
    pub(super) fn reauthorize(
        &self,
        listener: Listener,
        earlier: &Identity,
    ) -> Result<Identity, CredentialError> {
        // Its issuer may have been removed.
        self.assume(listener, &earlier.name).ok_or(CredentialError::Revoked)??;
        let Identity { name, own, claimed, .. } = earlier.clone();
        self.authorize(listener, Principal { name, own, claimed, ..Principal::default() })
    }

    /// Explains the configured claims that have no effect for `token`, if it is a valid JWT.
    pub(super) fn explain_claims(&self, token: &str) -> Vec<String> {
        let grants = |claimed: &Claimed| self.roles.iter().any(|role| role.is_claimed(claimed));
        let notes = jwt::verify(&self.issuers, token)
            .map(|(issuer, claims)| issuer.entry.explain(&claims.all, grants));
        notes.unwrap_or_default()
    }

    fn authenticate(
        &self,
        presented: CredentialRef<'_>,
        enrolled: &DeviceKeys,
    ) -> Result<Principal, CredentialError> {
        Ok(match presented {
            CredentialRef::Token(token) => match enrolled.evaluate(token) {
                Some(proof) => Principal::device(Arc::new(proof?)),
                None => self.by_token(token)?,
            },
            CredentialRef::Proof(proof) if !enrolled.is_still_enrolled(proof) => {
                return Err(CredentialError::NoKey);
            }
            CredentialRef::Proof(proof) => Principal::device(Arc::clone(proof)),
            CredentialRef::Certificate(certificate) => {
                let own = certificate.common_name.clone().ok_or(CredentialError::Nameless)?;
                let expires = Some(certificate.not_after);
                Principal { name: format!("certificate:{own}"), own, expires, ..Principal::default() }
            }
            CredentialRef::Nothing => Principal { name: ANYONE.to_owned(), ..Principal::default() },
        })
    }

    /// Returns whether `revoked` lists the identity `name`, whose part after the prefix is `own`.
    pub(super) fn is_revoked(&self, name: &str, own: &str) -> bool {
        self.revoked.iter().any(|revoked| revoked.matches(name, ""))
            || (!own.is_empty() && self.revoked_names.iter().any(|revoked| revoked.matches(own, "")))
    }

    /// Checks that `principal` is not revoked, and collects the rules of its roles.
    fn authorize(&self, listener: Listener, principal: Principal) -> Result<Identity, CredentialError> {
        let Principal { name, own, display_name, claimed, expires, proof, is_overridden } = principal;
        let stored = name.strip_prefix("token:").and_then(|name| self.stored_tokens.get(name));
        if is_overridden || stored.is_some_and(|(token, _)| token.revoked) || self.is_revoked(&name, &own) {
            return Err(CredentialError::Revoked);
        }
        let has_role = |role: &&Role| {
            role.is_claimed(&claimed)
                || role.has_member(listener, &name)
                || stored.is_some_and(|(token, _)| token.roles.contains(&role.name))
        };
        let of_roles = self.roles.iter().filter(has_role).map(|role| Arc::clone(&role.rules));
        let own_rules = stored.map(|(_, rules)| Arc::clone(rules)).or(proof.as_deref().map(KeyProof::rules));
        let rules: Vec<_> = of_roles.chain(own_rules).collect();
        if rules.is_empty() && name == ANYONE {
            return Err(CredentialError::Nothing);
        }
        Ok(Identity { name, display_name, own, claimed, rules, expires, proof, device_namespace: None })
    }

    fn by_token(&self, token: &str) -> Result<Principal, CredentialError> {
        if let Some((name, expires)) = self.stored_tokens.find(token) {
            return Ok(Principal { expires, ..Principal::token(name) });
        }
        let digest: [u8; 32] = Sha256::digest(token.as_bytes()).into();
        // Compare against every token in constant time to avoid a timing side channel.
        let is_match = |one: &StaticToken| bool::from(one.sha256.ct_eq(&digest));
        let known = self.tokens.iter().fold(None, |known, one| if is_match(one) { Some(one) } else { known });
        if let Some(known) = known {
            let is_overridden = self.stored_tokens.overrides(known);
            return Ok(Principal { is_overridden, ..Principal::token(&known.name) });
        }
        let (issuer, claims) = jwt::verify(&self.issuers, token)?;
        Ok(Principal {
            name: format!("jwt:{}/{}", issuer.entry.name, claims.subject),
            own: claims.subject,
            display_name: issuer.entry.display_name(&claims.all),
            claimed: issuer.entry.claimed(&claims.all),
            expires: Some(claims.expires),
            ..Principal::default()
        })
    }
}

/// The identity name of anonymous callers. As a role member, it matches every caller.
pub(super) const ANYONE: &str = crate::telemetry::ANYONE;

/// Returns whether a role's `member` pattern matches the identity `name`. Only the literal `anyone`
/// matches anonymous callers, while `*` matches all authenticated ones.
fn is_member(member: &Pattern, name: &str) -> bool {
    let is_anyone = matches!(member, Pattern::Exactly(word) if word == ANYONE);
    is_anyone || (name != ANYONE && member.matches(name, ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_in(members: &str, name: &str) -> bool {
        is_member(&Pattern::read(members).unwrap(), name)
    }

    #[test]
    fn only_literal_anyone_matches_anonymous_callers() {
        assert!(is_in("anyone", ANYONE) && is_in("anyone", "token:shop"));
        for members in ["*", "a*", "any*", "anyone*"] {
            assert!(!is_in(members, ANYONE), "{members} should not match anonymous callers");
        }
        assert!(is_in("*", "token:shop") && is_in("token:*", "token:shop"));
        assert!(!is_in("a*", "token:shop") && !is_in("jwt:*", "token:shop"));
    }

    #[test]
    fn wildcard_role_excludes_anonymous_callers() {
        let role = |members: &str| Role {
            name: "all".to_owned(),
            members: vec![Pattern::read(members).unwrap()],
            claims: Vec::new(),
            rules: Arc::clone(&Identity::everybody().rules[0]),
        };
        let authenticate = |members: &str| {
            let policy = RuleSet { roles: vec![role(members)], ..RuleSet::default() };
            policy.evaluate(CredentialRef::Nothing, &DeviceKeys::default()).map(|identity| identity.name)
        };
        assert_eq!(authenticate("*"), Err(CredentialError::Nothing));
        assert_eq!(authenticate("anyone").as_deref(), Ok(ANYONE));
    }
}
