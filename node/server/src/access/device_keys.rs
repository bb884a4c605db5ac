//! Authenticates enrolled devices by their own keys.
//!
//! A device presents a short-lived JWT signed with `EdDSA` or `ES256`, whose `kid` names the
//! device. The signature is verified against the public key in the registry, so the token is valid
//! only while that key remains enrolled. A device that cannot sign presents a [`DevicePassword`], from
//! which the key is derived.

use std::{
    sync::{Arc, OnceLock},
    time::SystemTime,
};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use jsonwebtoken::{Algorithm, DecodingKey, Validation, decode, decode_header, errors::ErrorKind};
use rollcall_registry::{
    RegistryView,
    model::{
        enrolment::{Enrolment, PublicKey},
        ids::DeviceKey,
    },
};
use rollcall_router::was_attached;
use rollcall_transport::DevicePassword;
use serde::Deserialize;

use super::{
    identity::{Identity, Rule, Verb},
    jwt::numeric_date,
    jwt_verifier,
    pattern::Pattern,
    rule_set::CredentialError,
};
use crate::limits::{CLOCK_SKEW, NAME_BYTES, PROOF_LONGEST};

/// The prefix of a device's `kid`, which has the form `device:NAMESPACE/ID`.
const KIND: &str = "device:";
const AUDIENCE: &str = "rollcall";

/// Verified proof that a device holds its private key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct KeyProof {
    pub(super) device: DeviceKey,
    /// The enrolment that the signing key belongs to.
    pub(super) enrolment: Arc<Enrolment>,
    /// The token's expiry plus the allowed clock skew, or `None` for a password.
    pub(super) until: Option<SystemTime>,
}

impl KeyProof {
    /// Returns the implicit rule of a device key: attach as this device, in the enrolled groups.
    pub(super) fn rules(&self) -> Arc<[Rule]> {
        let exactly = |name: &str| vec![Pattern::Exactly(name.to_owned())];
        // Invalid patterns were already rejected when the enrolment token was issued.
        let groups = self.enrolment.groups.iter().filter_map(|group| Pattern::read(group).ok());
        Arc::new([Rule {
            may: vec![Verb::Attach],
            namespaces: exactly(&self.device.namespace),
            groups: groups.collect(),
            invoke_devices: Vec::new(),
            actions: Vec::new(),
            devices: exactly(&self.device.device),
        }])
    }
}

/// Returns the identity name that a device's token claims, without verifying the token.
pub(super) fn claimed_name(token: &str) -> Option<String> {
    let signer = match DevicePassword::parse(token) {
        Some(password) => format!("{KIND}{}/{}", password.namespace, password.device_id),
        None => decode_header(token).ok()?.kid?,
    };
    (signer.starts_with(KIND) && signer.len() <= KIND.len() + 2 * NAME_BYTES + 1).then_some(signer)
}

/// Looks up enrolled keys in the registry. Empty until the node has opened its replica of the
/// registry.
#[derive(Debug, Default)]
pub(super) struct DeviceKeys(OnceLock<RegistryView>);

#[derive(Debug, Deserialize)]
struct Claims {
    exp: f64,
}

/// The `session` claim of a device token: the last session that the device had with its key.
#[derive(Debug, Deserialize)]
struct LastSession {
    epoch: u64,
    resume_token: String,
}

impl DeviceKeys {
    /// Sets the replica to read keys from.
    pub(super) fn know(&self, view: RegistryView) {
        jwt_verifier::install();
        // A node keeps the same replica for its whole lifetime, so later calls can be ignored.
        let _ = self.0.set(view);
    }

    pub(super) fn view(&self) -> Option<&RegistryView> {
        self.0.get()
    }

    fn key_of(&self, device: &DeviceKey) -> Option<Arc<Enrolment>> {
        self.0.get()?.enrolment(device)
    }

    /// Verifies a device token. Returns `None` if `token` is not a device token.
    pub(super) fn evaluate(&self, token: &str) -> Option<Result<KeyProof, CredentialError>> {
        if let Some(password) = DevicePassword::parse(token) {
            return Some(self.verify_password(&password));
        }
        let header = decode_header(token).ok()?;
        let signer = header.kid?;
        let (namespace, device) = signer.strip_prefix(KIND)?.split_once('/')?;
        // Unknown critical extensions must be rejected (RFC 7515, section 4.1.11).
        if header.crit.is_some() {
            return Some(Err(CredentialError::Critical));
        }
        Some(self.verify(token, DeviceKey::new(namespace, device)))
    }

    fn verify_password(&self, password: &DevicePassword) -> Result<KeyProof, CredentialError> {
        // Derive the key first, so that the response time does not reveal which devices are enrolled.
        let key = password.public_key();
        let device = DeviceKey::new(&password.namespace, &password.device_id);
        let enrolment = self.key_of(&device).ok_or(CredentialError::NoKey)?;
        if enrolment.key.as_bytes() != key {
            return Err(CredentialError::Token);
        }
        Ok(KeyProof { device, enrolment, until: None })
    }

    fn verify(&self, token: &str, device: DeviceKey) -> Result<KeyProof, CredentialError> {
        let unknown = |otherwise| {
            if self.had_session(token, &device) { CredentialError::KeyRevoked } else { otherwise }
        };
        let enrolment = self.key_of(&device).ok_or_else(|| unknown(CredentialError::NoKey))?;
        // The enrolled key determines the algorithm, regardless of the token's header.
        let (algorithm, key) = match &enrolment.key {
            PublicKey::Ed25519(key) => (Algorithm::EdDSA, DecodingKey::from_ed_der(key)),
            PublicKey::P256(point) => (Algorithm::ES256, DecodingKey::from_ec_der(point)),
        };
        let mut validation = Validation::new(algorithm);
        validation.set_audience(&[AUDIENCE]);
        validation.set_required_spec_claims(&["exp", "aud"]);
        validation.leeway = CLOCK_SKEW.as_secs();
        let claims = decode::<Claims>(token, &key, &validation).map_err(|error| match error.kind() {
            ErrorKind::InvalidSignature | ErrorKind::InvalidAlgorithm => unknown(CredentialError::Signature),
            other => other.into(),
        });
        let claims = claims?.claims;
        // Limit the lifetime, because a long-lived token would be as valuable to steal as the key.
        let end = numeric_date(claims.exp)
            .filter(|end| *end <= SystemTime::now() + PROOF_LONGEST)
            .ok_or(CredentialError::Lifetime)?;
        let until = Some(end + CLOCK_SKEW);
        Ok(KeyProof { device, enrolment, until })
    }

    /// Returns whether an unverifiable token contains the resume token of the device's last
    /// session. Only the real device has that secret, so a match means that the device's key was
    /// revoked or replaced after that session.
    fn had_session(&self, token: &str, device: &DeviceKey) -> bool {
        let last = || {
            let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?;
            let claims: serde_json::Value = serde_json::from_slice(&claims).ok()?;
            let last = LastSession::deserialize(claims.get("session")?).ok()?;
            let resume_token = URL_SAFE_NO_PAD.decode(last.resume_token).ok()?;
            Some(was_attached(self.0.get()?, device, last.epoch, &resume_token))
        };
        last().unwrap_or(false)
    }

    /// Returns whether `identity` may attach as `device`. An enrolled device must use its own key.
    pub(super) fn may_be(&self, identity: &Identity, device: &DeviceKey) -> bool {
        let own = identity.proof.as_ref().is_some_and(|proof| proof.device == *device);
        own || self.key_of(device).is_none()
    }

    /// Returns whether `identity` may take the ID `device` from the groups that its record has. A
    /// credential that names the ID exactly, as a device key does, was issued for that device.
    pub(super) fn may_claim(&self, identity: &Identity, device: &DeviceKey) -> bool {
        let (namespace, id) = (&device.namespace, &device.device);
        let is_allowed = |group: &str| identity.may_attach(namespace, id, [group].into_iter());
        identity.names_device(namespace, id)
            || self.0.get().is_some_and(|view| view.may_claim(device, is_allowed))
    }

    /// Returns whether the key that signed `proof` is still enrolled.
    pub(super) fn is_still_enrolled(&self, proof: &KeyProof) -> bool {
        self.key_of(&proof.device).is_some_and(|enrolment| enrolment == proof.enrolment)
    }
}
