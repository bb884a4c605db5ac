//! Certificates for test clusters: regular ones from `rollcall tls init`, and custom ones signed by
//! the same CAs.

use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use anyhow::ensure;
use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair, KeyUsagePurpose};
use rollcall_agent::{Access, AccessFiles, IdentityFiles};

use crate::Cli;

/// A directory with a node CA, a client CA and the certificates they issued.
#[derive(Debug, Clone)]
pub struct Certificates {
    directory: PathBuf,
}

/// Parameters of a certificate that `rollcall tls init` would not issue.
#[derive(Debug, Clone, Copy)]
pub struct ForgedCertificate<'a> {
    /// The issuing CA: `ca` for nodes, `client-ca` for clients.
    pub authority: &'a str,
    /// The common name.
    pub name: &'a str,
    /// The subject alternative names.
    pub hosts: &'a [&'a str],
    /// Whether the certificate also permits server authentication.
    pub is_for_servers: bool,
    /// The validity period, starting at the time of issue.
    pub lasts: Duration,
}

const HOUR: Duration = Duration::from_secs(3_600);

impl<'a> ForgedCertificate<'a> {
    /// Describes a node certificate that is valid for an hour.
    pub fn node(name: &'a str, hosts: &'a [&'a str]) -> Self {
        Self { authority: "ca", name, hosts, is_for_servers: true, lasts: HOUR }
    }

    /// Describes a client certificate that is valid for an hour.
    pub fn client(name: &'a str) -> Self {
        Self { authority: "client-ca", name, hosts: &[], is_for_servers: false, lasts: HOUR }
    }
}

impl Certificates {
    /// Issues certificates for `nodes` and `clients` in `directory`. Keeps existing CAs and replaces
    /// certificates of the same name.
    pub async fn make(directory: &Path, nodes: &[&str], clients: &[&str]) -> anyhow::Result<Self> {
        let made = Self { directory: directory.to_owned() };
        made.renew(nodes, clients, 30).await?;
        Ok(made)
    }

    /// Uses the existing certificates in `directory`.
    pub fn at(directory: &Path) -> Self {
        Self { directory: directory.to_owned() }
    }

    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// Issues or replaces certificates, with a validity of `days` days.
    pub async fn renew(&self, nodes: &[&str], clients: &[&str], days: u32) -> anyhow::Result<()> {
        let (directory, days) = (self.directory.display().to_string(), days.to_string());
        let mut arguments = vec!["tls", "init", &directory, "--days", &days];
        arguments.extend(nodes.iter().flat_map(|node| ["--node", node]));
        arguments.extend(clients.iter().flat_map(|client| ["--client", client]));
        let ran = Cli::new().await?.run(&arguments).await?;
        ensure!(ran.code == Some(0), "failed to issue certificates: {ran:?}");
        Ok(())
    }

    /// Issues a certificate and writes it to `{file}.pem` and `{file}-key.pem`, replacing existing
    /// files.
    pub fn forge(&self, file: &str, forged: &ForgedCertificate<'_>) -> anyhow::Result<IdentityFiles> {
        let pem = |name: String| fs::read_to_string(self.file(&name));
        let authority_key = KeyPair::from_pem(&pem(format!("{}-key.pem", forged.authority))?)?;
        let authority = Issuer::from_ca_cert_pem(&pem(format!("{}.pem", forged.authority))?, authority_key)?;
        let hosts: Vec<String> = forged.hosts.iter().map(ToString::to_string).collect();
        let mut params = CertificateParams::new(hosts)?;
        params.distinguished_name.remove(DnType::CommonName);
        params.distinguished_name.push(DnType::CommonName, forged.name);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if forged.is_for_servers {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        params.use_authority_key_identifier_extension = true;
        let now = SystemTime::now();
        (params.not_before, params.not_after) = ((now - HOUR).into(), (now + forged.lasts).into());
        let key = KeyPair::generate()?;
        let (files, certificate) = (self.identity(file), params.signed_by(&key, &authority)?);
        fs::write(&files.key, key.serialize_pem())?;
        fs::write(&files.certificate, certificate.pem())?;
        Ok(files)
    }

    /// Returns the path of a file in the certificate directory.
    pub fn file(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    /// Returns the TLS flags for starting `node`.
    pub fn flags(&self, node: &str) -> Vec<String> {
        let file = |name: &str| self.file(name).display().to_string();
        let (certificate, key) = (file(&format!("{node}.pem")), file(&format!("{node}-key.pem")));
        [
            ("--tls-cert", certificate.clone()),
            ("--tls-key", key.clone()),
            ("--client-ca", file("client-ca.pem")),
            ("--peer-cert", certificate),
            ("--peer-key", key),
            ("--peer-ca", file("ca.pem")),
        ]
        .into_iter()
        .flat_map(|(flag, value)| [flag.to_owned(), value])
        .collect()
    }

    /// Returns the CLI flags that trust the node CA and present the `harness` certificate.
    pub fn operator_flags(&self) -> Vec<String> {
        let files = [("--ca", "ca.pem"), ("--cert", "harness.pem"), ("--key", "harness-key.pem")];
        files
            .into_iter()
            .flat_map(|(flag, name)| [flag.to_owned(), self.file(name).display().to_string()])
            .collect()
    }

    /// Returns the certificate and key paths for `name`.
    pub fn identity(&self, name: &str) -> IdentityFiles {
        let (certificate, key) = (self.file(&format!("{name}.pem")), self.file(&format!("{name}-key.pem")));
        IdentityFiles { certificate, key }
    }

    /// Returns credentials that trust the node CA and present the certificate of `client`, if
    /// given.
    pub fn access(&self, client: Option<&str>) -> anyhow::Result<Access> {
        let identity = client.map(|name| self.identity(name));
        Ok(Access::load(AccessFiles { ca: Some(self.file("ca.pem")), identity, token: None })?)
    }
}
