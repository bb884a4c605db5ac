//! Settings for listen addresses and advertised addresses.

use std::net::SocketAddr;

use super::{BadValue, ConfigError, HostPort, Layers, settings::conflict, table, table::settings, value};

settings! {
    Usual API_ADDR = "api_addr", "IP:PORT", Text("0.0.0.0:7400"),
        "Listen address for callers: the gRPC and HTTP APIs, gRPC health checks and reflection",
        "Reachable from other pods and machines";

    Usual DEVICE_ADDR = "device_addr", "IP:PORT", Text("0.0.0.0:7401"),
        "Listen address for devices",
        "Reachable from the networks that devices connect from";

    Usual PEER_ADDR = "peer_addr", "IP:PORT", Text("0.0.0.0:7402"),
        "Listen address for traffic between nodes. Never expose it outside the cluster",
        "Reachable from the other nodes";

    Usual HTTP_ADDR = "http_addr", "IP:PORT", Text("0.0.0.0:7403"),
        "Listen address for /livez, /readyz and /metrics",
        "Reachable by the kubelet and Prometheus";

    Usual MQTT_ADDR = "mqtt_addr", "IP:PORT", Text(""),
        "Listen address for devices that use MQTT 3.1.1 or 5, such as 0.0.0.0:8883. It has the TLS \
         configuration, access rules and limits of the device listener. Empty disables the listener",
        "Only needed for MQTT devices";

    Advanced SEKIRO_ADDR = "sekiro_addr", "IP:PORT", Text(""),
        "Listen address for devices and callers that use the Sekiro protocols, such as 0.0.0.0:5612. Empty \
         disables the listener",
        "Only needed when migrating from Sekiro";

    Advanced ADVERTISE_API_ADDR = "advertise_api_addr", "HOST:PORT", Advertised(&API_ADDR),
        "Address of the API listener that this node advertises to callers. Set it if the default is not \
         reachable, for example behind NAT. Names are resolved on every connection attempt",
        "Works on a single machine and wherever host names resolve";

    Usual ADVERTISE_DEVICE_ADDR = "advertise_device_addr", "HOST:PORT", Text(""),
        "External address of the device listener that this node advertises to devices. Set it if devices \
         can reach individual nodes. If empty, devices use only their own list of servers",
        "Internal names, such as those of pods, usually do not resolve for devices";

    Usual ADVERTISE_PEER_ADDR = "advertise_peer_addr", "HOST:PORT", Advertised(&PEER_ADDR),
        "Address that the other nodes use to reach this node's peer listener. Set it if the default is not \
         reachable from them. The node itself need not reach it",
        "Works on a single machine and wherever host names resolve";

    Advanced ADVERTISE_HTTP_ADDR = "advertise_http_addr", "HOST:PORT", Advertised(&HTTP_ADDR),
        "Address of the HTTP listener that this node advertises to others",
        "Works on a single machine and wherever host names resolve";
}

/// The addresses to bind. Port 0 lets the operating system choose a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Listeners {
    pub api: SocketAddr,
    pub device: SocketAddr,
    pub peer: SocketAddr,
    /// Serves health probes and metrics.
    pub http: SocketAddr,
    /// `None` disables the MQTT listener.
    pub mqtt: Option<SocketAddr>,
    /// `None` disables the Sekiro listener.
    pub sekiro: Option<SocketAddr>,
}

/// The addresses advertised to clients and peers. Port 0 is replaced by the listener's bound port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Addresses {
    pub api: HostPort,
    /// If `None`, devices use only their own list of servers.
    pub device: Option<HostPort>,
    pub peer: HostPort,
    pub http: HostPort,
}

impl Listeners {
    pub(super) fn from_layers(layers: &Layers) -> Result<Self, ConfigError> {
        let listeners = Self {
            api: layers.parsed(&table::API_ADDR, value::socket)?,
            device: layers.parsed(&table::DEVICE_ADDR, value::socket)?,
            peer: layers.parsed(&table::PEER_ADDR, value::socket)?,
            http: layers.parsed(&table::HTTP_ADDR, value::socket)?,
            mqtt: layers.parsed(&table::MQTT_ADDR, optional_socket)?,
            sekiro: layers.parsed(&table::SEKIRO_ADDR, optional_socket)?,
        };
        let mut all = vec![
            (&table::API_ADDR, listeners.api),
            (&table::DEVICE_ADDR, listeners.device),
            (&table::PEER_ADDR, listeners.peer),
            (&table::HTTP_ADDR, listeners.http),
        ];
        all.extend(listeners.mqtt.map(|address| (&table::MQTT_ADDR, address)));
        all.extend(listeners.sekiro.map(|address| (&table::SEKIRO_ADDR, address)));
        for (at, (left, address)) in all.iter().enumerate() {
            let same = all[..at].iter().find(|(_, other)| other == address && address.port() != 0);
            if let Some((right, _)) = same {
                return Err(conflict(layers, left, right, "each listener needs a distinct address"));
            }
        }
        Ok(listeners)
    }
}

impl Addresses {
    pub(super) fn from_layers(layers: &Layers) -> Result<Self, ConfigError> {
        Ok(Self {
            api: layers.parsed(&table::ADVERTISE_API_ADDR, HostPort::parse)?,
            device: layers.parsed(&table::ADVERTISE_DEVICE_ADDR, value::optional_host_port)?,
            peer: layers.parsed(&table::ADVERTISE_PEER_ADDR, HostPort::parse)?,
            http: layers.parsed(&table::ADVERTISE_HTTP_ADDR, HostPort::parse)?,
        })
    }
}

fn optional_socket(text: &str) -> Result<Option<SocketAddr>, BadValue> {
    if text.is_empty() { Ok(None) } else { value::socket(text).map(Some) }
}
