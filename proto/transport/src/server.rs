//! TLS configuration for listeners: the server certificate and the CAs for client certificates.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::SystemTime,
};

use rustls::{
    NamedGroup, ServerConfig,
    crypto::CryptoProvider,
    server::{NoClientAuth, WebPkiClientVerifier, danger::ClientCertVerifier},
};
use rustls_pki_types::UnixTime;
use sha2::{Digest, Sha256};

use crate::{
    IdentityFiles, PeerCertificate, ReloadSource, Reloading, TlsError,
    files::{Identity, authorities, certificates, provider, revocation_lists, unusable},
    nodes_only::NodesOnly,
};

/// A listener's policy for client certificates. The CA file may also contain revocation lists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Clients {
    /// No client certificate is requested.
    NotRequested,
    /// A client certificate is optional, but must be issued by a CA in this file if presented.
    Optional(PathBuf),
    /// A node certificate is required: issued by a CA in this file, and valid for both server and
    /// client authentication.
    Nodes(PathBuf),
}

/// The HTTP versions that a listener offers through ALPN.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocols {
    /// HTTP/2.
    Grpc,
    /// HTTP/2 or HTTP/1.1.
    Web,
}

/// The application protocols that a listener offers. The handshake fails if a client uses ALPN and
/// has none of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Alpn {
    /// The HTTP versions in [`ServerFiles::protocols`].
    Http,
    Mqtt,
}

/// The TLS files and options of a listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerFiles {
    /// The server certificate and its key.
    pub identity: IdentityFiles,
    pub clients: Clients,
    pub protocols: Protocols,
}

/// A reloadable server TLS configuration. Changes apply only to new connections.
pub type ServerTls = Reloading<ServerFiles>;

/// The parsed [`ServerFiles`].
#[derive(Debug)]
pub struct ServerSide {
    usual: Configs,
    /// For clients that support no other group than P-384.
    with_p384: Configs,
    /// The server certificate.
    pub certificate: PeerCertificate,
    /// The client certificate verifier, or `None` if no certificate is requested.
    clients: Option<Arc<dyn ClientCertVerifier>>,
    /// The SHA-256 of the client CA file.
    authorities: [u8; 32],
    /// The latest expiry among the client CAs, if there are any.
    client_ca_expiry: Option<SystemTime>,
}

/// The configuration for each [`Alpn`].
#[derive(Debug)]
struct Configs {
    http: Arc<ServerConfig>,
    mqtt: Arc<ServerConfig>,
}

/// The key exchanges that are selected if the client supports one. rustls would prefer P-384, which nearly
/// all clients list but send no key share for. It would cost a round trip, and most of a handshake's CPU time.
const USUAL_GROUPS: [NamedGroup; 2] = [NamedGroup::X25519, NamedGroup::secp256r1];

impl ServerSide {
    /// Returns the configuration for a client that supports `groups`.
    pub(crate) fn config(&self, alpn: Alpn, groups: &[NamedGroup]) -> Arc<ServerConfig> {
        let is_usual = groups.iter().any(|group| USUAL_GROUPS.contains(group));
        let configs = if is_usual { &self.usual } else { &self.with_p384 };
        Arc::clone(match alpn {
            Alpn::Http => &configs.http,
            Alpn::Mqtt => &configs.mqtt,
        })
    }

    /// Returns when handshakes will start to fail unless a file is replaced: the expiry of the
    /// server certificate or of the last client CA, whichever comes first.
    pub fn expires(&self) -> SystemTime {
        self.client_ca_expiry.map_or(self.certificate.not_after, |end| end.min(self.certificate.not_after))
    }

    /// Returns true if this configuration would accept the client certificate at the current time.
    pub fn trusts_certificate(&self, certificate: &PeerCertificate) -> bool {
        let verify = |clients: &Arc<dyn ClientCertVerifier>| {
            clients.verify_client_cert(certificate.der(), &certificate.between, UnixTime::now())
        };
        self.clients.as_ref().is_some_and(|clients| verify(clients).is_ok())
    }

    /// Returns true if both configurations have the same client CA file contents.
    pub fn trusts_as(&self, other: &Self) -> bool {
        self.authorities == other.authorities
    }
}

impl ReloadSource for ServerFiles {
    type Value = ServerSide;
    type Error = TlsError;

    fn files(&self) -> Vec<PathBuf> {
        let mut files = vec![self.identity.certificate.clone(), self.identity.key.clone()];
        match &self.clients {
            Clients::NotRequested => {}
            Clients::Optional(ca) | Clients::Nodes(ca) => files.push(ca.clone()),
        }
        files
    }

    fn parse(&self, contents: &[Vec<u8>]) -> Result<ServerSide, TlsError> {
        let [own, own_key, rest @ ..] = contents else { return Err(unusable(Path::new(""), "no files")) };
        let path = &self.identity.certificate;
        let Identity { chain, key, certificate } = self.identity.identity(own, own_key)?;
        self.identity.check_time(&certificate, SystemTime::now())?;
        let ca = rest.first().map_or(&[][..], Vec::as_slice);
        let clients = self.verifier(ca)?;
        let configs = |provider: Arc<CryptoProvider>| {
            let mut config = ServerConfig::builder_with_provider(provider)
                .with_safe_default_protocol_versions()
                .map_err(|error| unusable(path, error))?
                .with_client_cert_verifier(clients.clone().unwrap_or_else(|| Arc::new(NoClientAuth)))
                .with_single_cert(chain.clone(), key.clone_key())
                .map_err(|error| unusable(path, error))?;
            config.alpn_protocols = vec![b"mqtt".to_vec()];
            let mqtt = Arc::new(config.clone());
            config.alpn_protocols = match self.protocols {
                Protocols::Grpc => vec![b"h2".to_vec()],
                Protocols::Web => vec![b"h2".to_vec(), b"http/1.1".to_vec()],
            };
            Ok::<_, TlsError>(Configs { http: Arc::new(config), mqtt })
        };
        let mut usual = provider();
        Arc::make_mut(&mut usual).kx_groups.retain(|group| USUAL_GROUPS.contains(&group.name()));
        let authorities = Sha256::digest(ca).into();
        let read = certificates(path, ca).unwrap_or_default();
        let ends = read.iter().filter_map(PeerCertificate::read).map(|authority| authority.not_after);
        let client_ca_expiry = ends.max();
        Ok(ServerSide {
            usual: configs(usual)?,
            with_p384: configs(provider())?,
            certificate,
            clients,
            authorities,
            client_ca_expiry,
        })
    }

    fn unreadable(path: PathBuf, cause: io::Error) -> TlsError {
        TlsError::Unreadable { path, cause }
    }
}

impl ServerFiles {
    /// Builds the client certificate verifier, or returns `None` if no certificate is requested.
    fn verifier(&self, ca: &[u8]) -> Result<Option<Arc<dyn ClientCertVerifier>>, TlsError> {
        let (path, is_optional) = match &self.clients {
            Clients::NotRequested => return Ok(None),
            Clients::Optional(path) => (path, true),
            Clients::Nodes(path) => (path, false),
        };
        let builder = WebPkiClientVerifier::builder_with_provider(authorities(path, ca)?, provider())
            .with_crls(revocation_lists(path, ca)?)
            .allow_unknown_revocation_status();
        let builder = if is_optional { builder.allow_unauthenticated() } else { builder };
        let verifier = builder.build().map_err(|error| unusable(path, error))?;
        Ok(Some(if is_optional { verifier } else { Arc::new(NodesOnly(verifier)) }))
    }
}
