//! Converts call metadata to environment variables and HTTP headers.
//!
//! Names are prefixed so that a caller cannot set arbitrary variables or headers. The exception is
//! W3C Trace Context, which keeps the names that tracing libraries expect.

use std::{collections::HashMap, env, ffi::OsString, hash::Hash};

use http::{HeaderMap, HeaderName, HeaderValue};

const VARIABLE: &str = "ROLLCALL_METADATA";
const HEADER: &str = "x-rollcall-metadata";
/// The W3C Trace Context keys, which are passed without a prefix.
const TRACE: [&str; 2] = ["traceparent", "tracestate"];

/// Returns `ROLLCALL_METADATA_KEY` for each entry, and `ROLLCALL_METADATA` with all entries as
/// JSON.
pub(super) fn variables(metadata: &HashMap<String, String>) -> Vec<(String, String)> {
    if metadata.is_empty() {
        return Vec::new();
    }
    let (mut variables, _) = partition_by_name(metadata, |key, value| {
        let name = match key {
            "" => return None,
            key if TRACE.contains(&key) => key.to_ascii_uppercase(),
            key => format!("{VARIABLE}_{}", key.replace(|c: char| !c.is_ascii_alphanumeric(), "_"))
                .to_ascii_uppercase(),
        };
        (!value.contains('\0')).then(|| (name, value.to_owned()))
    });
    variables.push((VARIABLE.to_owned(), json(metadata.iter())));
    variables
}

/// Returns the metadata variables set in the agent's own environment. They must be removed, or a
/// child process would attribute them to the call.
pub(super) fn inherited() -> impl Iterator<Item = OsString> {
    env::vars_os().map(|(name, _)| name).filter(|name| {
        let name = name.to_string_lossy();
        name.starts_with(VARIABLE) || TRACE.iter().any(|trace| name.eq_ignore_ascii_case(trace))
    })
}

/// Returns `x-rollcall-metadata-KEY` for each entry that is valid as a header, and
/// `x-rollcall-metadata` with the remaining entries as JSON.
pub(super) fn headers(metadata: &HashMap<String, String>) -> HeaderMap {
    let (headers, others) = partition_by_name(metadata, |key, value| {
        let name = match key {
            "" => return None,
            key if TRACE.contains(&key) => key.to_owned(),
            key => format!("{HEADER}-{key}"),
        };
        // Servers trim whitespace around values, and disagree on how to decode non-ASCII bytes.
        let fits = value.trim() == value && value.bytes().all(|byte| (b' '..=b'~').contains(&byte));
        let value = HeaderValue::from_str(value).ok().filter(|_| fits)?;
        Some((HeaderName::from_bytes(name.as_bytes()).ok()?, value))
    });
    let mut headers: HeaderMap = headers.into_iter().collect();
    if !others.is_empty()
        && let Ok(value) = HeaderValue::from_str(&json(others.into_iter()))
    {
        headers.insert(HEADER, value);
    }
    headers
}

type Entry<'a> = (&'a String, &'a String);

/// Partitions `metadata` into the entries that `named` maps to a unique name, and those that have
/// no valid name or collide with another entry.
fn partition_by_name<'a, N: Eq + Hash, V>(
    metadata: &'a HashMap<String, String>,
    named: impl Fn(&str, &str) -> Option<(N, V)>,
) -> (Vec<(N, V)>, Vec<Entry<'a>>) {
    let (mut by_name, mut without) = (HashMap::<N, Vec<(V, Entry<'a>)>>::new(), Vec::new());
    for entry in metadata {
        match named(entry.0, entry.1) {
            Some((name, value)) => by_name.entry(name).or_default().push((value, entry)),
            None => without.push(entry),
        }
    }
    let mut with = Vec::new();
    for (name, mut same) in by_name {
        match (same.pop(), same.is_empty()) {
            (Some((value, _)), true) => with.push((name, value)),
            (last, _) => without.extend(same.into_iter().chain(last).map(|(_, entry)| entry)),
        }
    }
    (with, without)
}

/// Encodes `entries` as an ASCII-only JSON object, sorted by key.
fn json<'a>(entries: impl Iterator<Item = Entry<'a>>) -> String {
    let object: serde_json::Map<String, serde_json::Value> =
        entries.map(|(key, value)| (key.clone(), value.clone().into())).collect();
    let text = serde_json::Value::Object(object).to_string();
    let mut ascii = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            // `serde_json` does not escape DEL and non-ASCII characters, which are not safe in
            // headers.
            '\u{7f}'.. => character.encode_utf16(&mut [0; 2]).iter().for_each(|unit| {
                ascii.push_str(&format!("\\u{unit:04x}"));
            }),
            character => ascii.push(character),
        }
    }
    ascii
}

#[cfg(test)]
mod tests {
    use super::*;

    fn metadata(entries: &[(&str, &str)]) -> HashMap<String, String> {
        entries.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    /// Names that would alter a handler's behaviour if passed without a prefix.
    const HOSTILE: [&str; 9] = [
        "PATH",
        "LD_PRELOAD",
        "BASH_ENV",
        "host",
        "content-length",
        "authorization",
        "connection",
        "transfer-encoding",
        "x-request-id",
    ];

    #[test]
    fn metadata_cannot_set_arbitrary_variables_or_headers() {
        let hostile = metadata(&HOSTILE.map(|name| (name, "mine")));
        let names = variables(&hostile);
        assert!(names.iter().all(|(name, _)| name.starts_with("ROLLCALL_METADATA")), "{names:?}");
        let names = headers(&hostile);
        assert!(names.keys().all(|name| name.as_str().starts_with("x-rollcall-metadata-")), "{names:?}");
        assert_eq!(names.len(), HOSTILE.len());
    }

    #[test]
    fn entries_become_variables_and_trace_context_uses_standard_names() {
        let all = metadata(&[("user-id", "k7"), ("traceparent", "00-1"), ("", "x"), ("nul", "a\0b")]);
        let set: HashMap<_, _> = variables(&all).into_iter().collect();
        let expected = [("ROLLCALL_METADATA_USER_ID", "k7"), ("TRACEPARENT", "00-1")];
        expected.iter().for_each(|(name, value)| assert_eq!(set[*name], *value));
        assert_eq!(set.len(), 3, "{set:?}");
        assert_eq!(
            set["ROLLCALL_METADATA"],
            r#"{"":"x","nul":"a\u0000b","traceparent":"00-1","user-id":"k7"}"#
        );
        assert!(variables(&HashMap::new()).is_empty());
    }

    #[test]
    fn colliding_names_are_passed_only_as_json() {
        let all =
            metadata(&[("user-id", "a"), ("user_id", "b"), ("USER.ID", "c"), ("Room", "d"), ("room", "e")]);
        let set = variables(&all);
        assert_eq!(set.len(), 1, "{set:?}");
        assert!(set[0].1.contains(r#""user-id":"a""#) && set[0].1.contains(r#""user_id":"b""#), "{set:?}");
        let set = headers(&all);
        assert_eq!(set["x-rollcall-metadata"], r#"{"Room":"d","room":"e"}"#);
        assert_eq!(
            (&set["x-rollcall-metadata-user-id"], &set["x-rollcall-metadata-user_id"]),
            (&"a".parse().unwrap(), &"b".parse().unwrap())
        );
    }

    #[test]
    fn entries_invalid_in_headers_are_passed_as_json() {
        let all = metadata(&[
            ("a b", "1"),
            ("line", "x\r\nhost: y"),
            ("ort", "Zürich 🙂"),
            ("pad", " x"),
            ("ok", ""),
        ]);
        let set = headers(&all);
        assert_eq!(set.len(), 2, "{set:?}");
        assert_eq!(
            set["x-rollcall-metadata"],
            r#"{"a b":"1","line":"x\r\nhost: y","ort":"Z\u00fcrich \ud83d\ude42","pad":" x"}"#
        );
    }
}
