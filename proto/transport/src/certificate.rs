//! The parsed fields of an X.509 certificate.

use std::time::{Duration, SystemTime};

use rustls::{client::verify_server_name, server::ParsedCertificate};
use rustls_pki_types::{CertificateDer, ServerName};
use sha2::{Digest, Sha256};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

use crate::limits::CERTIFICATE_NAMES;

/// A peer's certificate. The TLS handshake has verified its chain, its validity period and
/// possession of its key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerCertificate {
    der: CertificateDer<'static>,
    /// The intermediate certificates that the peer sent.
    pub(crate) between: Vec<CertificateDer<'static>>,
    /// The SHA-256 of the DER encoding.
    pub fingerprint: [u8; 32],
    /// The subject's common name, if any.
    pub common_name: Option<String>,
    /// The DNS subject alternative names.
    pub dns_names: Vec<String>,
    /// The URI subject alternative names.
    pub uris: Vec<String>,
    pub not_before: SystemTime,
    pub not_after: SystemTime,
    /// True if the extended key usage includes server authentication.
    pub is_for_servers: bool,
}

impl PeerCertificate {
    /// Parses the leaf certificate of `chain` and retains the intermediates. Returns `None` if the
    /// chain is empty or the leaf is malformed.
    pub(crate) fn of_chain(chain: &[CertificateDer<'_>]) -> Option<Self> {
        let (own, between) = chain.split_first()?;
        let between = between.iter().map(|der| der.clone().into_owned()).collect();
        Some(Self { between, ..Self::read(own)? })
    }

    pub(crate) fn der(&self) -> &CertificateDer<'static> {
        &self.der
    }

    /// Parses a certificate without verifying it. Returns `None` if it is malformed.
    pub fn read(der: &CertificateDer<'_>) -> Option<Self> {
        let (_, parsed) = X509Certificate::from_der(der).ok()?;
        let common_name = parsed.subject().iter_common_name().next();
        let (mut dns_names, mut uris) = (Vec::new(), Vec::new());
        let names = parsed.subject_alternative_name().ok().flatten();
        for name in names.iter().flat_map(|names| &names.value.general_names).take(CERTIFICATE_NAMES) {
            match name {
                GeneralName::DNSName(name) => dns_names.push((*name).to_owned()),
                GeneralName::URI(uri) => uris.push((*uri).to_owned()),
                _ => {}
            }
        }
        let usage = parsed.extended_key_usage().ok().flatten();
        Some(Self {
            common_name: common_name.and_then(|name| name.as_str().ok()).map(str::to_owned),
            dns_names,
            uris,
            not_before: moment(parsed.validity().not_before.timestamp()),
            not_after: moment(parsed.validity().not_after.timestamp()),
            is_for_servers: usage.is_some_and(|usage| usage.value.server_auth),
            fingerprint: Sha256::digest(der).into(),
            der: der.clone().into_owned(),
            between: Vec::new(),
        })
    }

    /// Returns true if a subject alternative name matches `host`: a DNS name, a wildcard or an IP
    /// address.
    pub fn covers(&self, host: &str) -> bool {
        let Ok(name) = ServerName::try_from(host) else { return false };
        ParsedCertificate::try_from(&self.der).is_ok_and(|parsed| verify_server_name(&parsed, &name).is_ok())
    }
}

fn moment(unix_s: i64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(u64::try_from(unix_s).unwrap_or(0))
}
