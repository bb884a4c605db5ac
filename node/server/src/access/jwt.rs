//! Verifies JWTs from external issuers: signature, issuer, audience and validity period.
//!
//! The algorithm name `Ed25519` from RFC 9864 is rejected. Issuers must use `EdDSA`, which denotes
//! the same signature scheme.

use std::time::{Duration, SystemTime};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use jsonwebtoken::{
    Algorithm, DecodingKey, Validation, decode, decode_header,
    errors::ErrorKind,
    jwk::{AlgorithmParameters, EllipticCurve, Jwk, KeyAlgorithm, PublicKeyUse},
};
use rollcall_proto::control::escape;
use rollcall_transport::as_utf8;
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;

use super::{
    claims::{ClaimSet, shortened},
    discovery::IssuerKeys,
    file::AccessError,
    issuer_entry::IssuerEntry,
    jwt_verifier,
    rule_set::CredentialError,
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

/// The claims of a valid token.
#[derive(Debug)]
pub(super) struct Claims {
    pub(super) subject: String,
    pub(super) all: ClaimSet,
    pub(super) expires: SystemTime,
}

const ALGORITHMS: [Algorithm; 3] = [Algorithm::EdDSA, Algorithm::ES256, Algorithm::RS256];

/// Google's issuer, and the form without a scheme that some of its tokens carry instead.
const GOOGLE: [&str; 2] = ["https://accounts.google.com", "accounts.google.com"];

/// Verifies `token`, and returns its claims and the first of `issuers` that accepts it.
pub(super) fn verify<'a>(
    issuers: &'a [Issuer],
    token: &str,
) -> Result<(&'a Issuer, Claims), CredentialError> {
    let mut errors = Vec::new();
    for issuer in issuers_of(issuers, token)? {
        match issuer.evaluate(token) {
            Ok(claims) => return Ok((issuer, claims)),
            Err(error) => errors.push(error),
        }
    }
    // Entries can share an `iss`. Report the one that the token is most likely meant for.
    let likeliest = errors.into_iter().min_by_key(|error| match error {
        CredentialError::Key => 1,
        CredentialError::Audience | CredentialError::Signature => 2,
        _ => 0,
    });
    Err(likeliest.unwrap_or(CredentialError::Issuer))
}

/// Returns the issuers that the unverified `iss` of `token` can refer to.
pub(super) fn issuers_of<'a>(issuers: &'a [Issuer], token: &str) -> Result<Vec<&'a Issuer>, CredentialError> {
    #[derive(Deserialize)]
    struct Payload {
        #[serde(default)]
        iss: Value,
    }
    let payload: Payload = unverified_part(token, 1).ok_or(CredentialError::Token)?;
    let iss = payload.iss.as_str().ok_or(CredentialError::Claim)?;
    let alias = (iss == GOOGLE[1]).then_some(GOOGLE[0]);
    // Until Kubernetes has reported its `iss`, every token of no other issuer may be one of its own.
    let names = [Some(iss), alias, Some("")].into_iter().flatten();
    let mut matches = names.map(|name| issuers.iter().filter(|it| it.iss == name).collect::<Vec<_>>());
    Ok(matches.find(|found| !found.is_empty()).unwrap_or_default())
}

/// Returns the unverified fields that explain why a JWT was refused, for the audit log. They are
/// not enough to reconstruct the token.
pub(super) fn summary(token: &str) -> Option<String> {
    let (header, claims): (ClaimSet, ClaimSet) = (unverified_part(token, 0)?, unverified_part(token, 1)?);
    let of_header = ["alg", "kid"].map(|name| (name, header.get(name)));
    let of_claims = ["iss", "aud", "sub", "nbf", "exp"].map(|name| (name, claims.get(name)));
    let fields = of_header.into_iter().chain(of_claims);
    let fields =
        fields.filter_map(|(name, value)| Some(format!("{name:?}:{}", shortened(&value?.to_string()))));
    Some(escape(&format!("{{{}}}", fields.collect::<Vec<_>>().join(","))).into())
}

impl From<&ErrorKind> for CredentialError {
    fn from(kind: &ErrorKind) -> Self {
        match kind {
            ErrorKind::ExpiredSignature => Self::Expired,
            ErrorKind::ImmatureSignature => Self::Early,
            ErrorKind::InvalidAudience => Self::Audience,
            ErrorKind::InvalidIssuer => Self::Issuer,
            ErrorKind::InvalidSignature => Self::Signature,
            ErrorKind::MissingRequiredClaim(_) | ErrorKind::InvalidClaimFormat(_) | ErrorKind::Json(_) => {
                Self::Claim
            }
            _ => Self::Token,
        }
    }
}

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
            if iss == GOOGLE[0] {
                validation.set_issuer(&GOOGLE);
            } else {
                validation.set_issuer(&[&iss]);
            }
            validation.set_audience(&[&entry.audience]);
            validation.set_required_spec_claims(&["exp", "iss", "aud", "sub"]);
            validation.leeway = CLOCK_SKEW.as_secs();
            validation.validate_nbf = true;
            validation
        });
        Ok(Self { entry, iss, key_set, keys, validation })
    }

    /// Verifies `token` against this issuer's keys.
    fn evaluate(&self, token: &str) -> Result<Claims, CredentialError> {
        let header = decode_header(token).map_err(|_| {
            // The library does not parse a header with an algorithm such as `none`.
            let name = unverified_part::<ClaimSet>(token, 0).and_then(|mut header| header.remove("alg"));
            let is_unknown = name.is_some_and(|name| serde_json::from_value::<Algorithm>(name).is_err());
            if is_unknown { CredentialError::Algorithm } else { CredentialError::Token }
        })?;
        // Unknown critical extensions must be rejected (RFC 7515, section 4.1.11), and none is
        // supported here.
        if header.crit.is_some() {
            return Err(CredentialError::Critical);
        }
        let validation = self.validation.iter().find(|one| one.algorithms.contains(&header.alg));
        let validation = validation.ok_or(CredentialError::Algorithm)?;
        let id_matches = |key: &Key| header.kid.is_none() || key.id.is_none() || key.id == header.kid;
        let mut error = CredentialError::Key;
        for key in self.keys.iter().filter(|key| key.algorithm == header.alg && id_matches(key)) {
            match decode::<ClaimSet>(token, &key.key, validation) {
                Ok(found) => return Claims::read(found.claims).ok_or(CredentialError::Claim),
                Err(refused) => error = refused.kind().into(),
            }
            // Claims are checked only after the signature, so no other key would change the result.
            if !matches!(error, CredentialError::Signature | CredentialError::Token) {
                break;
            }
        }
        Err(error)
    }
}

impl Claims {
    fn read(all: ClaimSet) -> Option<Self> {
        // RFC 7519 allows fractional seconds.
        let expires = numeric_date(all.get("exp")?.as_f64()?)?.checked_add(CLOCK_SKEW)?;
        Some(Self { subject: all.get("sub")?.as_str()?.to_owned(), all, expires })
    }
}

/// Parses the header (`index` 0) or the claims (1) of a JWT.
fn unverified_part<T: DeserializeOwned>(token: &str, index: usize) -> Option<T> {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(token.split('.').nth(index)?).ok()?).ok()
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
