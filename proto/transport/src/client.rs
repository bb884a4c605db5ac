//! TLS configuration for outgoing connections: the trusted CAs and the client certificate.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::SystemTime,
};

use rustls::{ClientConfig, ConfigBuilder, WantsVerifier};

use crate::{
    IdentityFiles, PeerCertificate, ReloadSource, Reloading, TlsError,
    files::{authorities, certificates, provider, unusable},
    pinned_certificate::PinnedCertificate,
    platform::with_system_cas,
};

/// How a client verifies servers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Trust {
    /// Trust the system's CAs.
    #[default]
    System,
    /// Trust the CAs in this file.
    Authorities(PathBuf),
    /// Pin the first certificate in this file: accept only a server that presents it, without
    /// verifying the host name or issuer. Intended for a server on the same machine.
    Pinned(PathBuf),
}

/// The TLS files of a client.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClientFiles {
    pub trust: Trust,
    /// The client certificate and its key, if any.
    pub identity: Option<IdentityFiles>,
}

/// A reloadable client TLS configuration. Changes apply only to new connections.
pub type ClientTls = Reloading<ClientFiles>;

/// The parsed [`ClientFiles`].
#[derive(Debug)]
pub struct ClientSide {
    pub(crate) config: Arc<ClientConfig>,
    /// The client certificate, if any.
    certificate: Option<PeerCertificate>,
}

impl ReloadSource for ClientFiles {
    type Value = ClientSide;
    type Error = TlsError;

    fn files(&self) -> Vec<PathBuf> {
        let own = self.identity.iter().flat_map(|own| [own.certificate.clone(), own.key.clone()]);
        let trusted = match &self.trust {
            Trust::System => None,
            Trust::Authorities(path) | Trust::Pinned(path) => Some(path.clone()),
        };
        trusted.into_iter().chain(own).collect()
    }

    fn parse(&self, contents: &[Vec<u8>]) -> Result<ClientSide, TlsError> {
        let mut contents = contents.iter().map(Vec::as_slice);
        let mut next = || contents.next().unwrap_or_default();
        let verified = match &self.trust {
            Trust::System => with_system_cas(builder(Path::new("the system"))?)?,
            Trust::Authorities(path) => builder(path)?.with_root_certificates(authorities(path, next())?),
            Trust::Pinned(path) => {
                let certificate = certificates(path, next())?.swap_remove(0);
                let pinned = PinnedCertificate { certificate, provider: provider() };
                builder(path)?.dangerous().with_custom_certificate_verifier(Arc::new(pinned))
            }
        };
        let (mut config, certificate) = match &self.identity {
            None => (verified.with_no_client_auth(), None),
            Some(own) => {
                let identity = own.identity(next(), next())?;
                let config = verified.with_client_auth_cert(identity.chain, identity.key);
                (config.map_err(|error| unusable(&own.certificate, error))?, Some(identity.certificate))
            }
        };
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(ClientSide { config: Arc::new(config), certificate })
    }

    /// Checks the client certificate's validity period. This is done only on reload, because a
    /// device's clock may not be set at startup.
    fn check_change(&self, new: &ClientSide) -> Result<(), TlsError> {
        let own = self.identity.as_ref().zip(new.certificate.as_ref());
        own.map_or(Ok(()), |(files, certificate)| files.check_time(certificate, SystemTime::now()))
    }

    fn unreadable(path: PathBuf, cause: io::Error) -> TlsError {
        TlsError::Unreadable { path, cause }
    }
}

fn builder(path: &Path) -> Result<ConfigBuilder<ClientConfig, WantsVerifier>, TlsError> {
    let builder = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    builder.map_err(|error| unusable(path, error))
}
