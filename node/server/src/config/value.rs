//! Parsers for setting values. Every error describes the allowed values.

use std::{
    fmt,
    net::SocketAddr,
    path::{Component, Path, PathBuf},
    time::Duration,
};

use super::BadValue;

/// A host name or IP address, and a port. Names are resolved on every connection attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostPort {
    /// A DNS name, an IPv4 address, or an IPv6 address without brackets.
    pub host: String,
    /// 0 stands for the port of a listener that is not yet bound.
    pub port: u16,
}

impl HostPort {
    const ALLOWED: &str = "host:port, IPv6 in brackets";

    /// Parses `host:port`.
    ///
    /// # Errors
    /// Fails if the host or port is missing or malformed.
    pub fn parse(text: &str) -> Result<Self, BadValue> {
        let bad = |problem: &str| BadValue::new(format!("`{text}`: {problem}"), Self::ALLOWED);
        if text.contains(|letter: char| letter.is_whitespace() || letter == '/') {
            return Err(bad("expected a host name or IP address, not a URL"));
        }
        let (host, port) = text.rsplit_once(':').ok_or_else(|| bad("the port is missing"))?;
        let port = port.parse().map_err(|_| bad("the port must be a number up to 65535"))?;
        let bare = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        let host = bare.unwrap_or(host);
        if host.is_empty() {
            return Err(bad("the host is missing"));
        }
        if bare.is_none() && host.contains(':') {
            return Err(bad("an IPv6 address needs brackets"));
        }
        Ok(Self { host: host.to_owned(), port })
    }

    /// Derives a listener's default advertised address: its own address if it binds a specific IP,
    /// otherwise `hostname` with its port.
    ///
    /// Returns an empty string if `listener` is malformed, which is reported for that setting.
    pub(super) fn advertised(listener: &str, hostname: &str) -> String {
        let Ok(bound) = listener.parse::<SocketAddr>() else { return String::new() };
        if bound.ip().is_unspecified() {
            Self { host: hostname.to_owned(), port: bound.port() }.to_string()
        } else {
            bound.to_string()
        }
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

/// Parses `true` or `false`.
pub(super) fn truth(text: &str) -> Result<bool, BadValue> {
    text.parse().map_err(|_| BadValue::new("neither true nor false", "true, false"))
}

/// Parses a listen address. Port 0 lets the operating system choose a port.
pub fn socket(text: &str) -> Result<SocketAddr, BadValue> {
    text.parse().map_err(|_| {
        BadValue::new("not an IP address and port", "ip:port, such as 0.0.0.0:7400 or [::]:7400")
    })
}

/// Parses `host:port`, or an empty string as `None`.
pub(super) fn optional_host_port(text: &str) -> Result<Option<HostPort>, BadValue> {
    if text.is_empty() { Ok(None) } else { HostPort::parse(text).map(Some) }
}

/// Parses a comma-separated list of distinct `host:port` addresses, which may be empty.
pub(super) fn host_ports(text: &str) -> Result<Vec<HostPort>, BadValue> {
    let items = text.split(',').map(str::trim).filter(|item| !item.is_empty());
    let all = items.map(HostPort::parse).collect::<Result<Vec<_>, _>>()?;
    for (at, one) in all.iter().enumerate() {
        if one.port == 0 {
            return Err(BadValue::new(format!("`{one}` has port 0"), HostPort::ALLOWED));
        }
        if all[..at].contains(one) {
            return Err(BadValue::new(format!("`{one}` is listed twice"), "each address once"));
        }
    }
    Ok(all)
}

/// Parses the number of nodes that bootstrap a cluster.
pub(super) fn count(text: &str) -> Result<usize, BadValue> {
    const ALLOWED: &str = "0 to 9";
    let count: usize = text.parse().map_err(|_| BadValue::new("not a whole number", ALLOWED))?;
    if count > 9 { Err(BadValue::new("too many nodes to bootstrap a cluster", ALLOWED)) } else { Ok(count) }
}

pub(super) fn node_name(text: &str) -> Result<String, BadValue> {
    const ALLOWED: &str = "1 to 128 letters, digits, `-`, `_` and `.`";
    let fits = (1..=128).contains(&text.len());
    if fits && is_plain(text) {
        Ok(text.to_owned())
    } else {
        Err(BadValue::new("not a valid node name", ALLOWED))
    }
}

/// Parses a zone name, which may be empty. Every Kubernetes label value is accepted.
pub(super) fn zone(text: &str) -> Result<String, BadValue> {
    const ALLOWED: &str = "up to 64 letters, digits, `-`, `_` and `.`";
    let fits = text.len() <= 64 && is_plain(text);
    if fits { Ok(text.to_owned()) } else { Err(BadValue::new("not a valid zone name", ALLOWED)) }
}

fn is_plain(name: &str) -> bool {
    name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

/// Parses a non-empty path.
pub(super) fn path(text: &str) -> Result<PathBuf, BadValue> {
    if text.is_empty() {
        return Err(BadValue::new("the path is empty", "a non-empty path"));
    }
    whole_path(Path::new(text)).map(PathBuf::from)
}

/// Rejects a path that starts with an unexpanded `~`. Expanding it instead would change the meaning
/// of an existing directory with that name.
pub fn whole_path(path: &Path) -> Result<&Path, BadValue> {
    let first = path.components().next().map(Component::as_os_str).unwrap_or_default();
    let is_home =
        first == "~" || first.as_encoded_bytes().starts_with(b"~") && path.components().nth(1).is_some();
    if is_home {
        return Err(BadValue::new(
            "`~` is only expanded by shells",
            "a full path, or ./~ for a directory with that name",
        ));
    }
    Ok(path)
}

/// Parses a duration such as `30s` in the range `min..=max`.
pub(super) fn duration(
    text: &str,
    min: Duration,
    max: Duration,
    allowed: &'static str,
) -> Result<Duration, BadValue> {
    let duration = rollcall_transport::duration_text::parse(text)
        .map_err(|error| BadValue::new(format!("not a duration: {error}"), allowed))?;
    if duration < min || duration > max {
        return Err(BadValue::new("out of range", allowed));
    }
    Ok(duration)
}

/// Parses a size such as `16MiB` in the range `min..=max` bytes.
pub(super) fn size_bytes(
    text: &str,
    min: usize,
    max: usize,
    allowed: &'static str,
) -> Result<usize, BadValue> {
    let size: bytesize::ByteSize = text.parse().map_err(|_| BadValue::new("not a size", allowed))?;
    usize::try_from(size.as_u64())
        .ok()
        .filter(|size| (min..=max).contains(size))
        .ok_or_else(|| BadValue::new("out of range", allowed))
}

pub(super) fn one_to_a_million(text: &str) -> Result<u32, BadValue> {
    const ALLOWED: &str = "1 to 1000000";
    let count = text.parse().map_err(|_| BadValue::new("not a whole number", ALLOWED))?;
    if (1..=1_000_000).contains(&count) { Ok(count) } else { Err(BadValue::new("out of range", ALLOWED)) }
}

pub(super) fn up_to_a_million(text: &str) -> Result<u32, BadValue> {
    const ALLOWED: &str = "0 to 1000000";
    let count = text.parse().map_err(|_| BadValue::new("not a whole number", ALLOWED))?;
    if count <= 1_000_000 { Ok(count) } else { Err(BadValue::new("out of range", ALLOWED)) }
}
