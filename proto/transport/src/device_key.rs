//! A device's Ed25519 key.
//!
//! The key is generated on the device and never leaves it. Enrolment binds its public half to the
//! device's id. The device then authenticates with JWTs that it signs itself and that are valid for
//! a few minutes.

use std::{
    io::Write,
    panic::{RefUnwindSafe, UnwindSafe},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering},
    },
    time::{Duration, SystemTime},
};

use arc_swap::ArcSwap;
use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use http::HeaderValue;
use ring::{
    rand::SystemRandom,
    signature::{Ed25519KeyPair, KeyPair},
};
use rustls_pki_types::PrivateKeyDer;
use serde_json::json;

use crate::{
    TlsError,
    files::{key, unusable},
    last_session::LastSession,
    limits::{CLOCK_OFF, PROOF_LIFETIME},
    reloading,
};

/// A header on `UNAUTHENTICATED` responses. It means that the device's key was revoked or replaced,
/// and will never be accepted again. Only sent if the token includes the device's last session.
pub const KEY_REVOKED: &str = "rollcall-key-revoked";

/// Signs the tokens of one device.
#[derive(Debug)]
pub struct DeviceKey {
    pub(crate) path: PathBuf,
    /// The key pair that was last loaded from `path`.
    current: ArcSwap<Pair>,
    /// The encoded JWT header, whose `kid` identifies the device.
    head: String,
    /// How many seconds the nodes' clock is ahead of the local clock.
    ahead_s: AtomicI64,
}

// The key pair and the last session are each replaced whole, so a panic leaves them consistent.
impl UnwindSafe for DeviceKey {}
impl RefUnwindSafe for DeviceKey {}

#[derive(Debug)]
struct Pair {
    pair: Ed25519KeyPair,
    last_session: LastSession,
}

impl DeviceKey {
    /// Loads the key of the given device from `path`.
    ///
    /// # Errors
    ///
    /// Fails if the file is unreadable or does not contain an Ed25519 key in PKCS #8 format.
    pub fn load(path: &Path, namespace: &str, device_id: &str) -> Result<Self, TlsError> {
        let current = ArcSwap::from_pointee(Pair::read(path)?);
        let signer = format!("device:{namespace}/{device_id}");
        let head = json!({ "alg": "EdDSA", "typ": "JWT", "kid": signer });
        let head = URL_SAFE_NO_PAD.encode(head.to_string());
        Ok(Self { path: path.to_owned(), current, head, ahead_s: AtomicI64::new(0) })
    }

    /// Reloads the key, in case the device was enrolled again. Keeps the previous key if the file
    /// is invalid.
    pub(crate) fn refresh(&self) {
        match Pair::read(&self.path) {
            Ok(pair) if pair.public() == self.public() => {}
            Ok(pair) => {
                self.current.store(Arc::new(pair));
                tracing::info!("reloaded the device key");
            }
            Err(error) => {
                tracing::warn!(%error, "failed to reload the device key; keeping the previous one")
            }
        }
    }

    /// Records a session that the device opened with this key.
    pub(crate) fn attached(&self, cluster_id: &str, epoch: u64, resume_token: &[u8]) {
        self.current.load().last_session.remember(cluster_id, epoch, resume_token);
    }

    /// Generates a key and writes it to a new file that only its owner can read.
    ///
    /// # Errors
    ///
    /// Fails if the file already exists or cannot be written.
    pub fn make(path: &Path) -> Result<(), TlsError> {
        let made = Ed25519KeyPair::generate_pkcs8(&SystemRandom::new());
        let made = made.map_err(|_| unusable(path, "the system's random number generator failed"))?;
        let pem =
            format!("-----BEGIN PRIVATE KEY-----\n{}\n-----END PRIVATE KEY-----\n", STANDARD.encode(&made));
        let opened = crate::platform::private_file().create_new(true).open(path);
        let written = opened.and_then(|mut file| {
            file.write_all(pem.as_bytes())?;
            file.sync_all()
        });
        written.map_err(|cause| unreadable(path, cause))
    }

    /// Returns whether the device has had a session with this key.
    pub fn has_attached(&self) -> bool {
        self.current.load().last_session.claim().is_some()
    }

    /// Returns the 32-byte public key.
    pub fn public(&self) -> Vec<u8> {
        self.current.load().public()
    }

    /// Signs a new token and returns it as an `authorization` header.
    pub(crate) fn header(&self) -> Option<HeaderValue> {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let end =
            (now + PROOF_LIFETIME).as_secs().saturating_add_signed(self.ahead_s.load(Ordering::Relaxed));
        let current = self.current.load();
        let mut claims = json!({ "aud": "rollcall", "exp": end });
        if let Some(session) = current.last_session.claim() {
            claims["session"] = session;
        }
        let claims = URL_SAFE_NO_PAD.encode(claims.to_string());
        let signed = format!("{}.{claims}", self.head);
        let signature = URL_SAFE_NO_PAD.encode(current.pair.sign(signed.as_bytes()));
        let mut value = HeaderValue::from_str(&format!("Bearer {signed}.{signature}")).ok()?;
        value.set_sensitive(true);
        Some(value)
    }

    /// Sets the clock offset for token timestamps from the time of a node that rejected a token.
    /// Many devices have no battery-backed clock. Returns true if the adjustment is large enough to
    /// explain the rejection.
    pub(crate) fn set_clock(&self, node: SystemTime) -> bool {
        let here = SystemTime::now();
        let ahead_s = match node.duration_since(here) {
            Ok(ahead) => seconds(ahead),
            Err(behind) => -seconds(behind.duration()),
        };
        let before_s = self.ahead_s.swap(ahead_s, Ordering::Relaxed);
        ahead_s.abs_diff(before_s) > CLOCK_OFF.as_secs()
    }
}

impl Pair {
    fn read(path: &Path) -> Result<Self, TlsError> {
        let pem = reloading::read(path).map_err(|cause| unreadable(path, cause))?;
        let PrivateKeyDer::Pkcs8(der) = key(path, &pem)? else {
            return Err(unusable(path, "the key is not in PKCS #8 format"));
        };
        // Use the `maybe_unchecked` parser, because some tools omit the public key from the file.
        let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(der.secret_pkcs8_der());
        let pair = pair.map_err(|error| unusable(path, format!("not an Ed25519 key: {error}")))?;
        let last_session = LastSession::load(path, pair.public_key().as_ref());
        Ok(Self { pair, last_session })
    }

    fn public(&self) -> Vec<u8> {
        self.pair.public_key().as_ref().to_vec()
    }
}

fn seconds(time: Duration) -> i64 {
    i64::try_from(time.as_secs()).unwrap_or(i64::MAX)
}

fn unreadable(path: &Path, cause: std::io::Error) -> TlsError {
    TlsError::Unreadable { path: PathBuf::from(path), cause }
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt};

    use ring::signature::{ED25519, UnparsedPublicKey};

    use super::*;

    fn end_of(token: &HeaderValue) -> u64 {
        let claims = token.to_str().unwrap().split('.').nth(1).unwrap();
        let claims: serde_json::Value =
            serde_json::from_slice(&URL_SAFE_NO_PAD.decode(claims).unwrap()).unwrap();
        claims["exp"].as_u64().unwrap()
    }

    #[test]
    fn key_file_is_private_and_signs_device_token() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("key.pem");
        DeviceKey::make(&path).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert!(DeviceKey::make(&path).is_err(), "existing key should not be overwritten");
        let key = DeviceKey::load(&path, "default", "a \"phone\"").unwrap();
        let header = key.header().unwrap();
        let token = header.to_str().unwrap().strip_prefix("Bearer ").unwrap();
        let (signed, signature) = token.rsplit_once('.').unwrap();
        let signature = URL_SAFE_NO_PAD.decode(signature).unwrap();
        UnparsedPublicKey::new(&ED25519, key.public()).verify(signed.as_bytes(), &signature).unwrap();
        let head = URL_SAFE_NO_PAD.decode(signed.split_once('.').unwrap().0).unwrap();
        let head: serde_json::Value = serde_json::from_slice(&head).unwrap();
        assert_eq!(head["kid"], "device:default/a \"phone\"");
    }

    #[test]
    fn clock_skew_is_corrected_once() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("key.pem");
        DeviceKey::make(&path).unwrap();
        let key = DeviceKey::load(&path, "default", "phone").unwrap();
        let before = end_of(&key.header().unwrap());
        let ahead = Duration::from_secs(86_400);
        assert!(key.set_clock(SystemTime::now() + ahead));
        assert!(end_of(&key.header().unwrap()) >= before + 86_399);
        assert!(!key.set_clock(SystemTime::now() + ahead), "clock should not be corrected twice");
        assert!(!DeviceKey::load(&path, "default", "phone").unwrap().set_clock(SystemTime::now()));
    }

    #[test]
    fn reloading_replaced_key_discards_previous_session() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("key.pem");
        DeviceKey::make(&path).unwrap();
        let key = DeviceKey::load(&path, "default", "phone").unwrap();
        let claims = |key: &DeviceKey| {
            let header = key.header().unwrap();
            let claims = URL_SAFE_NO_PAD.decode(header.to_str().unwrap().split('.').nth(1).unwrap()).unwrap();
            serde_json::from_slice::<serde_json::Value>(&claims).unwrap()
        };
        assert!(claims(&key).get("session").is_none());
        key.attached("c1", 7, b"token");
        key.attached("c1", 8, b"newer");
        assert_eq!(claims(&key)["session"]["epoch"], 8);
        let restarted = DeviceKey::load(&path, "default", "phone").unwrap();
        assert_eq!(
            claims(&restarted)["session"]["epoch"],
            7,
            "only the first session of each cluster should be persisted"
        );
        restarted.attached("c2", 1, b"token");
        assert_eq!(claims(&DeviceKey::load(&path, "default", "phone").unwrap())["session"]["epoch"], 1);

        let old = key.public();
        fs::write(&path, "no key").unwrap();
        key.refresh();
        assert_eq!(key.public(), old, "invalid file should not replace the key");
        fs::remove_file(&path).unwrap();
        DeviceKey::make(&path).unwrap();
        key.refresh();
        assert!(key.public() != old && claims(&key).get("session").is_none());
        assert!(claims(&DeviceKey::load(&path, "default", "phone").unwrap()).get("session").is_none());
    }
}
