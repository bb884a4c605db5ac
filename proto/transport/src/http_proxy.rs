//! Outgoing connections through HTTP proxies, by the `CONNECT` method (RFC 9110, section 9.3.6).
//!
//! A [`Connector`](crate::Connector) uses proxies only if it is given [`HttpProxies`], so links
//! between nodes never do. hyper-util has a matcher and a tunnel, but its matcher silently ignores
//! an invalid URL, and its tunnel drops both the status of a refusal and any bytes that the server
//! sends first, as an HTTP/2 server does.

mod no_proxy;
#[cfg(test)]
mod tests;
mod tunnel;

use std::{env, fmt, net::IpAddr};

use base64::{Engine, engine::general_purpose::STANDARD};
use http::Uri;
use percent_encoding::percent_decode_str;

use self::no_proxy::NoProxy;

/// The proxies that the environment configures, with the same variables and precedence as curl.
#[derive(Debug, Clone)]
pub struct HttpProxies {
    http: Option<Result<HttpProxy, InvalidProxy>>,
    https: Option<Result<HttpProxy, InvalidProxy>>,
    no_proxy: NoProxy,
}

/// The address and credentials of a proxy. `Display` and `Debug` omit the credentials.
#[derive(Clone)]
pub struct HttpProxy {
    /// The environment variable that names this proxy.
    variable: &'static str,
    /// A name or an IP address, in brackets if it is IPv6.
    host: String,
    port: u16,
    /// The user name and password, encoded for Basic authentication.
    credentials: Option<String>,
}

/// An environment variable that is not the URL of an HTTP proxy. The message omits the value, which
/// may contain a password.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{variable} {problem}; set it to http://[USER:PASSWORD@]HOST:PORT, or list the server in no_proxy")]
pub struct InvalidProxy {
    variable: &'static str,
    problem: &'static str,
}

impl HttpProxies {
    /// Reads `https_proxy`, `http_proxy`, `all_proxy` and `no_proxy`. An invalid URL is an error
    /// only for the servers that it applies to, because these variables are often set for other
    /// programs.
    pub fn from_env() -> Self {
        Self::from_variables(|name| env::var_os(name).map(|value| value.to_string_lossy().into_owned()))
    }

    fn from_variables(variable: impl Fn(&str) -> Option<String>) -> Self {
        let first = |names: &[&'static str]| {
            names.iter().find_map(|name| {
                variable(name).filter(|value| !value.trim().is_empty()).map(|value| (*name, value))
            })
        };
        // `all_proxy` usually names a SOCKS proxy for other programs.
        let all = first(&["all_proxy", "ALL_PROXY"]).and_then(|(variable, url)| {
            let parsed = HttpProxy::parse(variable, url.trim());
            parsed.inspect_err(|error| tracing::warn!("ignoring {variable}, which {}", error.problem)).ok()
        });
        let proxy = |names: &[&'static str]| {
            let specific = first(names).map(|(variable, url)| HttpProxy::parse(variable, url.trim()));
            specific.or_else(|| all.clone().map(Ok))
        };
        let (_, no_proxy) = first(&["no_proxy", "NO_PROXY"]).unwrap_or_default();
        Self {
            // `HTTP_PROXY` is ignored, because CGI servers set it from a request header.
            http: proxy(&["http_proxy"]),
            https: proxy(&["https_proxy", "HTTPS_PROXY"]),
            no_proxy: NoProxy::parse(&no_proxy),
        }
    }

    /// Returns the proxy for `server`, or `None` to connect directly. Loopback addresses are never
    /// proxied.
    ///
    /// # Errors
    ///
    /// Fails if the variable that applies to `server` is invalid.
    pub fn select(&self, server: &Uri) -> Result<Option<&HttpProxy>, InvalidProxy> {
        let (host, port) = host_and_port(server);
        let host = host.trim_end_matches('.').to_ascii_lowercase();
        if is_loopback(&host) || self.no_proxy.contains(&host, port) {
            return Ok(None);
        }
        let proxy = if server.scheme_str() == Some("https") { &self.https } else { &self.http };
        proxy.as_ref().map(|proxy| proxy.as_ref().map_err(Clone::clone)).transpose()
    }
}

impl HttpProxy {
    fn parse(variable: &'static str, url: &str) -> Result<Self, InvalidProxy> {
        let invalid = |problem| InvalidProxy { variable, problem };
        let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
        match scheme.to_ascii_lowercase().as_str() {
            "http" => {}
            "https" => return Err(invalid("names an https:// proxy, but TLS to a proxy is not supported")),
            socks if socks.starts_with("socks") => {
                return Err(invalid("names a SOCKS proxy, which is not supported"));
            }
            _ => return Err(invalid("has an unknown scheme")),
        }
        // Split at the last `@`, so that passwords work even if they are not percent-encoded.
        let (credentials, address) = match rest.rsplit_once('@') {
            Some((userinfo, address)) => (Some(basic_credentials(userinfo)), address),
            None => (None, rest),
        };
        let address = address.trim_end_matches('/');
        if address.contains('/') {
            return Err(invalid("has a path, but proxy auto-configuration files are not supported"));
        }
        let authority: http::uri::Authority = address.parse().map_err(|_| invalid("has an invalid host"))?;
        let host = authority.host();
        if host.is_empty() {
            return Err(invalid("has no host"));
        }
        let port = match authority.port_u16() {
            None if host == address => 80,
            Some(port @ 1..) => port,
            _ => return Err(invalid("has an invalid port")),
        };
        Ok(Self { variable, host: host.to_owned(), port, credentials })
    }
}

impl fmt::Display for HttpProxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{} ({})", self.host, self.port, self.variable)
    }
}

impl fmt::Debug for HttpProxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "HttpProxy({self})")
    }
}

/// Returns the host of `uri`, without the brackets of an IPv6 address, and its port.
pub(crate) fn host_and_port(uri: &Uri) -> (&str, u16) {
    let default_port = if uri.scheme_str() == Some("https") { 443 } else { 80 };
    (uri.host().unwrap_or_default().trim_matches(['[', ']']), uri.port_u16().unwrap_or(default_port))
}

fn basic_credentials(userinfo: &str) -> String {
    let mut pair: Vec<u8> = percent_decode_str(userinfo).collect();
    if !userinfo.contains(':') {
        pair.push(b':');
    }
    STANDARD.encode(pair)
}

fn is_loopback(host: &str) -> bool {
    match host.parse::<IpAddr>() {
        // Connecting to the unspecified address also reaches this machine.
        Ok(address) => address.to_canonical().is_loopback() || address.is_unspecified(),
        Err(_) => host == "localhost" || host.ends_with(".localhost"),
    }
}
