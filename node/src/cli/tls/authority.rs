//! A private CA, stored as a certificate file and a key file.

use std::{
    fs::{self, OpenOptions},
    io::Write,
    net::IpAddr,
    os::unix::fs::OpenOptionsExt,
    path::Path,
    time::{Duration, SystemTime},
};

use anyhow::Context;
use rcgen::{
    BasicConstraints, CertificateParams, CidrSubnet, DnType, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, NameConstraints,
};

use super::leaf::Leaf;

const DAY: Duration = Duration::from_secs(86_400);
/// How far certificates are backdated, to tolerate clock skew.
const BACKDATED: Duration = Duration::from_secs(3_600);

/// A certificate and its private key, in PEM format.
pub(in crate::cli) struct Issued {
    pub(in crate::cli) certificate: String,
    pub(in crate::cli) key: String,
}

pub(in crate::cli) struct Authority {
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Loads the CA called `name` from `directory`, creating it if its key does not exist. A new CA
    /// has the common name `title` and is valid for ten times `days`.
    pub(in crate::cli) fn open_or_make(
        directory: &Path,
        name: &str,
        title: &str,
        days: u32,
    ) -> anyhow::Result<Self> {
        let (certificate, key) =
            (directory.join(format!("{name}.pem")), directory.join(format!("{name}-key.pem")));
        if !key.exists() {
            let key_pair = KeyPair::generate()?;
            let params = authority(title, days.max(1) * 10);
            write(&key, key_pair.serialize_pem().as_bytes(), 0o600)?;
            write(&certificate, params.self_signed(&key_pair)?.pem().as_bytes(), 0o644)?;
        }
        let pem = |path: &Path| {
            rollcall_transport::read_text(path).with_context(|| format!("cannot read {}", path.display()))
        };
        let key =
            KeyPair::from_pem(&pem(&key)?).with_context(|| format!("{} is not a key", key.display()))?;
        let issuer = Issuer::from_ca_cert_pem(&pem(&certificate)?, key)
            .with_context(|| format!("{} is not a CA certificate", certificate.display()))?;
        Ok(Self { issuer })
    }

    /// Issues a certificate for `leaf` and writes it and its key to `directory`.
    pub(super) fn issue(&self, directory: &Path, leaf: &Leaf, days: u32) -> anyhow::Result<()> {
        let issued = self.sign(leaf, days)?;
        write(&directory.join(format!("{}-key.pem", leaf.name)), issued.key.as_bytes(), 0o600)?;
        write(&directory.join(format!("{}.pem", leaf.name)), issued.certificate.as_bytes(), 0o644)
    }

    /// Returns another certificate for this CA's key, which vouches only for TLS servers at the hosts
    /// of `leaf` and their subdomains. `title` and `days` are as for [`Self::open_or_make`].
    pub(in crate::cli) fn restricted_to(
        &self,
        leaf: &Leaf,
        title: &str,
        days: u32,
    ) -> anyhow::Result<String> {
        let subtree = |host: &String| match host.parse::<IpAddr>() {
            Ok(address) => GeneralSubtree::IpAddress(CidrSubnet::from_addr_prefix(
                address,
                if address.is_ipv4() { 32 } else { 128 },
            )),
            Err(_) => GeneralSubtree::DnsName(host.clone()),
        };
        let mut params = authority(title, days * 10);
        let permitted_subtrees = leaf.hosts.iter().map(subtree).collect();
        params.name_constraints = Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        // The default derives from the key, and Firefox rejects two certificates with one serial number.
        params.serial_number = Some(rand::random::<u64>().into());
        Ok(params.self_signed(self.issuer.key())?.pem())
    }

    /// Generates a key, and issues a certificate for it.
    pub(in crate::cli) fn sign(&self, leaf: &Leaf, days: u32) -> anyhow::Result<Issued> {
        let key = KeyPair::generate()?;
        let mut params = leaf.params().with_context(|| format!("{}: a host name is invalid", leaf.name))?;
        set_validity(&mut params, days);
        Ok(Issued { certificate: params.signed_by(&key, &self.issuer)?.pem(), key: key.serialize_pem() })
    }
}

fn authority(title: &str, days: u32) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.remove(DnType::CommonName);
    params.distinguished_name.push(DnType::CommonName, title);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    set_validity(&mut params, days);
    params
}

fn set_validity(params: &mut CertificateParams, days: u32) {
    let now = SystemTime::now();
    params.not_before = (now - BACKDATED).into();
    params.not_after = (now + DAY * days).into();
}

/// Replaces a file atomically, so that readers see either the old or the new contents.
fn write(path: &Path, contents: &[u8], mode: u32) -> anyhow::Result<()> {
    let written = || {
        let temporary = path.with_extension("new");
        let _ = fs::remove_file(&temporary);
        let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(&temporary)?;
        file.write_all(contents)?;
        file.sync_all()?;
        fs::rename(&temporary, path)
    };
    written().with_context(|| format!("cannot write {}", path.display()))
}
