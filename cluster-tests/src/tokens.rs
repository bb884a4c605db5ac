//! Issues valid and deliberately invalid JWTs for tests, and serves key sets.

use std::{
    net::SocketAddr,
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use anyhow::anyhow;
use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use parking_lot::Mutex;
use ring::{
    error::KeyRejected,
    rand::SystemRandom,
    signature::{
        ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, EcdsaSigningAlgorithm, Ed25519KeyPair, KeyPair,
        RSA_PKCS1_SHA256, RsaKeyPair, RsaPublicKeyComponents,
    },
};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    task::AbortHandle,
};

/// A test-only RSA key shared by all issuers, because ring cannot generate RSA keys.
const RSA: &str = include_str!("tokens/rsa.pem");
const CURVE: &EcdsaSigningAlgorithm = &ECDSA_P256_SHA256_FIXED_SIGNING;

/// The signature algorithms that nodes accept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Algorithm {
    /// Ed25519.
    EdDsa,
    /// ECDSA on P-256.
    Es256,
    /// RSA with PKCS #1 v1.5 padding.
    Rs256,
}

impl Algorithm {
    pub const ALL: [Self; 3] = [Self::EdDsa, Self::Es256, Self::Rs256];

    /// Returns the value of the JWT `alg` header.
    pub fn name(self) -> &'static str {
        match self {
            Self::EdDsa => "EdDSA",
            Self::Es256 => "ES256",
            Self::Rs256 => "RS256",
        }
    }
}

/// An issuer with a key for each algorithm.
pub struct TokenIssuer {
    edwards: Ed25519KeyPair,
    elliptic: EcdsaKeyPair,
    rsa: RsaKeyPair,
}

impl TokenIssuer {
    /// Creates an issuer with new Ed25519 and ECDSA keys.
    pub fn new() -> anyhow::Result<Self> {
        let random = SystemRandom::new();
        let made = |_| anyhow!("failed to generate a key");
        let edwards = Ed25519KeyPair::generate_pkcs8(&random).map_err(made)?;
        let elliptic = EcdsaKeyPair::generate_pkcs8(CURVE, &random).map_err(made)?;
        Self::of(
            Ed25519KeyPair::from_pkcs8(edwards.as_ref()),
            EcdsaKeyPair::from_pkcs8(CURVE, elliptic.as_ref(), &random),
        )
    }

    /// Creates an issuer with the fixed, publicly known example keys of RFC 8037 and RFC 7515.
    pub fn of_examples() -> anyhow::Result<Self> {
        let bytes = |text: &str| URL_SAFE_NO_PAD.decode(text);
        let edwards = bytes("nWGxne_9WmC6hEr0kuwsxERJxWl7MmkZcDusAxyuf2A")?;
        let elliptic = bytes("jpsQnnGQmL-YBIffH1136cspYG6-0iY7X1fCE9-E9LI")?;
        let x = bytes("f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU")?;
        let y = bytes("x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0")?;
        let point = [&[4], x.as_slice(), &y].concat();
        Self::of(
            Ed25519KeyPair::from_seed_unchecked(&edwards),
            EcdsaKeyPair::from_private_key_and_public_key(CURVE, &elliptic, &point, &SystemRandom::new()),
        )
    }

    fn of(
        edwards: Result<Ed25519KeyPair, KeyRejected>,
        elliptic: Result<EcdsaKeyPair, KeyRejected>,
    ) -> anyhow::Result<Self> {
        let refused = |_| anyhow!("the key was rejected");
        let rsa: String = RSA.lines().filter(|line| !line.starts_with('-')).collect();
        Ok(Self {
            edwards: edwards.map_err(refused)?,
            elliptic: elliptic.map_err(refused)?,
            rsa: RsaKeyPair::from_pkcs8(&STANDARD.decode(rsa)?).map_err(refused)?,
        })
    }

    /// Returns the public keys as a JWK set.
    pub fn key_set(&self) -> String {
        let point = self.elliptic.public_key().as_ref();
        let (x, y) = (encode(&point[1..33]), encode(&point[33..65]));
        let rsa = RsaPublicKeyComponents::<Vec<u8>>::from(self.rsa.public());
        let name = |algorithm| self.key_name(algorithm);
        let keys = json!({"keys": [
            {"kty": "OKP", "crv": "Ed25519", "kid": name(Algorithm::EdDsa), "x": encode(self.public_key())},
            {"kty": "EC", "crv": "P-256", "kid": name(Algorithm::Es256), "x": x, "y": y},
            {"kty": "RSA", "kid": name(Algorithm::Rs256), "n": encode(&rsa.n), "e": encode(&rsa.e)},
        ]});
        keys.to_string()
    }

    /// Returns the Ed25519 public key.
    pub fn public_key(&self) -> &[u8] {
        self.edwards.public_key().as_ref()
    }

    /// Returns the key id (`kid`) for `algorithm`.
    pub fn key_name(&self, algorithm: Algorithm) -> String {
        format!("{}-{}", encode(&self.public_key()[..6]), algorithm.name())
    }

    /// Issues a token signed with Ed25519.
    pub fn sign(&self, claims: &Value) -> String {
        self.sign_as(&self.key_name(Algorithm::EdDsa), claims)
    }

    /// Like `sign`, with a custom key id.
    pub fn sign_as(&self, key_name: &str, claims: &Value) -> String {
        let signed = unsigned(&json!({"alg": Algorithm::EdDsa.name(), "kid": key_name}), claims);
        let signature = self.edwards.sign(signed.as_bytes());
        format!("{signed}.{}", encode(signature.as_ref()))
    }

    /// Issues a token signed with `algorithm`.
    pub fn sign_by(&self, algorithm: Algorithm, claims: &Value) -> anyhow::Result<String> {
        let (signed, random) = (self.to_sign(algorithm, claims), SystemRandom::new());
        let signature = match algorithm {
            Algorithm::EdDsa => return Ok(self.sign(claims)),
            Algorithm::Es256 => {
                self.elliptic.sign(&random, signed.as_bytes()).map(|signature| signature.as_ref().to_vec())
            }
            Algorithm::Rs256 => {
                let mut signature = vec![0; self.rsa.public().modulus_len()];
                let made = self.rsa.sign(&RSA_PKCS1_SHA256, &random, signed.as_bytes(), &mut signature);
                made.map(|()| signature)
            }
        };
        let signature = signature.map_err(|_| anyhow!("failed to sign the token"))?;
        Ok(format!("{signed}.{}", encode(&signature)))
    }

    fn to_sign(&self, algorithm: Algorithm, claims: &Value) -> String {
        unsigned(&json!({"alg": algorithm.name(), "kid": self.key_name(algorithm)}), claims)
    }
}

/// Serves a key set over HTTP on loopback, until dropped.
#[derive(Debug)]
pub struct KeyServer {
    address: SocketAddr,
    keys: Arc<Mutex<String>>,
    serving: AbortHandle,
}

impl KeyServer {
    pub async fn start(keys: &str) -> anyhow::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let (address, keys) = (listener.local_addr()?, Arc::new(Mutex::new(keys.to_owned())));
        let served = Arc::clone(&keys);
        let serving = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let keys = served.lock().clone();
                // Ignore errors, because a client that disconnects will retry.
                tokio::spawn(async move { serve_key_set(stream, &keys).await.ok() });
            }
        });
        Ok(Self { address, keys, serving: serving.abort_handle() })
    }

    /// Replaces the served key set.
    pub fn change(&self, keys: &str) {
        keys.clone_into(&mut self.keys.lock());
    }

    /// Returns the URL of the key set.
    pub fn url(&self) -> String {
        format!("http://{}/keys", self.address)
    }
}

impl Drop for KeyServer {
    fn drop(&mut self) {
        self.serving.abort();
    }
}

async fn serve_key_set(mut stream: TcpStream, keys: &str) -> std::io::Result<()> {
    let mut request = Vec::new();
    while !request.ends_with(b"\r\n\r\n") {
        request.push(stream.read_u8().await?);
    }
    let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\nconnection: close\r\n\r\n", keys.len());
    stream.write_all(format!("{head}{keys}").as_bytes()).await?;
    stream.shutdown().await
}

/// Encodes a token's header and claims, without a signature.
pub fn unsigned(header: &Value, claims: &Value) -> String {
    format!("{}.{}", encode(header.to_string().as_bytes()), encode(claims.to_string().as_bytes()))
}

/// Appends an HMAC signature. With the public key as `secret`, this tests that nodes reject
/// algorithm confusion.
pub fn by_hmac(signed: &str, secret: &[u8]) -> String {
    let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, secret);
    format!("{signed}.{}", encode(ring::hmac::sign(&key, signed.as_bytes()).as_ref()))
}

/// Returns a token's SHA-256 in hex, as used in access rules.
pub fn sha256(token: &str) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, token.as_bytes());
    digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Returns the Unix timestamp `seconds` from now, for use in claims.
pub fn seconds_from_now(seconds: i64) -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(now.as_secs()).unwrap_or(i64::MAX).saturating_add(seconds)
}

fn encode(bytes: &[u8]) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}
