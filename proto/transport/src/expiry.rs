//! Reads the expiry times of a client's certificate, trusted CAs and token, so that the client can
//! warn the user before they expire.

use std::time::{Duration, SystemTime};

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};

use crate::{AccessFiles, PeerCertificate, files::certificates, read_text, reloading};

/// Tokens with a shorter lifetime, in seconds, are assumed to be renewed automatically.
const SHORT_LIFETIME_SECONDS: u64 = 86_400;

impl AccessFiles {
    /// Returns a description and the expiry time of the client certificate, the CAs and the token.
    /// Omits files that are unset or unreadable, and tokens that are short-lived or have no expiry.
    pub fn ends(&self) -> Vec<(String, SystemTime)> {
        let own = self.identity.as_ref().map(|own| &own.certificate);
        let files = [(own, "your certificate"), (self.ca.as_ref(), "your last trusted CA certificate")];
        let of_certificates = files.into_iter().filter_map(|(path, what)| {
            let path = path?;
            let read = certificates(path, &reloading::read(path).ok()?).ok()?;
            let mut ends =
                read.iter().filter_map(PeerCertificate::read).map(|certificate| certificate.not_after);
            // A chain expires with its leaf, which comes first. A CA bundle is usable until its
            // last CA expires.
            let end = if Some(path) == own { ends.next() } else { ends.max() };
            Some((format!("{what}, {},", path.display()), end?))
        });
        let of_token = self.token.as_ref().and_then(|path| {
            Some((format!("your token, {},", path.display()), token_end(&read_text(path).ok()?)?))
        });
        of_certificates.chain(of_token).collect()
    }
}

/// Returns the expiry of a JWT, unless the token is short-lived.
fn token_end(token: &str) -> Option<SystemTime> {
    let claims = URL_SAFE_NO_PAD.decode(token.trim().split('.').nth(1)?).ok()?;
    let claims: serde_json::Value = serde_json::from_slice(&claims).ok()?;
    let end = claims["exp"].as_u64()?;
    let is_short =
        claims["iat"].as_u64().is_some_and(|since| end.saturating_sub(since) < SHORT_LIFETIME_SECONDS);
    (!is_short).then(|| SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(end)))?
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(claims: &str) -> String {
        format!("e30.{}.c2ln\n", URL_SAFE_NO_PAD.encode(claims))
    }

    #[test]
    fn expiry_ignores_short_lived_and_static_tokens() {
        let end = SystemTime::UNIX_EPOCH + Duration::from_secs(2_000_000);
        assert_eq!(token_end(&token(r#"{"exp":2000000}"#)), Some(end));
        assert_eq!(token_end(&token(r#"{"exp":2000000,"iat":1000000}"#)), Some(end));
        assert_eq!(token_end(&token(r#"{"exp":2000000,"iat":1999000}"#)), None);
        assert_eq!((token_end("rollcall_static"), token_end(&token("{}"))), (None, None));
    }
}
