//! Loads a node's access rules and its two certificates: one for the API, device and HTTP
//! listeners, and one for peers.

use std::{sync::Arc, time::SystemTime};

use rollcall_transport::{
    ClientFiles, Clients, Connector, IdentityFiles, Protocols, ServerFiles, ServerTls, TlsError, Trust,
};
use thiserror::Error;

use crate::{
    access::{AccessControl, AccessError, Listener, Origins},
    config::{AccessSource, InsecureMode, PeerFiles, SecuritySettings, Settings},
};

/// An error in the TLS or access control configuration that prevents the node from starting.
#[derive(Debug, Error)]
pub enum SecurityError {
    /// A certificate is not configured, and `insecure` is not set.
    #[error(
        "TLS is not configured for {what}: set {settings}, or for trials only `insecure = true` \
         (--insecure); `rollcall tls init` generates certificates for trials"
    )]
    Plain {
        /// The traffic that would be unencrypted.
        what: &'static str,
        /// The settings that enable TLS for it.
        settings: &'static str,
    },
    /// No access rules are configured, and `insecure` is not set.
    #[error("no access rules are configured: set `access` to a rules file, or for trials only to `open`")]
    Open,
    /// The access rules are unreadable or invalid.
    #[error(transparent)]
    Access(#[from] AccessError),
    /// A certificate, key or CA file is unreadable or invalid.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// Other nodes would reject this node's peer certificate.
    #[error("other nodes would reject `peer_cert`: {0}")]
    Peer(String),
}

/// The TLS configuration of each listener. `None` means plaintext.
#[derive(Debug, Clone)]
pub struct Certificates {
    /// For the API and device listeners.
    pub(crate) services: Option<Arc<ServerTls>>,
    /// For the HTTP listener, which never requests client certificates.
    pub(crate) pages: Option<Arc<ServerTls>>,
    /// For the peer listener, which requires mutual TLS.
    pub(crate) peers: Option<Arc<ServerTls>>,
    /// Opens connections to peers.
    pub(crate) connector: Connector,
}

impl Certificates {
    /// Loads all certificates, keys and CAs.
    ///
    /// # Errors
    /// Fails if a file is missing or invalid, or if a listener lacks TLS and `insecure` is not set.
    pub fn load(settings: &Settings) -> Result<Self, SecurityError> {
        let security = &settings.security;
        refuse_plain(security)?;
        let listeners = security.listeners.as_ref();
        let client_auth = security.client_ca.clone().map_or(Clients::NotRequested, Clients::Optional);
        let services = listeners.map(|files| server(files, client_auth, Protocols::Web)).transpose()?;
        let pages =
            listeners.map(|files| server(files, Clients::NotRequested, Protocols::Web)).transpose()?;
        let (peers, connector) = match &security.peers {
            None => (None, Connector::default()),
            Some(PeerFiles { identity, ca }) => {
                let peers = server(identity, Clients::Nodes(ca.clone()), Protocols::Grpc)?;
                check_peer_certificate(&peers, &settings.advertise.peer.host)?;
                let client_files =
                    ClientFiles { trust: Trust::Authorities(ca.clone()), identity: Some(identity.clone()) };
                (Some(peers), Connector::tls_only(client_files)?)
            }
        };
        let connector = connector
            .with_segment_limit(Some(rollcall_registry::limits::PEER_SEGMENT_BYTES))
            .remembering_addresses();
        Ok(Self { services, pages, peers, connector })
    }

    /// Returns, for each listener, when its certificate or its longest-lived client CA expires,
    /// whichever is earlier.
    pub(crate) fn ends(&self) -> impl Iterator<Item = (&'static str, SystemTime)> {
        self.all().map(|(listener, tls)| (listener, tls.current().expires()))
    }

    /// Iterates over the TLS-enabled listeners, with their names in metrics and logs.
    pub(super) fn all(&self) -> impl Iterator<Item = (&'static str, &Arc<ServerTls>)> {
        let named = [("services", &self.services), ("pages", &self.pages), ("peers", &self.peers)];
        named.into_iter().filter_map(|(name, tls)| Some((name, tls.as_ref()?)))
    }
}

/// Loads the access rules. Client certificates are checked against the CAs that `listeners` trusts.
///
/// # Errors
/// Fails if the rules are invalid, or if there are none and `insecure` is not set.
pub fn access(
    settings: &Settings,
    listeners: Option<Arc<ServerTls>>,
) -> Result<AccessControl, SecurityError> {
    let advertised = [Some(&settings.advertise.api), settings.advertise.device.as_ref()];
    let hosts = advertised.into_iter().flatten().map(|address| address.host.clone()).collect();
    let origins = Origins::new(settings.security.allowed_origins.clone(), hosts);
    let is_confined = settings.listen.sekiro.is_some() && settings.sekiro.confines_anyone;
    let listener = if is_confined { Listener::BesideSekiro } else { Listener::Native };
    rules(settings, listeners).map(|control| control.with_origins(origins).on(listener))
}

fn rules(settings: &Settings, listeners: Option<Arc<ServerTls>>) -> Result<AccessControl, SecurityError> {
    let security = &settings.security;
    let setting = match (&security.access, security.insecure) {
        (AccessSource::File(path), _) => {
            return Ok(AccessControl::load(path.clone(), listeners)?);
        }
        (AccessSource::Open, _) => "access = open",
        (AccessSource::Unset, InsecureMode::Allowed) => "insecure = true",
        (AccessSource::Unset, InsecureMode::Refused) => return Err(SecurityError::Open),
    };
    tracing::warn!(
        said = setting,
        "INSECURE: access control is disabled and every request is allowed; \
         never run this on a shared network"
    );
    Ok(AccessControl::open())
}

fn server(
    identity: &IdentityFiles,
    clients: Clients,
    protocols: Protocols,
) -> Result<Arc<ServerTls>, TlsError> {
    ServerTls::load(ServerFiles { identity: identity.clone(), clients, protocols }).map(Arc::new)
}

fn refuse_plain(security: &SecuritySettings) -> Result<(), SecurityError> {
    let plain = [
        (security.listeners.is_none(), "the API, device and HTTP listeners", "tls_cert and tls_key"),
        (security.peers.is_none(), "traffic between nodes", "peer_cert, peer_key and peer_ca"),
    ];
    for (_, what, settings) in plain.into_iter().filter(|(is_plain, ..)| *is_plain) {
        match security.insecure {
            InsecureMode::Refused => return Err(SecurityError::Plain { what, settings }),
            InsecureMode::Allowed => {
                tracing::warn!(
                    what,
                    "INSECURE: TLS is disabled because `insecure = true`; never run this on a shared network"
                );
            }
        }
    }
    Ok(())
}

/// Applies the checks that other nodes will apply to this node's peer certificate, so that a
/// misconfiguration is detected at startup.
fn check_peer_certificate(own: &ServerTls, host: &str) -> Result<(), SecurityError> {
    let certificate = &own.current().certificate;
    if !certificate.is_for_servers {
        return Err(SecurityError::Peer(
            "its extended key usage does not include server authentication".to_owned(),
        ));
    }
    if !certificate.covers(host) {
        let problem = format!(
            "`{host}`, the host of `advertise_peer_addr`, is not among its subject alternative names"
        );
        return Err(SecurityError::Peer(problem));
    }
    Ok(())
}

/// Loads the access rules as a starting node would.
///
/// # Errors
/// See [`access`].
pub fn check_access(settings: &Settings) -> Result<(), SecurityError> {
    access(settings, Certificates::load(settings).ok().and_then(|loaded| loaded.services)).map(drop)
}
