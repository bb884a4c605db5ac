//! Parses PEM certificates and keys, with diagnostics for common mistakes.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::SystemTime,
};

use rustls::{RootCertStore, crypto::CryptoProvider, sign::CertifiedKey};
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer, pem, pem::PemObject};
use x509_parser::prelude::{CertificateRevocationList, FromDer};

use crate::{PeerCertificate, TlsError};

/// The paths of a PEM certificate and its private key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IdentityFiles {
    /// The certificate, followed by its intermediate certificates.
    pub certificate: PathBuf,
    /// The private key, in PKCS #8, PKCS #1 or SEC 1 format.
    pub key: PathBuf,
}

/// The parsed contents of [`IdentityFiles`].
#[derive(Debug)]
pub(crate) struct Identity {
    pub(crate) chain: Vec<CertificateDer<'static>>,
    pub(crate) key: PrivateKeyDer<'static>,
    /// The parsed leaf certificate.
    pub(crate) certificate: PeerCertificate,
}

impl IdentityFiles {
    /// Parses the contents of the certificate and key files.
    ///
    /// # Errors
    ///
    /// Fails if either is invalid, or if the key does not match the first certificate.
    pub(crate) fn identity(&self, certificate: &[u8], key_pem: &[u8]) -> Result<Identity, TlsError> {
        let path = &self.certificate;
        let (chain, key) = (certificates(path, certificate)?, key(&self.key, key_pem)?);
        let first = chain.first().and_then(PeerCertificate::read);
        let first = first.ok_or_else(|| unusable(path, "the certificate is malformed"))?;
        let signer = provider().key_provider.load_private_key(key.clone_key());
        let signer = signer.map_err(|error| unusable(&self.key, error))?;
        let fits = |certificate: &CertificateDer<'static>| {
            let pair = CertifiedKey::new(vec![certificate.clone()], Arc::clone(&signer)).keys_match();
            !matches!(pair, Err(rustls::Error::InconsistentKeys(rustls::InconsistentKeys::KeyMismatch)))
        };
        match chain.iter().position(fits) {
            Some(0) => Ok(Identity { chain, key, certificate: first }),
            Some(at) => Err(unusable(
                path,
                format!(
                    "the certificates are in the wrong order: the one that matches the key {} is number {}, \
                     but must come first",
                    self.key.display(),
                    at + 1
                ),
            )),
            None => Err(unusable(
                path,
                format!("the key {} does not belong to this certificate", self.key.display()),
            )),
        }
    }

    /// Checks that `certificate` is valid at `now`.
    ///
    /// # Errors
    ///
    /// Fails if it has expired or is not valid yet. The error includes the validity period.
    pub(crate) fn check_time(&self, certificate: &PeerCertificate, now: SystemTime) -> Result<(), TlsError> {
        let problem = if now < certificate.not_before {
            "is not valid yet"
        } else if now > certificate.not_after {
            "has expired"
        } else {
            return Ok(());
        };
        let date = httpdate::fmt_http_date;
        let dates = format!("from {} to {}", date(certificate.not_before), date(certificate.not_after));
        let problem =
            format!("the certificate {problem}: it is valid {dates}, and the current time is {}", date(now));
        Err(unusable(&self.certificate, problem))
    }
}

/// Returns the crypto provider for all TLS configurations.
#[expect(
    deprecated,
    reason = "ring has no post-quantum key exchange, but is quick to build for every target"
)]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    use rustls::crypto::ring::{default_provider, kx_group};
    // A client sends a key share only for the first group, and the default one is P-384.
    let kx_groups = vec![kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1];
    Arc::new(CryptoProvider { kx_groups, ..default_provider() })
}

pub(crate) fn certificates(path: &Path, contents: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let malformed = |problem| TlsError::Malformed { path: path.to_owned(), wanted: "certificate", problem };
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&lines(contents)).collect();
    let found = found.map_err(|error| malformed(without_quote(&error)))?;
    if found.is_empty() {
        Err(malformed(missing_section("CERTIFICATE", "x509", contents)))
    } else {
        Ok(found)
    }
}

pub(crate) fn key(path: &Path, contents: &[u8]) -> Result<PrivateKeyDer<'static>, TlsError> {
    let malformed = |problem| TlsError::Malformed { path: path.to_owned(), wanted: "private key", problem };
    let text = String::from_utf8_lossy(contents);
    if text.contains("BEGIN ENCRYPTED PRIVATE KEY") || text.contains("Proc-Type: 4,ENCRYPTED") {
        return Err(malformed(
            "encrypted keys are not supported; remove the passphrase with `openssl pkey -in FILE -out NEW`"
                .to_owned(),
        ));
    }
    PrivateKeyDer::from_pem_slice(&lines(contents)).map_err(|error| {
        malformed(match error {
            pem::Error::NoItemsFound => missing_section("PRIVATE KEY", "pkey", contents),
            error => without_quote(&error),
        })
    })
}

/// Trims each line, because PEM is often pasted from indented files.
fn lines(contents: &[u8]) -> Vec<u8> {
    let lines: Vec<&[u8]> = contents.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii).collect();
    lines.join(&b'\n')
}

/// Describes what a file contains instead of the expected PEM `section`. `command` is the `openssl`
/// subcommand that converts it from DER.
fn missing_section(section: &str, command: &str, contents: &[u8]) -> String {
    // The start of an ASN.1 SEQUENCE.
    if matches!(contents, [0x30, 0x80..=0xff, ..]) {
        return format!(
            "the file is binary (DER), not PEM; `openssl {command} -inform der -in FILE -out NEW` converts it"
        );
    }
    let text = String::from_utf8_lossy(contents);
    let labels = text.split("-----BEGIN ").skip(1).filter_map(|rest| rest.split_once("-----"));
    let labels: Vec<&str> = labels.map(|(label, _)| label).filter(|label| label.len() < 40).collect();
    let found = if labels.is_empty() { "no PEM data".to_owned() } else { labels.join(", ") };
    format!("expected a {section} section, found {found}")
}

/// Formats a PEM error without the offending line, which may contain a secret.
fn without_quote(error: &pem::Error) -> String {
    match error {
        pem::Error::IllegalSectionStart { .. } => {
            "a line begins with `-----BEGIN` but does not end with `-----`".to_owned()
        }
        pem::Error::MissingSectionEnd { .. } => "the `-----END` line is missing".to_owned(),
        error => error.to_string(),
    }
}

pub(crate) fn authorities(path: &Path, contents: &[u8]) -> Result<Arc<RootCertStore>, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(path, contents)? {
        roots.add(certificate).map_err(|error| TlsError::Malformed {
            path: path.to_owned(),
            wanted: "CA certificate",
            problem: error.to_string(),
        })?;
    }
    Ok(Arc::new(roots))
}

/// Returns the certificate revocation lists in a CA file, newest first, because the verifier consults only
/// the first list of each CA.
pub(crate) fn revocation_lists(
    path: &Path,
    contents: &[u8],
) -> Result<Vec<CertificateRevocationListDer<'static>>, TlsError> {
    let mut lists = Vec::new();
    for der in CertificateRevocationListDer::pem_slice_iter(&lines(contents)) {
        let der = der.map_err(|error| unusable(path, without_quote(&error)))?;
        let number =
            CertificateRevocationList::from_der(&der).ok().and_then(|(_, list)| list.crl_number().cloned());
        let problem = "a CRL is damaged or has no number: OpenSSL needs `crlnumber` in its configuration";
        lists.push((number.ok_or_else(|| unusable(path, problem))?, der));
    }
    lists.sort_by(|(one, _), (other, _)| other.cmp(one));
    Ok(lists.into_iter().map(|(_, der)| der).collect())
}

pub(crate) fn unusable(path: &Path, error: impl ToString) -> TlsError {
    TlsError::Unusable { path: path.to_owned(), problem: error.to_string() }
}

#[cfg(test)]
mod tests;
