//! Protects the node from requests made by untrusted web pages.
//!
//! There are two attacks to prevent:
//!
//! - Cross-site request forgery. Any page can make a browser send requests to private addresses,
//!   with the user's client certificate, or with a cookie that a sign-in proxy turns into an
//!   `authorization` header. A request from an untrusted origin is therefore authenticated only by
//!   a token that the page itself has supplied.
//! - DNS rebinding. A page can point its own host name at a node, so that the browser treats both
//!   as the same origin. TLS prevents this, because the node's certificate does not cover that
//!   name. Without TLS, the request's `Host` must be an IP address, `localhost` or a configured
//!   name, unless the request cannot come from a browser.

use std::{net::IpAddr, sync::Arc};

use http::{HeaderMap, HeaderName, HeaderValue, Request, Version, header};
use rollcall_transport::Peer;

use super::AccessDenied;

/// States how a request's page relates to its target. Browsers send it only over HTTPS and to
/// `localhost`, and pages cannot change it.
pub(crate) const SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// A request extension with the `authorization` value of a token that was in the request's URL, body
/// or subprotocols. No proxy adds a token there.
#[derive(Clone)]
struct PageToken(HeaderValue);

/// Adds a token that the client has sent outside the `authorization` header. That header takes
/// precedence, unless the request comes from an untrusted page.
pub(crate) fn present_token<B>(request: &mut Request<B>, authorization: HeaderValue) {
    if request.headers().contains_key(header::ORIGIN) {
        request.extensions_mut().insert(PageToken(authorization.clone()));
    }
    request.headers_mut().entry(header::AUTHORIZATION).or_insert(authorization);
}

/// Returns the `authorization` value that may authenticate a request with the given `distrust`.
pub(super) fn authorization<B>(request: &Request<B>, distrust: Option<AccessDenied>) -> Option<&HeaderValue> {
    if distrust == Some(AccessDenied::ForeignPage) && may_be_forged(request.headers()) {
        return request.extensions().get::<PageToken>().map(|token| &token.0);
    }
    request.headers().get(header::AUTHORIZATION)
}

/// Returns whether another site can have sent a request whose `Origin` is not its `Host`. They also
/// differ for the node's own pages if a proxy changes `Host`.
fn may_be_forged(headers: &HeaderMap) -> bool {
    if let Some(site) = headers.get(SEC_FETCH_SITE) {
        return site != "same-origin";
    }
    // Another site can send such a content type only after a CORS preflight, which it fails.
    let kind = headers.get(header::CONTENT_TYPE).and_then(|kind| kind.to_str().ok()).unwrap_or_default();
    !kind.starts_with("application/") || kind.to_ascii_lowercase().contains("x-www-form-urlencoded")
}

/// An origin pattern, such as `https://app.example.com`, `https://*.example.com` or
/// `http://localhost:*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OriginPattern {
    scheme: String,
    /// Lower case, without a leading `*.`.
    host: String,
    /// Whether the pattern starts with `*.`, which matches subdomains but not `host` itself.
    is_below: bool,
    /// `None` matches any port.
    port: Option<u16>,
}

impl OriginPattern {
    /// Parses a pattern.
    ///
    /// # Errors
    /// Returns a description of the malformed part.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        let (scheme, authority) = text.split_once("://").ok_or("the scheme is missing")?;
        if scheme.is_empty()
            || !scheme.bytes().all(|byte| byte.is_ascii_lowercase() || b"+-.".contains(&byte))
        {
            return Err("the scheme is malformed");
        }
        let (host, port) = split_port(authority);
        let port = match port {
            None => Some(default_port(scheme)),
            Some("*") => None,
            Some(port) => Some(port.parse().map_err(|_| "the port is neither a number nor `*`")?),
        };
        let (host, is_below) = host.strip_prefix("*.").map_or((host, false), |below| (below, true));
        if host.is_empty()
            || host.contains(|letter: char| "*/?#@;{}".contains(letter) || !letter.is_ascii_graphic())
        {
            return Err("the host must be an ASCII name, an IP address or `*.NAME`, without a path");
        }
        Ok(Self { scheme: scheme.to_owned(), host: host.to_ascii_lowercase(), is_below, port })
    }

    fn matches(&self, origin: Origin<'_>) -> bool {
        self.scheme.eq_ignore_ascii_case(origin.scheme)
            && self.port.is_none_or(|port| port == origin.port)
            && self.matches_host(origin.host)
    }

    fn matches_host(&self, host: &str) -> bool {
        if !self.is_below {
            return self.host.eq_ignore_ascii_case(host);
        }
        let Some(at) = host.len().checked_sub(self.host.len() + 1).filter(|at| *at > 0) else { return false };
        host.as_bytes()[at] == b'.' && host.as_bytes()[at + 1..].eq_ignore_ascii_case(self.host.as_bytes())
    }
}

/// The trusted browser origins and the node's host names. By default, no origin is trusted and
/// `localhost` is the only known name. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Origins(Arc<TrustedNames>);

#[derive(Debug, Default)]
struct TrustedNames {
    allowed: Vec<OriginPattern>,
    hosts: Vec<String>,
}

/// A parsed `Origin` header.
#[derive(Debug, Clone, Copy)]
struct Origin<'a> {
    scheme: &'a str,
    host: &'a str,
    port: u16,
}

impl Origins {
    /// Trusts the `allowed` origins on a node that is reached as one of `hosts`. The hosts in
    /// `allowed` also count as known names.
    pub fn new(allowed: Vec<OriginPattern>, hosts: Vec<String>) -> Self {
        Self(Arc::new(TrustedNames { allowed, hosts }))
    }

    /// Returns whether `origin` is trusted, and so may read cross-origin responses.
    pub fn allows(&self, origin: &str) -> bool {
        Origin::parse(origin).is_some_and(|origin| self.0.allowed.iter().any(|known| known.matches(origin)))
    }

    /// Returns whether `request` comes from a web page that is neither trusted nor served by this node.
    pub fn is_foreign<B>(&self, request: &Request<B>) -> bool {
        self.distrust(request) == Some(AccessDenied::ForeignPage)
    }

    /// Returns the reason to accept only a bearer token from this request, or `None` if the request
    /// is trusted.
    pub(super) fn distrust<B>(&self, request: &Request<B>) -> Option<AccessDenied> {
        let origin = request.headers().get(header::ORIGIN);
        // The fast path for gRPC. Browsers use HTTP/2 only over TLS, which rules out DNS rebinding.
        if origin.is_none() && request.version() >= Version::HTTP_2 {
            return None;
        }
        let is_encrypted = request.extensions().get::<Peer>().is_some_and(|peer| peer.is_encrypted);
        let host = host(request);
        let is_known_host = is_encrypted || host.is_none_or(|host| self.is_known(split_port(host).0));
        let Some(origin) = origin else {
            return (!is_known_host && !is_device_handshake(request)).then_some(AccessDenied::UnknownHost);
        };
        let origin = origin.to_str().unwrap_or_default();
        if self.allows(origin) {
            return None;
        }
        let is_own = Origin::parse(origin).is_some_and(|origin| origin.is_of(host, is_encrypted));
        match (is_own, is_known_host) {
            (true, true) => None,
            (true, false) => Some(AccessDenied::UnknownHost),
            (false, _) => Some(AccessDenied::ForeignPage),
        }
    }

    /// Returns whether `host` is an IP address, `localhost` or a configured name.
    fn is_known(&self, host: &str) -> bool {
        let bare = host.trim_start_matches('[').trim_end_matches(']');
        bare.parse::<IpAddr>().is_ok()
            || host.eq_ignore_ascii_case("localhost")
            || self.0.hosts.iter().any(|known| known.eq_ignore_ascii_case(bare))
            || self.0.allowed.iter().any(|known| known.matches_host(host))
    }
}

impl<'a> Origin<'a> {
    /// Returns `None` if `text` is malformed or is `null`, which any site can send from a sandbox.
    fn parse(text: &'a str) -> Option<Self> {
        let (scheme, authority) = text.split_once("://")?;
        let (host, port) = split_port(authority);
        let port = port.map_or(Some(default_port(scheme)), |port| port.parse().ok())?;
        Some(Self { scheme, host, port })
    }

    /// Returns whether this origin is the request's own `host`. An `https` origin may arrive in
    /// plaintext through a TLS-terminating proxy, but an `http` origin never matches a TLS request.
    fn is_of(self, host: Option<&str>, is_encrypted: bool) -> bool {
        let Some((host, port)) = host.map(split_port) else { return false };
        let port = port.map_or(Some(default_port(self.scheme)), |port| port.parse().ok());
        (self.scheme == "https" || !is_encrypted)
            && self.host.eq_ignore_ascii_case(host)
            && port == Some(self.port)
    }
}

/// Returns whether `request` opens a device's WebSocket. A page can set a `Sec-` header only by opening
/// a WebSocket, and its browser then always adds `Origin`.
fn is_device_handshake<B>(request: &Request<B>) -> bool {
    let offers = request.headers().get_all(header::SEC_WEBSOCKET_PROTOCOL).iter();
    let mut protocols = offers.filter_map(|offer| offer.to_str().ok()).flat_map(|offer| offer.split(','));
    protocols.any(|protocol| matches!(protocol.trim(), "rollcall.device.v1" | "mqtt" | "mqttv3.1"))
}

/// Returns the request's authority or `Host` header, including the port.
fn host<B>(request: &Request<B>) -> Option<&str> {
    if let Some(authority) = request.uri().authority() {
        return Some(authority.as_str());
    }
    request.headers().get(header::HOST).map(|host| host.to_str().unwrap_or_default())
}

/// Splits an authority into host and port. An IPv6 address keeps its brackets.
fn split_port(authority: &str) -> (&str, Option<&str>) {
    match authority.rsplit_once(':') {
        Some((host, port)) if !port.contains(']') => (host, Some(port)),
        _ => (authority, None),
    }
}

fn default_port(scheme: &str) -> u16 {
    match scheme {
        "https" => 443,
        "http" => 80,
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use rollcall_transport::ConnectionBudget;

    use super::*;

    fn origins(allowed: &[&str]) -> Origins {
        let allowed = allowed.iter().map(|text| OriginPattern::parse(text).unwrap());
        Origins::new(allowed.collect(), vec!["n1.example.com".to_owned()])
    }

    /// Runs the check on an HTTP/1.1 request with the given `Host` and `Origin` headers.
    fn distrust(is_encrypted: bool, host: &str, origin: Option<&str>) -> Option<AccessDenied> {
        let budget = ConnectionBudget::default();
        let peer = Peer { address: None, certificate: None, is_encrypted, retires_at: None, budget };
        let mut request = Request::post("/any").header("host", host).extension(peer);
        if let Some(origin) = origin {
            request = request.header("origin", origin);
        }
        origins(&["https://*.shop.example", "http://localhost:*"]).distrust(&request.body(()).unwrap())
    }

    #[test]
    fn pattern_matches_host_or_its_subdomains() {
        let allows = |pattern: &str, origin: &str| origins(&[pattern]).allows(origin);
        for (pattern, origin) in [
            ("https://app.example.com", "https://app.example.com"),
            ("https://app.example.com", "https://app.example.com:443"),
            ("https://App.Example.com:8443", "https://app.example.com:8443"),
            ("https://*.example.com", "https://a.b.example.com"),
            ("http://localhost:*", "http://localhost:5173"),
            ("http://localhost:*", "http://localhost"),
            ("http://[::1]:*", "http://[::1]:5173"),
            ("capacitor://localhost", "capacitor://localhost"),
        ] {
            assert!(allows(pattern, origin), "{pattern} {origin}");
        }
        for (pattern, origin) in [
            ("https://app.example.com", "http://app.example.com"),
            ("https://app.example.com", "https://app.example.com:8443"),
            ("https://*.example.com", "https://example.com"),
            ("https://*.example.com", "https://.example.com"),
            ("https://*.example.com", "https://evilexample.com"),
            ("https://*.example.com", "https://a.example.com.evil.test"),
            ("http://localhost:*", "http://localhost.evil.test"),
            ("http://localhost:*", "null"),
        ] {
            assert!(!allows(pattern, origin), "{pattern} {origin}");
        }
        for wrong in [
            "*",
            "example.com",
            "https://",
            "https://*",
            "https://a.*.com",
            "https://a/b",
            "https://a:b",
            "://a",
        ] {
            assert!(OriginPattern::parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn only_same_origin_and_allowed_origins_are_trusted() {
        let foreign = Some(AccessDenied::ForeignPage);
        for (is_encrypted, host, origin, expected) in [
            (true, "n9.example.com:7400", "https://n9.example.com:7400", None),
            (true, "n9.example.com", "https://n9.example.com", None),
            (true, "n9.example.com", "http://n9.example.com", foreign),
            (true, "n9.example.com", "https://a.shop.example", None),
            (true, "n9.example.com", "https://evil.test", foreign),
            (true, "n9.example.com", "null", foreign),
            (false, "127.0.0.1:7400", "http://127.0.0.1:7400", None),
            (false, "127.0.0.1:7400", "http://127.0.0.1:8000", foreign),
            (false, "[::1]:7400", "http://[::1]:7400", None),
            (false, "n1.example.com", "https://n1.example.com", None),
            (false, "any.name", "http://localhost:5173", None),
        ] {
            assert_eq!(distrust(is_encrypted, host, Some(origin)), expected, "{host} {origin}");
        }
    }

    #[test]
    fn dns_rebinding_is_refused_without_tls() {
        let unknown = Some(AccessDenied::UnknownHost);
        assert_eq!(distrust(false, "evil.test:7400", Some("http://evil.test:7400")), unknown);
        assert_eq!(distrust(false, "evil.test:7400", None), unknown);
        for host in ["10.0.0.1:7400", "[::1]", "localhost:7400", "N1.example.com:7400", "a.shop.example"] {
            assert_eq!(distrust(false, host, None), None, "{host}");
        }
        assert_eq!(
            distrust(true, "evil.test", None),
            None,
            "with TLS, checking the host should be left to the browser"
        );
        let grpc = Request::post("http://rollcall.any/x").version(Version::HTTP_2).body(()).unwrap();
        assert_eq!(origins(&[]).distrust(&grpc), None);
    }

    #[test]
    fn device_outside_a_browser_may_use_any_host_name() {
        let handshake = || {
            Request::get("/v1/attach")
                .header("host", "any.test")
                .header("sec-websocket-protocol", "rollcall.device.v1")
        };
        assert_eq!(origins(&[]).distrust(&handshake().body(()).unwrap()), None);
        let rebound = handshake().header("origin", "http://any.test").body(()).unwrap();
        assert_eq!(origins(&[]).distrust(&rebound), Some(AccessDenied::UnknownHost));
    }

    #[test]
    fn long_origin_takes_linear_work() {
        let origins = Origins::new(vec![OriginPattern::parse("https://*.example.com").unwrap()], Vec::new());
        let origin = |labels| format!("https://{}example.com", "a.".repeat(labels));
        crate::scaling::assert_linear("origin", 20_000, origin, |origin| assert!(origins.allows(origin)));
    }
}
