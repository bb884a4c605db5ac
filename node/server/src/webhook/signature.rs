//! Signs batches, so that a receiver can verify their origin and reject replays.
//!
//! The scheme is that of <https://www.standardwebhooks.com>, which has verification libraries for
//! most languages.

use std::{
    fmt::{self, Write},
    io,
    ops::RangeInclusive,
    path::PathBuf,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use ring::hmac;
use rollcall_transport::ReloadSource;
use thiserror::Error;

use crate::limits::WEBHOOK_SECRETS;

const SETTING: &str = "webhook_secret";
/// An optional prefix that makes a secret recognisable to people and secret scanners.
const PREFIX: &str = "whsec_";
/// The allowed length of a decoded secret.
const SECRET_BYTES: RangeInclusive<usize> = 24..=64;

/// A file with one secret per line.
#[derive(Debug, Clone)]
pub(super) struct SecretFile(pub(super) PathBuf);

/// A file with webhook secrets is unreadable or invalid.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("failed to load the `{setting}` file {}: {problem}", .path.display())]
pub struct InvalidSecret {
    pub(super) setting: &'static str,
    pub(super) path: PathBuf,
    pub(super) problem: String,
}

/// The active signing secrets. During a rotation, batches are signed with both the old and the new
/// one.
pub(super) struct Secrets(Vec<Vec<u8>>);

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Secrets").finish_non_exhaustive()
    }
}

impl Secrets {
    /// Parses secrets, one per line.
    pub(super) fn read(text: &[u8]) -> Result<Self, &'static str> {
        let text = std::str::from_utf8(text).map_err(|_| "the file is not UTF-8")?;
        let secret = |line: &str| {
            let bytes = STANDARD.decode(line.strip_prefix(PREFIX).unwrap_or(line)).ok();
            bytes.filter(|bytes| SECRET_BYTES.contains(&bytes.len()))
        };
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty());
        let secrets: Option<Vec<_>> = lines.map(secret).collect();
        let secrets = secrets
            .ok_or("a secret must be 24 to 64 random bytes in base64, optionally prefixed with `whsec_`")?;
        if !(1..=WEBHOOK_SECRETS).contains(&secrets.len()) {
            return Err("expected one to four secrets, one per line");
        }
        Ok(Self(secrets))
    }

    /// Derives the secrets of `namespace`, which reveal neither these secrets nor those of another
    /// namespace. The input cannot be that of a signature, which starts with a batch ID.
    pub(super) fn derive(&self, namespace: &str) -> Self {
        let input = format!("namespace:{namespace}");
        let derive = |secret: &Vec<u8>| hmac::sign(&key(secret), input.as_bytes()).as_ref().to_vec();
        Self(self.0.iter().map(derive).collect())
    }

    /// Returns the secrets in the form that receivers' libraries accept.
    pub(super) fn encode(&self) -> Vec<String> {
        self.0.iter().map(|secret| format!("{PREFIX}{}", STANDARD.encode(secret))).collect()
    }

    /// Returns the `webhook-signature` header for the batch `id`, sent at the Unix time `time`.
    pub(super) fn sign(&self, id: &str, time: u64, body: &[u8]) -> String {
        let mut header = String::new();
        for secret in &self.0 {
            let mut signed = hmac::Context::with_key(&key(secret));
            signed.update(format!("{id}.{time}.").as_bytes());
            signed.update(body);
            let space = if header.is_empty() { "" } else { " " };
            // Writing to a `String` cannot fail.
            let _ = write!(header, "{space}v1,{}", STANDARD.encode(signed.sign()));
        }
        header
    }
}

fn key(secret: &[u8]) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, secret)
}

impl ReloadSource for SecretFile {
    type Value = Secrets;
    type Error = InvalidSecret;

    fn files(&self) -> Vec<PathBuf> {
        vec![self.0.clone()]
    }

    fn parse(&self, contents: &[Vec<u8>]) -> Result<Secrets, InvalidSecret> {
        let text = contents.first().map(Vec::as_slice).unwrap_or_default();
        Secrets::read(text).map_err(|problem| InvalidSecret {
            setting: SETTING,
            path: self.0.clone(),
            problem: problem.to_owned(),
        })
    }

    fn unreadable(path: PathBuf, cause: io::Error) -> InvalidSecret {
        InvalidSecret { setting: SETTING, path, problem: cause.to_string() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signature_matches_standard_webhooks_test_vector() {
        // A test vector from the Standard Webhooks project.
        let secret = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";
        let sign = |text: &str| {
            let secrets = Secrets::read(text.as_bytes()).expect(text);
            secrets.sign("msg_p5jXN8AQM9LWM0D4loKWxJek", 1_614_265_330, br#"{"test": 2432232314}"#)
        };
        let signature = "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=";
        assert_eq!(sign(secret), signature);
        assert_eq!(sign(secret.strip_prefix(PREFIX).unwrap()), signature);
        let both = sign(&format!("{secret}\r\n\nwhsec_{}\n", STANDARD.encode([7; 32])));
        assert!(both.starts_with(&format!("{signature} v1,")) && both.matches("v1,").count() == 2, "{both}");
    }

    #[test]
    fn invalid_secrets_are_refused() {
        let long = format!("{}\n", STANDARD.encode([7; 24])).repeat(WEBHOOK_SECRETS + 1);
        for text in ["", "\n", "hunter2", "whsec_c2hvcnQ=", "whsec_not base64", &long] {
            assert!(Secrets::read(text.as_bytes()).is_err(), "{text}");
        }
    }
}
