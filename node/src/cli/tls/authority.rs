//! A CA for testing, stored as a certificate file and a key file.

use std::{
    fs::{self, OpenOptions},
    io::Write,
    os::unix::fs::OpenOptionsExt,
    path::Path,
    time::{Duration, SystemTime},
};

use anyhow::Context;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose};

use super::leaf::Leaf;

const DAY: Duration = Duration::from_secs(86_400);
/// How far certificates are backdated, to tolerate clock skew.
const BACKDATED: Duration = Duration::from_secs(3_600);

pub(super) struct Authority {
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Loads the CA called `name` from `folder`, creating it if its key does not exist. A new CA
    /// has the common name `title` and is valid for ten times `days`.
    pub(super) fn open_or_make(folder: &Path, name: &str, title: &str, days: u32) -> anyhow::Result<Self> {
        let (certificate, key) = (folder.join(format!("{name}.pem")), folder.join(format!("{name}-key.pem")));
        if !key.exists() {
            let key_pair = KeyPair::generate()?;
            let params = authority(title, days.max(1) * 10);
            write(&key, key_pair.serialize_pem().as_bytes(), 0o600)?;
            write(&certificate, params.self_signed(&key_pair)?.pem().as_bytes(), 0o644)?;
        }
        let pem = |path: &Path| {
            rollcall_transport::read_text(path).with_context(|| format!("cannot read {}", path.display()))
        };
        let issuer = Issuer::from_ca_cert_pem(&pem(&certificate)?, KeyPair::from_pem(&pem(&key)?)?)
            .with_context(|| format!("{} is not a CA certificate", certificate.display()))?;
        Ok(Self { issuer })
    }

    /// Issues a certificate for `leaf` and writes it and its key to `folder`.
    pub(super) fn issue(&self, folder: &Path, leaf: &Leaf, days: u32) -> anyhow::Result<()> {
        let key = KeyPair::generate()?;
        let mut params = leaf.params().with_context(|| format!("{}: a host name is invalid", leaf.name))?;
        set_validity(&mut params, days);
        let certificate = params.signed_by(&key, &self.issuer)?;
        write(&folder.join(format!("{}-key.pem", leaf.name)), key.serialize_pem().as_bytes(), 0o600)?;
        write(&folder.join(format!("{}.pem", leaf.name)), certificate.pem().as_bytes(), 0o644)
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
        OpenOptions::new().write(true).create_new(true).mode(mode).open(&temporary)?.write_all(contents)?;
        fs::rename(&temporary, path)
    };
    written().with_context(|| format!("cannot write {}", path.display()))
}
