//! Issues, checks and renews a node's certificates.

use rollcall_transport::{Clients, IdentityFiles, Protocols, ServerFiles, ServerTls};

use super::directory::{BROWSER_CA, CA, CA_KEY, Directory, PEER_CA};
use crate::cli::{
    CliError, output,
    tls::{
        authority::{Authority, Issued},
        leaf,
    },
};

/// Apple's systems reject server certificates that are valid for more than 825 days.
const DAYS: u32 = 730;

const SERVER_CA_TITLE: &str = "Rollcall servers";

/// The names of the peer certificate and its key.
pub(super) const PEER_FILES: [&str; 2] = ["peer.pem", "peer-key.pem"];

/// Where a node's server certificate comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    PrivateCa,
    /// The operator provides and renews it.
    Own,
}

impl Source {
    /// Returns the names of the certificate and its key.
    pub(super) fn files(self) -> [&'static str; 2] {
        match self {
            Self::PrivateCa => ["server.pem", "server-key.pem"],
            Self::Own => ["fullchain.pem", "privkey.pem"],
        }
    }

    /// Checks that the files in `directory` suit this source, without changing them.
    pub(super) fn check(self, directory: &Directory, host: &str) -> Result<(), String> {
        let shown = directory.path.display();
        for name in [CA, PEER_CA].into_iter().filter(|name| self == Self::PrivateCa || *name != CA) {
            if directory.has(name) && !directory.has(&name.replace(".pem", "-key.pem")) {
                return Err(format!("{shown} has a {name} without its key: move that file away"));
            }
        }
        if self == Self::PrivateCa {
            return Ok(());
        }
        if directory.has(CA_KEY) {
            return Err(format!("{shown} has a private CA: remove {CA} and {CA_KEY} if no client uses it"));
        }
        let [certificate, key] = self.files().map(|name| directory.file(name));
        if certificate.is_symlink() || key.is_symlink() {
            return Err(format!(
                "fullchain.pem and privkey.pem in {shown} must be copies, because the node's user may be \
                 unable to follow a link"
            ));
        }
        let identity = IdentityFiles { certificate, key };
        let files = ServerFiles { identity, clients: Clients::NotRequested, protocols: Protocols::Web };
        let needed = format!("{shown} needs a certificate for {host} in fullchain.pem, and its privkey.pem");
        let loaded = ServerTls::load(files).map_err(|error| format!("{needed}: {error}"))?.current();
        if !loaded.certificate.covers(host) {
            return Err(format!("{needed}: this one is for {:?}", loaded.certificate.dns_names));
        }
        Ok(())
    }
}

/// Issues the node's certificates for the comma-separated `hosts`, creating missing CAs.
pub(super) fn issue(directory: &Directory, source: Source, name: &str, hosts: &str) -> Result<(), CliError> {
    let leaf = leaf::node(&format!("{name}={hosts}")).map_err(CliError::Usage)?;
    let save = |[certificate, key]: [&str; 2], issued: Issued| {
        directory.write(key, &issued.key)?;
        directory.write(certificate, &issued.certificate)
    };
    if source == Source::PrivateCa {
        // Browsers must not trust the CA for the node's name, which may be a top-level domain.
        let hosts =
            directory.shared_name()?.map_or_else(|| hosts.to_owned(), |shared| format!("{hosts},{shared}"));
        let leaf = leaf::node(&format!("{name}={hosts}")).map_err(CliError::Usage)?.without_name();
        let authority = Authority::open_or_make(&directory.path, "ca", SERVER_CA_TITLE, DAYS)?;
        save(source.files(), authority.sign(&leaf, DAYS)?)?;
        directory.write(BROWSER_CA, &authority.restricted_to(&leaf, SERVER_CA_TITLE, DAYS)?)?;
    }
    let authority = Authority::open_or_make(&directory.path, "peer-ca", "Rollcall peers", DAYS)?;
    save(PEER_FILES, authority.sign(&leaf, DAYS)?)
}

pub(super) fn renew(directory: &Directory) -> Result<(), CliError> {
    let renewed = reissue(directory)?;
    Ok(output::print_line(&format!("renewed the {renewed} for {DAYS} days; the node needs no restart"))?)
}

/// Reissues the certificates for the hosts that the node now advertises, and names them.
pub(super) fn reissue(directory: &Directory) -> Result<&'static str, CliError> {
    let settings = directory.settings()?;
    let advertised = &settings.advertise;
    let addresses = [&advertised.api, &advertised.peer].into_iter().chain(&advertised.device);
    let mut hosts: Vec<_> = addresses.map(|address| address.host.as_str()).collect();
    hosts.dedup();
    let (source, renewed) = if directory.has(CA_KEY) {
        (Source::PrivateCa, "server and peer certificates")
    } else {
        (Source::Own, "peer certificate")
    };
    issue(directory, source, &settings.name, &hosts.join(","))?;
    Ok(renewed)
}
