//! Finds mistakes in a node's certificates that let it start, but make others reject it.

use std::{collections::BTreeMap, path::Path};

use x509_parser::{error::X509Error, pem::Pem, prelude::X509Certificate};

use super::Certificates;
use crate::config::{PeerFiles, Settings};

/// Returns the reasons why nodes with the same `peer_ca` would reject this node's peer certificate.
pub(crate) fn peer_certificate(files: &PeerFiles) -> Vec<String> {
    let own_blocks = read_blocks(&files.identity.certificate);
    let ca_blocks = read_blocks(&files.ca);
    let chain = parse(&own_blocks);
    let authorities = parse(&ca_blocks);
    let Some((leaf, intermediates)) = chain.split_first().filter(|_| !authorities.is_empty()) else {
        return Vec::new();
    };
    let mut reasons = Vec::new();
    if leaf.extended_key_usage().ok().flatten().is_some_and(|usage| !usage.value.client_auth) {
        reasons.push(
            "its extended key usage lacks client authentication: reissue it with both `serverAuth` and \
             `clientAuth`"
                .to_owned(),
        );
    }
    if !leads_to(leaf, intermediates, &authorities) {
        reasons.push(format!(
            "it was not issued by a CA in `peer_ca` ({}), but by `{}`: correct either file, or append the \
             intermediate certificates to `peer_cert`",
            files.ca.display(),
            leaf.issuer()
        ));
    }
    reasons.iter().map(|reason| format!("other nodes would reject `peer_cert`: {reason}")).collect()
}

/// Returns a warning for each advertised host that the server certificate does not cover.
pub(crate) fn server_certificate(certificates: &Certificates, settings: &Settings) -> Vec<String> {
    let Some(server) = certificates.services.as_ref().map(|tls| tls.current()) else { return Vec::new() };
    let advertised = [
        ("`advertise_api_addr`", Some(&settings.advertise.api)),
        ("`advertise_device_addr`", settings.advertise.device.as_ref()),
    ];
    let mut uncovered = BTreeMap::<&str, Vec<&str>>::new();
    for (setting, address) in advertised {
        if let Some(address) = address.filter(|address| !server.certificate.covers(&address.host)) {
            uncovered.entry(&address.host).or_default().push(setting);
        }
    }
    let warning = |(host, settings): (&str, Vec<&str>)| {
        format!(
            "`tls_cert` does not cover `{host}`, the host of {}, so clients that are sent there will reject \
             it: add the host to the certificate, or advertise one that it covers",
            settings.join(" and ")
        )
    };
    uncovered.into_iter().map(warning).collect()
}

fn read_blocks(path: &Path) -> Vec<Pem> {
    let text = rollcall_transport::read_text(path).unwrap_or_default();
    Pem::iter_from_buffer(text.as_bytes()).map_while(Result::ok).collect()
}

fn parse(blocks: &[Pem]) -> Vec<X509Certificate<'_>> {
    blocks.iter().filter_map(|block| block.parse_x509().ok()).collect()
}

/// Returns whether a chain of signatures leads from `leaf` to one of `authorities`. The
/// `intermediates` may be in any order.
fn leads_to(
    leaf: &X509Certificate<'_>,
    intermediates: &[X509Certificate<'_>],
    authorities: &[X509Certificate<'_>],
) -> bool {
    let mut unused: Vec<_> = intermediates.iter().collect();
    let mut pending = vec![leaf];
    while let Some(certificate) = pending.pop() {
        if authorities.iter().any(|authority| is_issued_by(certificate, authority)) {
            return true;
        }
        pending.extend(unused.extract_if(.., |issuer| is_issued_by(certificate, issuer)));
    }
    false
}

/// A signature with an algorithm that cannot be verified here counts as valid, so that a working
/// certificate is never reported.
fn is_issued_by(certificate: &X509Certificate<'_>, issuer: &X509Certificate<'_>) -> bool {
    certificate.issuer().as_raw() == issuer.subject().as_raw()
        && certificate.verify_signature(Some(issuer.public_key()))
            != Err(X509Error::SignatureVerificationError)
}
