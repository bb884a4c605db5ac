//! The `no_proxy` variable, which lists the servers to connect to directly.

use std::net::IpAddr;

use ipnet::IpNet;

/// A parsed `no_proxy` list. It has no standard, so this accepts the forms of both curl and Go.
#[derive(Debug, Clone)]
pub(super) struct NoProxy(Vec<Entry>);

#[derive(Debug, Clone)]
struct Entry {
    hosts: Hosts,
    /// The only port that matches, or `None` for all ports.
    port: Option<u16>,
}

#[derive(Debug, Clone)]
enum Hosts {
    All,
    /// Matches only servers given by IP address. Names are not resolved.
    Network(IpNet),
    /// A lowercase domain and its subdomains.
    Domain(String),
}

impl NoProxy {
    /// Parses entries separated by commas or whitespace. A malformed entry matches no server.
    pub(super) fn parse(list: &str) -> Self {
        let entries = list.split(|character: char| character == ',' || character.is_whitespace());
        Self(entries.filter(|entry| !entry.is_empty()).map(Entry::parse).collect())
    }

    /// `host` must be in lowercase, without brackets or a trailing dot.
    pub(super) fn contains(&self, host: &str, port: u16) -> bool {
        self.0.iter().any(|entry| entry.port.is_none_or(|only| only == port) && entry.hosts.contains(host))
    }
}

impl Entry {
    fn parse(text: &str) -> Self {
        // The last group of an IPv6 address without brackets is not a port.
        let with_port = text.rsplit_once(':').filter(|(host, _)| !host.contains(':') || host.ends_with(']'));
        match with_port.and_then(|(host, port)| Some((host, port.parse().ok()?))) {
            Some((host, port)) => Self { hosts: Hosts::parse(host), port: Some(port) },
            None => Self { hosts: Hosts::parse(text), port: None },
        }
    }
}

impl Hosts {
    fn parse(text: &str) -> Self {
        if text == "*" {
            return Self::All;
        }
        let address = text.trim_matches(['[', ']']).parse::<IpAddr>();
        match address.map(IpNet::from).or_else(|_| text.parse()) {
            Ok(network) => Self::Network(network),
            Err(_) => Self::Domain(text.trim_start_matches("*.").trim_matches('.').to_ascii_lowercase()),
        }
    }

    fn contains(&self, host: &str) -> bool {
        match (self, host.parse::<IpAddr>()) {
            (Self::All, _) => true,
            (Self::Network(network), Ok(address)) => network.contains(&address),
            (Self::Domain(domain), Err(_)) => {
                host.strip_suffix(domain.as_str()).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
            }
            _ => false,
        }
    }
}
