//! Verifies JWTs from external issuers: signature, issuer, audience and validity period.
//!
//! The algorithm name `Ed25519` from RFC 9864 is rejected. Issuers must use `EdDSA`, which denotes
//! the same signature scheme.

use std::time::{Duration, SystemTime};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use jsonwebtoken::{
    Algorithm, DecodingKey, Validation, decode, decode_header,
    jwk::{AlgorithmParameters, EllipticCurve, Jwk, KeyAlgorithm, PublicKeyUse},
};
use rollcall_transport::as_utf8;
use serde::Deserialize;
use serde_json::Value;

use super::{
    claims::ClaimSet, discovery::IssuerKeys, file::AccessError, issuer_entry::IssuerEntry, jwt_verifier,
};
use crate::limits::CLOCK_SKEW;

/// A trusted token issuer and its verification keys.
pub(super) struct Issuer {
    pub(super) entry: IssuerEntry,
    /// The expected `iss` claim. Empty until Kubernetes has reported it.
    iss: String,
    /// The data from which `keys` was parsed.
    pub(super) key_set: IssuerKeys,
    keys: Vec<Key>,
    validation: [Validation; 3],
}

/// A verification key, bound to one algorithm to prevent algorithm confusion attacks.
pub(super) struct Key {
    id: Option<String>,
    algorithm: Algorithm,
    key: DecodingKey,
}

/// The result of verifying a token.
#[derive(Debug)]
pub(super) enum TokenCheck {
    Good(Claims),
    /// The issuer's key set has no key for the token. The token may become valid once the key set
    /// is fetched again.
    UnknownKey,
    /// The token is invalid or belongs to another issuer.
    Bad,
}

/// The claims of a valid token.
#[derive(Debug)]
pub(super) struct Claims {
    pub(super) subject: String,
    pub(super) all: ClaimSet,
    pub(super) expires: SystemTime,
}

const ALGORITHMS: [Algorithm; 3] = [Algorithm::EdDSA, Algorithm::ES256, Algorithm::RS256];

impl std::fmt::Debug for Issuer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Issuer").field("name", &self.entry.name).finish_non_exhaustive()
    }
}

impl Issuer {
    /// Builds an issuer from its configuration and key set. If `keys` is empty, the set has not
    /// been fetched yet and no token is accepted.
    pub(super) fn read(entry: IssuerEntry, keys: &IssuerKeys) -> Result<Self, AccessError> {
        jwt_verifier::install();
        let problem = |what: String| AccessError::Entry(format!("issuer `{}`: {what}", entry.name));
        let iss = entry.issuer.as_ref().unwrap_or(&keys.issuer).clone();
        let key_set = keys.clone();
        let keys = if keys.set.is_empty() { Vec::new() } else { usable_keys(&keys.set).map_err(problem)? };
        let validation = ALGORITHMS.map(|algorithm| {
            let mut validation = Validation::new(algorithm);
            validation.set_issuer(&[&iss]);
            validation.set_audience(&[&entry.audience]);
            validation.set_required_spec_claims(&["exp", "iss", "aud", "sub"]);
            validation.leeway = CLOCK_SKEW.as_secs();
            validation.validate_nbf = true;
            validation
        });
        Ok(Self { entry, iss, key_set, keys, validation })
    }

    /// Verifies `token` against this issuer's keys.
    pub(super) fn evaluate(&self, token: &str) -> TokenCheck {
        let Ok(header) = decode_header(token) else { return TokenCheck::Bad };
        // Unknown critical extensions must be rejected (RFC 7515, section 4.1.11), and none is
        // supported here.
        if header.crit.is_some() {
            return TokenCheck::Bad;
        }
        let Some(validation) = self.validation.iter().find(|one| one.algorithms.contains(&header.alg)) else {
            return TokenCheck::Bad;
        };
        let id_matches = |key: &Key| header.kid.is_none() || key.id.is_none() || key.id == header.kid;
        let mut candidates =
            self.keys.iter().filter(|key| key.algorithm == header.alg && id_matches(key)).peekable();
        if candidates.peek().is_none() {
            // Another issuer's token must not wait for this issuer's keys.
            let is_foreign =
                !self.iss.is_empty() && unverified_issuer(token).is_some_and(|iss| iss != self.iss);
            return if is_foreign { TokenCheck::Bad } else { TokenCheck::UnknownKey };
        }
        let verify = |key: &Key| decode::<ClaimSet>(token, &key.key, validation).ok();
        let found = candidates.find_map(verify).and_then(|found| Claims::read(found.claims));
        found.map_or(TokenCheck::Bad, TokenCheck::Good)
    }
}

impl Claims {
    fn read(all: ClaimSet) -> Option<Self> {
        // RFC 7519 allows fractional seconds.
        let expires = numeric_date(all.get("exp")?.as_f64()?)?.checked_add(CLOCK_SKEW)?;
        Some(Self { subject: all.get("sub")?.as_str()?.to_owned(), all, expires })
    }
}

fn unverified_issuer(token: &str) -> Option<String> {
    #[derive(Deserialize)]
    struct Payload {
        iss: String,
    }
    let payload = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
    serde_json::from_slice::<Payload>(&payload).ok().map(|payload| payload.iss)
}

/// Converts a JWT `NumericDate` (seconds since the Unix epoch). Returns `None` if out of range.
pub(super) fn numeric_date(seconds: f64) -> Option<SystemTime> {
    SystemTime::UNIX_EPOCH.checked_add(Duration::try_from_secs_f64(seconds).ok()?)
}

/// A JSON Web Key Set.
#[derive(Debug, Deserialize)]
struct RawKeySet {
    /// Parsed one by one, so that an unsupported key type does not invalidate the whole set.
    keys: Vec<Value>,
}

/// Parses a JSON Web Key Set and returns its supported signature keys.
///
/// # Errors
/// Fails if `text` is not a key set or contains no such key.
pub(super) fn usable_keys(text: &[u8]) -> Result<Vec<Key>, String> {
    let set: RawKeySet = serde_json::from_slice(&as_utf8(text.to_vec()))
        .map_err(|error| format!("`keys` is not a JSON Web Key Set: {error}"))?;
    let keys = set.keys.into_iter().filter_map(|key| Key::read(&serde_json::from_value(key).ok()?));
    let keys: Vec<Key> = keys.collect();
    if keys.is_empty() { Err("`keys` has no key for EdDSA, ES256 or RS256".to_owned()) } else { Ok(keys) }
}

impl Key {
    /// Returns `None` if the key is malformed, unsupported or not meant for signatures.
    fn read(jwk: &Jwk) -> Option<Self> {
        let algorithm = match &jwk.algorithm {
            AlgorithmParameters::RSA(_) => Algorithm::RS256,
            AlgorithmParameters::EllipticCurve(key) if key.curve == EllipticCurve::P256 => Algorithm::ES256,
            AlgorithmParameters::OctetKeyPair(key) if key.curve == EllipticCurve::Ed25519 => Algorithm::EdDSA,
            _ => return None,
        };
        let declared = jwk.common.key_algorithm;
        let algorithm_matches = match algorithm {
            Algorithm::RS256 => declared.is_none_or(|declared| declared == KeyAlgorithm::RS256),
            Algorithm::ES256 => declared.is_none_or(|declared| declared == KeyAlgorithm::ES256),
            _ => declared.is_none_or(|declared| declared == KeyAlgorithm::EdDSA),
        };
        let signs = jwk.common.public_key_use.as_ref().is_none_or(|used| *used == PublicKeyUse::Signature);
        if !algorithm_matches || !signs {
            return None;
        }
        Some(Self { id: jwk.common.key_id.clone(), algorithm, key: DecodingKey::from_jwk(jwk).ok()? })
    }
}

#[cfg(test)]
mod tests;
