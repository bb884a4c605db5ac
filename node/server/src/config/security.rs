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
        "PEM file with the TLS certificate of the API, device and HTTP listeners, followed by any \
         intermediate certificates. Reloaded when it changes",
        "Must be issued for your host names. Required unless `insecure` is set";

    Usual TLS_KEY = "tls_key", "PATH", Text(""),
        "PEM file with the private key for `tls_cert`",
        "See `tls_cert`";

    Usual CLIENT_CA = "client_ca", "PATH", Text(""),
        "PEM file with the CA certificates that verify client certificates of callers and devices. If \
         empty, clients are not asked for a certificate",
        "Token authentication does not need client certificates";

    Usual PEER_CERT = "peer_cert", "PATH", Text(""),
        "PEM file with this node's certificate for mutual TLS between nodes. It must allow server and \
         client authentication, and list the host of `advertise_peer_addr` as a subject alternative name",
        "Must be issued for your nodes. Required unless `insecure` is set";

    Usual PEER_KEY = "peer_key", "PATH", Text(""),
        "PEM file with the private key for `peer_cert`",
        "See `peer_cert`";

    Usual PEER_CA = "peer_ca", "PATH", Text(""),
        "PEM file with the CA that issues the `peer_cert` of each node. Use a dedicated CA that issues no \
         other certificates",
        "See `peer_cert`";

    Usual ACCESS = "access", "PATH|open", Text(""),
        "TOML file with the access rules. Anything that they do not allow is denied. Reloaded when it \
         changes. `open` disables access control and allows every request",
        "The rules depend on your callers and devices. Without them, a node starts only if `insecure` is \
         set";

    Usual INSECURE = "insecure", "true|false", Text("false"),
        "Allow the node to start without TLS certificates and without access rules, so that traffic is \
         unencrypted and every request is allowed. For trials only",
        "A node must never be open by accident";

    Usual ALLOWED_ORIGINS = "allowed_origins", "ORIGIN,...", Text(""),
        "Comma-separated origins of the web pages that may act as callers or devices from a browser, such \
         as `https://*.example.com` or `http://localhost:*`. Other pages cannot read responses, and are \
         authenticated only by a token in a WebSocket subprotocol, an MQTT password or `sekiro_token`",
        "Any web page can make a browser send requests from its user's network, with the user's client \
         certificate or a sign-in proxy's cookie";

    Advanced ADDRESS_CONNECTIONS = "address_connections", "COUNT", Text("20000"),
        "Maximum connections from one client address (an IPv4 address or IPv6 /64) to the API and device \
         listeners combined. Excess connections are closed immediately. Raise it for larger sites behind \
         NAT, or behind a proxy that hides client addresses. 0 means unlimited",
        "Allows twenty sites of 1,000 devices behind one NAT gateway";

    Advanced ADDRESS_RATE = "address_rate", "PER_SECOND", Text("2000"),
        "Maximum new connections per second from one client address, with a burst of ten seconds' worth. \
         Excess connections are closed immediately. 0 means unlimited",
        "All devices of a site reconnect together after an outage. Those beyond `connect_rate` wait or \
         retry";

    Advanced ADDRESS_HANDSHAKES = "address_handshakes", "COUNT", Text("4000"),
        "Maximum concurrent TLS handshakes from one client address on the API and device listeners \
         combined. Excess connections are closed immediately. 0 means unlimited",
        "Two seconds' worth of `address_rate`, and a fifth of the handshakes that a listener holds before \
         it evicts the oldest";

    Advanced PEER_CONNECTIONS = "peer_connections", "COUNT", Text("1000"),
        "Maximum connections from one address to the peer listener, and also the maximum new connections \
         per second. Excess connections are closed immediately. Raise it if more than a hundred nodes \
         share an address. 0 means unlimited",
        "A node opens about ten connections to each other node";

    Advanced HTTP_CONNECTIONS = "http_connections", "COUNT", Text("1000"),
        "Like `peer_connections`, but for the HTTP listener",
        "Probes and scrapers need only a few each, and an attacker must not exhaust the file descriptors \
         that devices need";

    Advanced METRICS_ALLOW = "metrics_allow", "NETWORK,...", Text(""),
        "Comma-separated CIDR ranges that may read /metrics, in addition to loopback, private, link-local \
         and shared (100.64.0.0/10) addresses. /livez and /readyz are open to all addresses",
        "Metrics name the groups of all namespaces";

    Advanced DEVICE_TRUSTED_PROXIES = "device_trusted_proxies", "NETWORK,...", Text(""),
        "Comma-separated CIDR ranges of the proxies in front of the device listener. Their connections \
         must send a PROXY protocol v2 header, whose client address is then used for limits and logs. The \
         header is refused from any other address. Empty means no proxies",
        "Accepting the header from anyone would let clients spoof their address";

    Advanced MQTT_TRUSTED_PROXIES = "mqtt_trusted_proxies", "NETWORK,...", Text(""),
        "Like `device_trusted_proxies`, but for the MQTT listener",
        "The MQTT listener may be behind another load balancer than the device listener";

    Advanced MQTT_TLS_PROXIES = "mqtt_tls_proxies", "NETWORK,...", Text(""),
        "Like `mqtt_trusted_proxies`, but for proxies that terminate TLS. The MQTT listener accepts \
         plaintext from them, and still checks each device's password",
        "Passwords would otherwise cross the network unencrypted";

    Advanced MQTT_TLS_RECORD = "mqtt_tls_record", "SIZE", Text(""),
        "Maximum size of the TLS records that the MQTT listener sends, including those of the handshake, \
         from 256B to 16KiB. Empty means 16KiB. A device's `max_packet` lowers the limit after CONNECT",
        "Some TLS libraries cannot reassemble a handshake message from several records";

    Advanced API_TRUSTED_PROXIES = "api_trusted_proxies", "NETWORK,...", Text(""),
        "Like `device_trusted_proxies`, but for the API listener",
        "Callers usually connect directly";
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
    /// The public networks that may read the metrics.
    pub metrics_allow: Vec<IpNet>,
    pub proxies: Proxies,
    /// The limit on the TLS records of the MQTT listener, if it has one.
    pub mqtt_tls_record_bytes: Option<usize>,
}

/// The networks of the proxies that are trusted to send a PROXY protocol header, by listener.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Proxies {
    pub api: Vec<IpNet>,
    pub device: Vec<IpNet>,
    pub mqtt: Vec<IpNet>,
    /// Proxies of the MQTT listener that may also connect without TLS.
    pub mqtt_tls: Vec<IpNet>,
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
                return Err(conflict(layers, &table::PEER_CERT, &table::PEER_CA, "set both or neither"));
            }
        };
        if client_ca.is_some() && listeners.is_none() {
            let rule = "client certificates require TLS: also set `tls_cert` and `tls_key`";
            return Err(conflict(layers, &table::CLIENT_CA, &table::TLS_CERT, rule));
        }
        let mqtt_tls_record_bytes = layers.parsed(&table::MQTT_TLS_RECORD, record_bytes)?;
        if mqtt_tls_record_bytes.is_some() && listeners.is_none() {
            let rule = "a limit on TLS records requires TLS: also set `tls_cert` and `tls_key`";
            return Err(conflict(layers, &table::MQTT_TLS_RECORD, &table::TLS_CERT, rule));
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
            peer_addresses: uniform_limits(layers, &table::PEER_CONNECTIONS)?,
            http_addresses: uniform_limits(layers, &table::HTTP_CONNECTIONS)?,
            metrics_allow: layers.parsed(&table::METRICS_ALLOW, networks)?,
            proxies: Proxies {
                api: layers.parsed(&table::API_TRUSTED_PROXIES, networks)?,
                device: layers.parsed(&table::DEVICE_TRUSTED_PROXIES, networks)?,
                mqtt: layers.parsed(&table::MQTT_TRUSTED_PROXIES, networks)?,
                mqtt_tls: layers.parsed(&table::MQTT_TLS_PROXIES, networks)?,
            },
            mqtt_tls_record_bytes,
        })
    }
}

/// Builds the per-address limits of a listener that expects few connections. The value of `setting`
/// is used for all three limits.
fn uniform_limits(layers: &Layers, setting: &'static Setting) -> Result<AddressLimits, ConfigError> {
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
        _ => Err(conflict(layers, certificate, key, "a certificate and its key must be set together")),
    }
}

fn record_bytes(text: &str) -> Result<Option<usize>, BadValue> {
    (!text.is_empty()).then(|| value::size_bytes(text, 256, 16 * 1024, "256B to 16KiB")).transpose()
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
            Ok(_) => {
                Err(BadValue::new(format!("`{item}` has host bits set beyond its prefix length"), ALLOWED))
            }
            Err(_) => Err(BadValue::new(format!("`{item}` is not a network in CIDR notation"), ALLOWED)),
        }
    };
    let items: Vec<_> = text.split(',').map(str::trim).filter(|item| !item.is_empty()).collect();
    if items.len() > MAX_NETWORKS {
        return Err(BadValue::new("too many entries", ALLOWED));
    }
    items.into_iter().map(network).collect()
}

/// Parses a comma-separated list of origin patterns.
fn origins(text: &str) -> Result<Vec<OriginPattern>, BadValue> {
    const ALLOWED: &str = "up to 64 origins, separated by commas, such as https://app.example.com,https://*.example.com,http://localhost:*";
    let items: Vec<_> = text.split(',').map(str::trim).filter(|item| !item.is_empty()).collect();
    if items.len() > MAX_ORIGINS {
        return Err(BadValue::new("too many entries", ALLOWED));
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
