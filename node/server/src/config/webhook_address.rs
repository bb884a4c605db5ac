//! Restricts webhook URLs to the prefixes that the node's operator allows, which prevents
//! server-side request forgery through group policies.
//!
//! A URL is parsed once, and that result is used both for the check and for the request, so the two
//! cannot interpret it differently.

use http::Uri;

use crate::limits::WEBHOOK_URL_BYTES;

/// Replaces the path and query of a URL that the caller may not read.
const REDACTED: &str = "<redacted>";

/// An `http:` or `https:` URL without user information or a fragment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WebhookUrl(Uri);

impl WebhookUrl {
    /// Parses and validates a URL.
    ///
    /// # Errors
    /// Returns a description of the problem, worded to follow a field name.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        const FORM: &str = "must be of the form https://HOST:PORT/PATH";
        if text.len() > WEBHOOK_URL_BYTES {
            return Err("is too long");
        }
        if text.contains(REDACTED) {
            return Err("is redacted: read the policy with the permission `administer` to get the full URL");
        }
        let uri: Uri = text.parse().map_err(|_| FORM)?;
        let has_scheme = matches!(uri.scheme_str(), Some("http" | "https"));
        if !has_scheme || uri.host().is_none_or(str::is_empty) {
            return Err(FORM);
        }
        if text.contains('#') || uri.authority().is_some_and(|authority| authority.as_str().contains('@')) {
            return Err("must not contain a user name, password or fragment");
        }
        if leaves_its_path(uri.path()) {
            return Err("must not contain `.`, `..`, `\\` or encoded slash in its path");
        }
        Ok(Self(uri))
    }

    pub(crate) fn uri(&self) -> &Uri {
        &self.0
    }

    /// Returns the host and port. Only these are safe to log, as the path may contain a secret.
    pub(crate) fn server(&self) -> &str {
        self.0.authority().map_or("", |authority| authority.as_str())
    }

    fn port(&self) -> u16 {
        self.0.port_u16().unwrap_or(if self.0.scheme_str() == Some("https") { 443 } else { 80 })
    }

    /// Returns whether this URL has the same origin as `other`, and a path equal to or under its
    /// path.
    fn is_below(&self, other: &Self) -> bool {
        let host = |url: &Self| url.0.host().unwrap_or_default().to_ascii_lowercase();
        let has_server =
            self.0.scheme() == other.0.scheme() && host(self) == host(other) && self.port() == other.port();
        let above = other.0.path();
        let rest = self.0.path().strip_prefix(above);
        has_server
            && rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/') || above.ends_with('/'))
    }
}

/// Removes the path and query from a stored URL, because either may contain a token.
pub(crate) fn redacted(text: &str) -> String {
    match WebhookUrl::parse(text) {
        _ if text.is_empty() => String::new(),
        Ok(url) if url.0.path() == "/" && url.0.query().is_none() => text.to_owned(),
        Ok(url) => format!("{}://{}/{REDACTED}", url.0.scheme_str().unwrap_or_default(), url.server()),
        Err(_) => REDACTED.to_owned(),
    }
}

/// Returns whether a server could normalize `path` to a location outside its apparent prefix.
fn leaves_its_path(path: &str) -> bool {
    let path = path.to_ascii_lowercase().replace("%2e", ".");
    path.contains('\\')
        || ["%2f", "%5c"].iter().any(|slash| path.contains(slash))
        // Some servers strip `;` parameters before resolving dot segments.
        || path.split('/').any(|part| matches!(part.split(';').next(), Some("." | "..")))
}

/// The allowed prefixes of webhook URLs. The default allows none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AllowedAddresses(Vec<WebhookUrl>);

impl AllowedAddresses {
    /// Parses an operator's list of prefixes.
    ///
    /// # Errors
    /// Returns the index of the first invalid prefix and its problem.
    pub fn parse<'a>(prefixes: impl IntoIterator<Item = &'a str>) -> Result<Self, (usize, &'static str)> {
        let prefix = |(at, text): (usize, &str)| match WebhookUrl::parse(text) {
            Ok(_) if text.contains('?') => {
                Err((at, "must not contain a query, because it is used as a prefix"))
            }
            parsed => parsed.map_err(|problem| (at, problem)),
        };
        prefixes.into_iter().enumerate().map(prefix).collect::<Result<_, _>>().map(Self)
    }

    pub fn new(prefixes: Vec<WebhookUrl>) -> Self {
        Self(prefixes)
    }

    /// Returns whether no URL is allowed.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether some URL is allowed by both lists.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        self.0.iter().any(|url| other.allows(url)) || other.0.iter().any(|url| self.allows(url))
    }

    /// Returns whether `url` is under one of the prefixes.
    pub fn allows(&self, url: &WebhookUrl) -> bool {
        self.0.iter().any(|prefix| url.is_below(prefix))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allows(prefix: &str, url: &str) -> bool {
        let parse = |text: &str| WebhookUrl::parse(text).expect(text);
        AllowedAddresses::new(vec![parse(prefix)]).allows(&parse(url))
    }

    #[test]
    fn allowed_prefix_covers_its_subpaths() {
        for (prefix, url) in [
            ("https://h.test", "https://h.test/"),
            ("https://h.test", "https://H.TEST:443/any?query=1"),
            ("https://h.test/in", "https://h.test/in"),
            ("https://h.test/in", "https://h.test/in/boards"),
            ("https://h.test/in/", "https://h.test/in/boards"),
            ("http://[::1]:8080/", "http://[::1]:8080/a"),
        ] {
            assert!(allows(prefix, url), "{prefix}, {url}");
        }
        for (prefix, url) in [
            ("https://h.test", "http://h.test/"),
            ("https://h.test", "https://h.test:8443/"),
            ("https://h.test", "https://h.test.evil.test/"),
            ("https://h.test", "https://other.h.test/"),
            ("https://h.test/in", "https://h.test/"),
            ("https://h.test/in", "https://h.test/inner"),
            ("https://h.test/in/", "https://h.test/in"),
        ] {
            assert!(!allows(prefix, url), "{prefix}, {url}");
        }
        assert!(!AllowedAddresses::default().allows(&WebhookUrl::parse("http://localhost/").unwrap()));
    }

    #[test]
    fn redacted_url_shows_only_origin_and_cannot_be_stored() {
        for text in ["https://h.test:8443/T0/secret", "https://h.test:8443?token=secret"] {
            assert_eq!(redacted(text), "https://h.test:8443/<redacted>");
            assert!(WebhookUrl::parse(&redacted(text)).is_err_and(|problem| problem.contains("administer")));
        }
        assert_eq!(
            ["", "https://h.test", "https://u:secret@h.test"].map(redacted),
            ["", "https://h.test", REDACTED]
        );
    }

    #[test]
    fn ambiguous_url_is_rejected() {
        for text in [
            "",
            "/in",
            "h.test/in",
            "ftp://h.test/in",
            "https:///in",
            "https://allowed.test@h.test/",
            "https://user:secret@h.test/",
            "https://h.test/in#fragment",
            "https://h.test/in/../out",
            "https://h.test/in/%2E%2e/out",
            "https://h.test/in/..%2fout",
            "https://h.test/in/..;/out",
            "https://h.test/in\\..\\out",
            "https://h.test/a b",
        ] {
            assert!(WebhookUrl::parse(text).is_err(), "{text}");
        }
        assert!(WebhookUrl::parse(&format!("https://h.test/{}", "a".repeat(WEBHOOK_URL_BYTES))).is_err());
    }
}
