//! Assigns ports to the nodes and builds their command lines.

use std::{
    net::{Ipv4Addr, TcpListener},
    path::Path,
};

use anyhow::{bail, ensure};
use rand::Rng;

use super::{DevArgs, access_rules, limits, terminal::Terminal};

/// The names and ports of all nodes.
#[derive(Debug, Clone)]
pub(super) struct Layout {
    pub(super) nodes: Vec<NodePorts>,
    /// With `--lan`, the address at which devices on the local network reach the nodes.
    pub(super) lan: Option<Ipv4Addr>,
    /// The port of the page for phones, on the `lan` address.
    pub(super) page: u16,
}

/// One node's name and its ports on 127.0.0.1.
#[derive(Debug, Clone)]
pub(super) struct NodePorts {
    pub(super) name: String,
    pub(super) api: u16,
    pub(super) device: u16,
    pub(super) peer: u16,
    pub(super) http: u16,
    pub(super) mqtt: u16,
}

/// The first node uses the default ports. Each further node's ports are `STEP` higher.
const DEFAULT_BASE: u16 = 7_400;
const STEP: u16 = 10;
/// The port that MQTT clients use by default.
const STANDARD_MQTT_PORT: u16 = 1_883;

impl Layout {
    /// The highest base port for which all ports fit in a `u16`.
    pub(super) const LAST_BASE: i64 = (u16::MAX - 2 * STEP - 4) as i64;

    /// Uses the ports starting at `base`, failing if any is in use.
    pub(super) fn on_ports_from(base: u16) -> anyhow::Result<Self> {
        let layout = Self::from(base);
        match layout.taken() {
            Some(taken) => {
                bail!("port {taken} is in use: stop the process that uses it, or choose another --port")
            }
            None => Ok(layout),
        }
    }

    /// Uses the default ports, falling back to free ones if any is in use.
    pub(super) fn on_usual_ports(args: &DevArgs, terminal: &Terminal) -> anyhow::Result<Self> {
        let usual = Self::from(DEFAULT_BASE);
        let Some(taken) = usual.taken() else { return Ok(usual.with_mqtt_on(STANDARD_MQTT_PORT)) };
        // The cluster stores its nodes' addresses, so they must not change while the data directory
        // is kept.
        ensure!(
            args.data_dir.is_none(),
            "port {taken} is in use, and a cluster in --data-dir must keep its ports: stop the process \
             that uses it (another `rollcall dev`?), pass the --port that the directory was created with, \
             or omit --data-dir"
        );
        terminal.print_line(format!(
            "port {taken} is in use (by another `rollcall dev`?): using free ports instead"
        ));
        Self::on_free_ports()
    }

    /// Moves the first node's MQTT listener to `port`, unless another server, such as a local
    /// broker, is using it.
    fn with_mqtt_on(mut self, port: u16) -> Self {
        if let Some(first) = self.nodes.first_mut().filter(|_| is_free(port)) {
            first.mqtt = port;
        }
        self
    }

    /// Picks random ports that are currently free. They are not reserved.
    pub(super) fn on_free_ports() -> anyhow::Result<Self> {
        let mut random = rand::rng();
        for _ in 0..limits::PORT_TRIES {
            let layout = Self::from(random.random_range(limits::FREE_PORTS) / 100 * 100);
            if layout.taken().is_none() {
                return Ok(layout);
            }
        }
        bail!("no free ports between {} and {}", limits::FREE_PORTS.start, limits::FREE_PORTS.end)
    }

    fn from(base: u16) -> Self {
        let ports_of = |number: u16| {
            let first = base + number * STEP;
            NodePorts {
                name: format!("n{}", number + 1),
                api: first,
                device: first + 1,
                peer: first + 2,
                http: first + 3,
                mqtt: first + 4,
            }
        };
        Self { nodes: (0..3).map(ports_of).collect(), lan: None, page: base + 5 }
    }

    /// Returns the first port that is already in use.
    fn taken(&self) -> Option<u16> {
        let ports =
            self.nodes.iter().flat_map(|node| [node.api, node.device, node.peer, node.http, node.mqtt]);
        ports.into_iter().find(|port| !is_free(*port))
    }

    /// Returns the address that is advertised to devices.
    pub(super) fn device_host(&self) -> Ipv4Addr {
        self.lan.unwrap_or(Ipv4Addr::LOCALHOST)
    }

    /// Returns the value of `--join`, which is the same for every node.
    fn join(&self) -> String {
        let peers: Vec<_> = self.nodes.iter().map(|node| format!("127.0.0.1:{}", node.peer)).collect();
        peers.join(",")
    }

    /// Returns a node's arguments, without the binary's name.
    pub(super) fn arguments(&self, node: &NodePorts, home: &Path) -> Vec<String> {
        let listen = |port: u16| format!("127.0.0.1:{port}");
        let rules = if self.lan.is_some() { access_rules::LAN_FILE } else { access_rules::FILE };
        let mut flags = vec![
            ("--name", node.name.clone()),
            ("--data-dir", home.join(&node.name).display().to_string()),
            ("--join", self.join()),
            ("--bootstrap-expect", self.nodes.len().to_string()),
            ("--api-addr", listen(node.api)),
            ("--device-addr", listen(node.device)),
            ("--peer-addr", listen(node.peer)),
            ("--http-addr", listen(node.http)),
            ("--mqtt-addr", listen(node.mqtt)),
            ("--advertise-device-addr", format!("{}:{}", self.device_host(), node.device)),
            ("--access", home.join(rules).display().to_string()),
            ("--drain-grace", limits::DRAIN_GRACE.to_owned()),
            ("--allowed-origins", limits::ALLOWED_ORIGINS.to_owned()),
        ];
        if let Some(relay) = self.lan {
            flags.extend(
                ["--device-trusted-proxies", "--mqtt-trusted-proxies"]
                    .map(|flag| (flag, format!("{relay}/32"))),
            );
        }
        let flags = flags.into_iter().flat_map(|(flag, value)| [flag.to_owned(), value]);
        ["serve".to_owned(), "--insecure".to_owned()].into_iter().chain(flags).collect()
    }
}

fn is_free(port: u16) -> bool {
    TcpListener::bind(("127.0.0.1", port)).is_ok()
}

impl NodePorts {
    pub(super) fn api_url(&self) -> String {
        format!("http://127.0.0.1:{}", self.api)
    }

    pub(super) fn console_url(&self) -> String {
        format!("{}/console/", self.api_url())
    }

    pub(super) fn device_url(&self) -> String {
        format!("http://127.0.0.1:{}", self.device)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_node_uses_documented_ports() {
        let first = Layout::from(DEFAULT_BASE).nodes.remove(0);
        assert_eq!((first.api, first.device, first.peer, first.http), (7400, 7401, 7402, 7403));
    }

    #[test]
    fn free_port_layout_has_twelve_distinct_ports() {
        let layout = Layout::on_free_ports().unwrap();
        let ports: std::collections::BTreeSet<_> =
            layout.nodes.iter().flat_map(|node| [node.api, node.device, node.peer, node.http]).collect();
        assert_eq!(ports.len(), 12);
    }

    #[test]
    fn standard_mqtt_port_is_used_only_if_free() {
        let broker = TcpListener::bind(("127.0.0.1", 0)).unwrap();
        let port = broker.local_addr().unwrap().port();
        assert_eq!(Layout::from(DEFAULT_BASE).with_mqtt_on(port).nodes[0].mqtt, 7404);
        // Port 0 can always be bound.
        assert_eq!(Layout::from(DEFAULT_BASE).with_mqtt_on(0).nodes[0].mqtt, 0);
    }

    #[test]
    fn bound_port_is_reported_as_taken() {
        let layout = Layout::on_free_ports().unwrap();
        let port = layout.nodes[1].peer;
        let _listener = TcpListener::bind(("127.0.0.1", port)).unwrap();
        assert_eq!(layout.taken(), Some(port));
    }
}
