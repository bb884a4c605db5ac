//! The name, hosts and usages of a new certificate.

use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, KeyUsagePurpose};

/// A certificate to issue.
#[derive(Debug, Clone)]
pub(in crate::cli) struct Leaf {
    /// The common name, which is also the stem of the file names.
    pub(super) name: String,
    pub(super) hosts: Vec<String>,
    usages: Vec<ExtendedKeyUsagePurpose>,
}

/// Parses `NAME[=HOST,...]`. The hosts always include the name and the loopback addresses.
pub(in crate::cli) fn node(text: &str) -> Result<Leaf, String> {
    let (name, hosts) = text.split_once('=').unwrap_or((text, ""));
    let given = hosts.split(',').map(str::trim).filter(|host| !host.is_empty());
    let always = [name, "localhost", "127.0.0.1", "::1"].into_iter();
    let usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    Ok(Leaf { name: file_name(name)?, hosts: always.chain(given).map(str::to_owned).collect(), usages })
}

/// Parses a client's name.
pub(super) fn client(text: &str) -> Result<Leaf, String> {
    let usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    Ok(Leaf { name: file_name(text)?, hosts: Vec::new(), usages })
}

impl Leaf {
    /// Removes the host that [`node`] derives from the name.
    pub(in crate::cli) fn without_name(mut self) -> Self {
        if self.hosts.first() == Some(&self.name) {
            self.hosts.remove(0);
        }
        self
    }

    pub(super) fn params(&self) -> Result<CertificateParams, rcgen::Error> {
        let mut params = CertificateParams::new(self.hosts.clone())?;
        params.distinguished_name.remove(DnType::CommonName);
        params.distinguished_name.push(DnType::CommonName, self.name.as_str());
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages.clone_from(&self.usages);
        params.use_authority_key_identifier_extension = true;
        Ok(params)
    }
}

pub(in crate::cli) fn file_name(name: &str) -> Result<String, String> {
    let plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    if plain && (1..=64).contains(&name.len()) && !name.starts_with('.') {
        Ok(name.to_owned())
    } else {
        Err("a name must be 1 to 64 letters, digits, `-`, `_` or `.`, and must not start with `.`".to_owned())
    }
}
