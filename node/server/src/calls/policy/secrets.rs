//! Masks secrets in metadata before it is stored in a sample. The heuristics prefer masking a
//! harmless value to leaking a secret.

use rollcall_session::stream;

use crate::calls::Headers;

/// The placeholder for a masked value.
pub const MASK: &str = "***";

/// Substrings that mark a name as secret, ignoring case and separators.
const FRAGMENTS: [&str; 22] = [
    "auth",
    "token",
    "secret",
    "passw",
    "passphrase",
    "passcode",
    "pwd",
    "cookie",
    "credential",
    "apikey",
    "accesskey",
    "privatekey",
    "privkey",
    "jwt",
    "bearer",
    "session",
    "sessid",
    "signature",
    "hmac",
    "csrf",
    "xsrf",
    "connectionstring",
];
/// Word endings that mark a name as secret. Endings are matched because HTTP lowercases header
/// names, which turns `signingKey` into the single word `signingkey`.
const ENDINGS: [&str; 7] = ["key", "keys", "pass", "pin", "otp", "psk", "creds"];
/// Whole words that mark a name as secret. As substrings, they would match many harmless names.
const WORDS: [&str; 6] = ["pw", "sig", "sid", "sas", "cred", "dsn"];
/// Prefixes that mark a value as secret under any name: HTTP credentials and PEM blocks.
const VALUE_PREFIXES: [&str; 4] = ["bearer ", "basic ", "token ", "-----begin "];

/// Returns a copy of `headers` with each secret replaced by [`MASK`].
pub(super) fn masked(headers: &Headers) -> Headers {
    let metadata = headers.metadata().map(|(name, value)| {
        // A stream's ID grants access to the stream.
        let has_stream_id = name == stream::KEY && value.contains(' ');
        let shown =
            if has_stream_id || is_secret_name(name) || is_secret_value(value) { MASK } else { value };
        (name.to_owned(), shown.to_owned())
    });
    Headers::new(headers.content_type().to_owned(), metadata.collect())
}

fn is_secret_name(name: &str) -> bool {
    let spaced = split_words(name);
    let joined = spaced.replace(' ', "");
    let is_secret_word = |word: &str| WORDS.contains(&word) || ENDINGS.iter().any(|end| word.ends_with(end));
    FRAGMENTS.iter().any(|fragment| joined.contains(fragment)) || spaced.split(' ').any(is_secret_word)
}

fn is_secret_value(value: &str) -> bool {
    let value = value.trim_start();
    let has_prefix =
        |prefix: &&str| value.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix));
    let is_jwt = value.starts_with("eyJ") && value.contains('.');
    is_jwt || VALUE_PREFIXES.iter().any(has_prefix) || is_url_with_secret(value)
}

/// Returns whether a URL has user information, or a query parameter with the name of a secret.
fn is_url_with_secret(value: &str) -> bool {
    let authority = value.split_once("://").and_then(|(_, rest)| rest.split('/').next());
    let query = value.split_once('?').map_or("", |(_, query)| query);
    let mut parameters = query.split('&').filter_map(|parameter| parameter.split_once('='));
    authority.is_some_and(|authority| authority.contains('@'))
        || parameters.any(|(name, _)| is_secret_name(name))
}

/// Lowercases `name` and splits it with spaces at separators, digits and camel-case boundaries.
fn split_words(name: &str) -> String {
    let mut words = String::with_capacity(name.len());
    let mut previous = ' ';
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && previous.is_ascii_lowercase() {
            words.push(' ');
        }
        words.push(if letter.is_ascii_alphabetic() { letter.to_ascii_lowercase() } else { ' ' });
        previous = letter;
    }
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_masked(name: &str, value: &str) -> bool {
        let headers = Headers::new(String::new(), [(name.to_owned(), value.to_owned())].into());
        masked(&headers).get(name) == Some(MASK)
    }

    #[test]
    fn stream_id_is_masked() {
        let reply =
            Headers::new(String::new(), [(stream::KEY.to_owned(), "more 0123abcd".to_owned())].into());
        assert_eq!(masked(&reply).get(stream::KEY), Some(MASK));
    }

    #[test]
    fn common_secret_names_and_values_are_masked() {
        let names = "x-api-key api_key X_API_KEY api.key apiKey private-key access_key AWSAccessKeyId jwt key \
                     signingKey key2 pass_word db-pass pwd passphrase X-Hub-Signature-256 sig JSESSIONID \
                     Authorization client_secret refreshToken PIN totp";
        for name in names.split_whitespace() {
            assert!(is_masked(name, "value") && is_masked(&name.to_lowercase(), "value"), "{name}");
        }
        assert!(!is_masked("note", "https://example.com/a@b?page=2"));
        for value in [
            " Token abc",
            "postgres://u:pw@db/x",
            "/hook?a=1&access_token=x",
            "Bearer abc",
            "basic abc",
            "eyJhbGciOiJub25lIn0.e30.",
            "-----BEGIN PRIVATE KEY-----",
        ] {
            assert!(is_masked("note", value), "{value}");
        }
    }

    #[test]
    fn ordinary_metadata_is_not_masked() {
        for name in ["user", "tenantId", "traceparent", "keyboard", "design", "ping", "rollcall-fallback"] {
            assert!(!is_masked(name, "größer als"), "{name}");
        }
    }
}
