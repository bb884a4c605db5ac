//! Settings for TLS, access rules, per-address limits and trusted proxies.

use std::path::PathBuf;

use ipnet::IpNet;
use rollcall_transport::{AddressLimits, IdentityFiles};

use super::{
    BadValue, ConfigError, Layers, settings::conflict, table, table::Setting, table::settings, value,
};
use crate::{
    access::OriginPattern,
    limits::{MAX_NETWORKS, MAX_ORIGINS},
};

settings! {
    Usual TLS_CERT = "tls_cert", "PATH", Text(""),
        "PEM file with the certificate of the API, device and HTTP listeners, followed by its intermediate certificates; read again when \
         it changes",
        "only you can issue it";
    Usual TLS_KEY = "tls_key", "PATH", Text(""),
        "PEM file with the private key of `tls_cert`",
        "as `tls_cert`";
    Usual CLIENT_CA = "client_ca", "PATH", Text(""),
        "PEM file with the authorities whose certificates callers and devices may show; empty: they are not asked for one",
        "tokens work without";
    Usual PEER_CERT = "peer_cert", "PATH", Text(""),
        "PEM file with this node's certificate for the other nodes: for servers and clients, with the host of `advertise_peer_addr` among \
         its names",
        "only you can issue it";
    Usual PEER_KEY = "peer_key", "PATH", Text(""),
        "PEM file with the private key of `peer_cert`",
        "as `peer_cert`";
    Usual PEER_CA = "peer_ca", "PATH", Text(""),
        "PEM file with the authority that issues the certificates of this cluster's nodes, and of nobody else",
        "as `peer_cert`";
    Usual ACCESS = "access", "PATH|open", Text(""),
        "TOML file with the access rules; everything that they do not allow is denied. Read again when it changes. `open`: anybody may do \
         anything",
        "only you know them; without them a node does not start, unless `insecure` is set";
    Usual INSECURE = "insecure", "true|false", Text("false"),
        "Start without certificates, in plain text, and without access rules, open to anybody; for trials only",
        "nothing is open by accident";
    Usual ALLOWED_ORIGINS = "allowed_origins", "ORIGIN,...", Text(""),
        "Web pages that may call and be devices from a browser: their origins, separated by commas, such as `https://*.example.com` or \
         `http://localhost:*`. A request of any other page counts by its bearer token alone, and the page cannot read the response",
        "browsers send requests of every page, with the certificate and from the address of their user";
    Advanced ADDRESS_CONNECTIONS = "address_connections", "COUNT", Text("20000"),
        "Connections that one address (IPv4, or IPv6 network /64) may have to the API and device listeners together; more are closed at \
         once. 0: no limit",
        "twenty sites of 1,000 devices behind one address translator are honest; raise it for more, or behind a proxy that hides addresses";
    Advanced ADDRESS_RATE = "address_rate", "PER_SECOND", Text("2000"),
        "Connections per second that one address may open, ten seconds' worth of them at once; more are closed at once. 0: no limit",
        "all devices of a site come back together after an outage; those that `connect_rate` does not accept at once wait or come again";
    Advanced ADDRESS_HANDSHAKES = "address_handshakes", "COUNT", Text("4000"),
        "TLS handshakes that one address may have in progress on the API and device listeners together; more connections are closed at \
         once. 0: no limit",
        "two seconds' worth of `address_rate`, and a fifth of what a listener holds before the newest handshakes replace the oldest";
    Advanced PEER_CONNECTIONS = "peer_connections", "COUNT", Text("1000"),
        "Connections that one address may have to the peer listener, and open per second; more are closed at once. 0: no limit",
        "a node has less than ten to each other one; raise it for more than a hundred nodes behind one address";
    Advanced HTTP_CONNECTIONS = "http_connections", "COUNT", Text("1000"),
        "As `peer_connections`, for the HTTP listener",
        "probes and scrapers have a few each, and an attacker leaves the open files that devices need";
    Advanced DEVICE_TRUSTED_PROXIES = "device_trusted_proxies", "NETWORK,...", Text(""),
        "Networks (CIDR, separated by commas) of the proxies in front of the device listener. Each of their connections must name its \
         client by PROXY protocol v2, and limits and logs use that address; from anybody else such a header is refused. Empty: no proxies",
        "an address that anybody may claim is worth nothing";
    Advanced API_TRUSTED_PROXIES = "api_trusted_proxies", "NETWORK,...", Text(""),
        "As `device_trusted_proxies`, for the API listener",
        "callers usually connect directly";
}

/// TLS, access rules, per-address limits and trusted proxies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SecuritySettings {
    /// The certificate and key of the API, device and HTTP listeners.
    pub listeners: Option<IdentityFiles>,
    /// The CAs that client certificates of callers and devices are verified against.
    pub client_ca: Option<PathBuf>,
    /// The files for mutual TLS between nodes.
    pub peers: Option<PeerFiles>,
    pub access: AccessSource,
    pub insecure: InsecureMode,
    /// The trusted browser origins.
    pub allowed_origins: Vec<OriginPattern>,
    /// Per-address limits, shared by the API and device listeners.
    pub addresses: AddressLimits,
    /// Per-address limits on the peer listener.
    pub peer_addresses: AddressLimits,
    /// Per-address limits on the HTTP listener.
    pub http_addresses: AddressLimits,
    pub proxies: Proxies,
}

/// The networks of the proxies that are trusted to send a PROXY protocol header, by listener.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Proxies {
    pub api: Vec<IpNet>,
    pub device: Vec<IpNet>,
}

/// The files for mutual TLS between nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerFiles {
    /// This node's certificate and key.
    pub identity: IdentityFiles,
    /// The CA that is dedicated to this cluster's nodes.
    pub ca: PathBuf,
}

/// The source of the access rules.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AccessSource {
    /// Not configured. The node starts only in insecure mode, and then allows every request.
    Unset,
    /// Access control is explicitly disabled.
    Open,
    File(PathBuf),
}

/// Whether a node may start without TLS or access rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InsecureMode {
    /// The node refuses to start.
    Refused,
    /// The node starts and logs a warning.
    Allowed,
}

impl SecuritySettings {
    pub(super) fn from_layers(layers: &Layers) -> Result<Self, ConfigError> {
        let file = |setting| layers.parsed(setting, optional_path);
        let listeners = identity(layers, &table::TLS_CERT, &table::TLS_KEY)?;
        let (client_ca, peer_ca) = (file(&table::CLIENT_CA)?, file(&table::PEER_CA)?);
        let peers = match (identity(layers, &table::PEER_CERT, &table::PEER_KEY)?, peer_ca) {
            (Some(identity), Some(ca)) => Some(PeerFiles { identity, ca }),
            (None, None) => None,
            _ => {
                return Err(conflict(
                    layers,
                    &table::PEER_CERT,
                    &table::PEER_CA,
                    "peers need both, or neither",
                ));
            }
        };
        if client_ca.is_some() && listeners.is_none() {
            let rule = "a listener needs a certificate of its own to ask clients for theirs";
            return Err(conflict(layers, &table::CLIENT_CA, &table::TLS_CERT, rule));
        }
        let insecure = layers.parsed(&table::INSECURE, insecure)?;
        let addresses = AddressLimits {
            connections: layers.parsed(&table::ADDRESS_CONNECTIONS, value::up_to_a_million)?,
            per_second: layers.parsed(&table::ADDRESS_RATE, value::up_to_a_million)?,
            handshakes: layers.parsed(&table::ADDRESS_HANDSHAKES, value::up_to_a_million)?,
        };
        Ok(Self {
            listeners,
            client_ca,
            peers,
            access: layers.parsed(&table::ACCESS, access)?,
            insecure,
            allowed_origins: layers.parsed(&table::ALLOWED_ORIGINS, origins)?,
            addresses,
            peer_addresses: few(layers, &table::PEER_CONNECTIONS)?,
            http_addresses: few(layers, &table::HTTP_CONNECTIONS)?,
            proxies: Proxies {
                api: layers.parsed(&table::API_TRUSTED_PROXIES, networks)?,
                device: layers.parsed(&table::DEVICE_TRUSTED_PROXIES, networks)?,
            },
        })
    }
}

/// Uses one setting for all three per-address limits, for listeners with few connections.
fn few(layers: &Layers, setting: &'static Setting) -> Result<AddressLimits, ConfigError> {
    let count = layers.parsed(setting, value::up_to_a_million)?;
    Ok(AddressLimits { connections: count, per_second: count, handshakes: count })
}

fn identity(
    layers: &Layers,
    certificate: &'static Setting,
    key: &'static Setting,
) -> Result<Option<IdentityFiles>, ConfigError> {
    match (layers.parsed(certificate, optional_path)?, layers.parsed(key, optional_path)?) {
        (Some(certificate), Some(key)) => Ok(Some(IdentityFiles { certificate, key })),
        (None, None) => Ok(None),
        _ => Err(conflict(layers, certificate, key, "a certificate and its key go together")),
    }
}

fn optional_path(text: &str) -> Result<Option<PathBuf>, BadValue> {
    if text.is_empty() { Ok(None) } else { value::path(text).map(Some) }
}

/// Parses a comma-separated list of CIDR ranges.
pub(super) fn networks(text: &str) -> Result<Vec<IpNet>, BadValue> {
    const ALLOWED: &str =
        "up to 64 networks, separated by commas, such as 10.0.0.0/8,192.0.2.1/32,2001:db8::/32";
    let network = |item: &str| {
        let network: Result<IpNet, _> = item.parse();
        match network {
            Ok(network) if network == network.trunc() => Ok(network),
            Ok(_) => Err(BadValue::new(format!("`{item}` has bits beyond its prefix"), ALLOWED)),
            Err(_) => Err(BadValue::new(format!("`{item}` is not a network"), ALLOWED)),
        }
    };
    let items: Vec<_> = text.split(',').map(str::trim).filter(|item| !item.is_empty()).collect();
    if items.len() > MAX_NETWORKS {
        return Err(BadValue::new("too many", ALLOWED));
    }
    items.into_iter().map(network).collect()
}

/// Parses a comma-separated list of origin patterns.
fn origins(text: &str) -> Result<Vec<OriginPattern>, BadValue> {
    const ALLOWED: &str = "up to 64 origins, separated by commas, such as https://app.example.com,https://*.example.com,http://localhost:*";
    let items: Vec<_> = text.split(',').map(str::trim).filter(|item| !item.is_empty()).collect();
    if items.len() > MAX_ORIGINS {
        return Err(BadValue::new("too many", ALLOWED));
    }
    let origin = |item: &str| {
        OriginPattern::parse(item).map_err(|problem| BadValue::new(format!("`{item}`: {problem}"), ALLOWED))
    };
    items.into_iter().map(origin).collect()
}

fn access(text: &str) -> Result<AccessSource, BadValue> {
    Ok(match text {
        "" => AccessSource::Unset,
        "open" => AccessSource::Open,
        path => AccessSource::File(value::path(path)?),
    })
}

fn insecure(text: &str) -> Result<InsecureMode, BadValue> {
    Ok(if value::truth(text)? { InsecureMode::Allowed } else { InsecureMode::Refused })
}
