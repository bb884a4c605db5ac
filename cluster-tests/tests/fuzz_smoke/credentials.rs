//! Valid tokens and certificates, used as seeds for mutation.

use rcgen::{
    CertificateParams, DnType, ExtendedKeyUsagePurpose, KeyPair, SanType, SerialNumber, string::Ia5String,
};
use rollcall_cluster_tests::tokens::{Algorithm, TokenIssuer, seconds_from_now};
use serde_json::json;

use crate::readers::authenticator::TOKEN;

/// A Unix timestamp in the year 2286.
const FAR: u64 = 9_999_999_999;
/// An RSA key that only tests use.
const KEY: &str = include_str!("../../src/tokens/rsa.pem");

/// Returns `authorization` headers for each kind of token.
pub(crate) fn authorizations() -> anyhow::Result<Vec<Vec<u8>>> {
    let issuer = TokenIssuer::of_examples()?;
    let claims = json!({
        "iss": "https://issuer.example", "aud": ["rollcall"], "sub": "phone-1", "exp": FAR, "nbf": 1, "roles": ["devices"],
    });
    let mut tokens = vec![TOKEN.to_owned()];
    for algorithm in Algorithm::ALL {
        tokens.push(issuer.sign_by(algorithm, &claims)?);
    }
    // Device-signed tokens may be valid for at most an hour.
    let own = json!({"aud": "rollcall", "exp": seconds_from_now(600)});
    tokens.push(issuer.sign_as("device:default/phone-1", &own));
    Ok(tokens.iter().map(|token| format!("Bearer {token}").into_bytes()).collect())
}

/// Returns a node certificate with each kind of subject alternative name, and a client certificate
/// with none.
pub(crate) fn certificates() -> anyhow::Result<Vec<Vec<u8>>> {
    let key = KeyPair::from_pem(KEY)?;
    let made = |hosts: &[&str], usage| {
        let mut params = CertificateParams::new(hosts.iter().map(ToString::to_string).collect::<Vec<_>>())?;
        if !hosts.is_empty() {
            params.subject_alt_names.push(SanType::URI(Ia5String::try_from("spiffe://example/n1")?));
        }
        params.distinguished_name.push(DnType::CommonName, "n1");
        params.extended_key_usages = vec![usage];
        params.serial_number = Some(SerialNumber::from(1));
        anyhow::Ok(params.self_signed(&key)?.der().to_vec())
    };
    Ok(vec![
        made(&["n1.example", "*.nodes.example", "10.0.0.1"], ExtendedKeyUsagePurpose::ServerAuth)?,
        made(&[], ExtendedKeyUsagePurpose::ClientAuth)?,
    ])
}
