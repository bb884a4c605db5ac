//! The metadata of calls and replies in HTTP headers, in two forms.
//!
//! `rollcall-meta-NAME: VALUE` is convenient, but HTTP does not preserve the case of header names,
//! and nginx drops request headers with `_`, `.` or `%` in their names. `rollcall-metadata:
//! NAME=VALUE,…` puts the names into a header value, where they arrive unchanged.

use std::{
    collections::{HashMap, HashSet},
    fmt::{self, Display, Formatter},
};

use http::{HeaderMap, HeaderName, header};

use crate::{
    api::header_text,
    calls::{Headers, InvalidField},
    limits::{ENCODED_METADATA_BYTES, METADATA_ENTRIES},
};

/// The prefix of the headers that carry one entry each.
pub(super) const PREFIX: &str = "rollcall-meta-";
/// The header that carries a list of entries.
pub(super) const LIST: &str = "rollcall-metadata";

/// The form in which a caller receives the metadata of its reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MetadataForm {
    HeaderPerEntry,
    List,
}

impl MetadataForm {
    /// Selects the list form if the request has the list header, even an empty one. A caller that
    /// sends that header can also parse it.
    pub(super) fn of_request(headers: &HeaderMap) -> Self {
        let has_list = headers.contains_key(const { HeaderName::from_static(LIST) });
        if has_list { Self::List } else { Self::HeaderPerEntry }
    }

    /// Returns whether the metadata of a reply fits into the headers that common clients accept.
    pub(super) fn fits(self, reply: &Headers) -> bool {
        let entry_bytes = |(name, value)| match self {
            Self::HeaderPerEntry => header_text::encoded_len(name, value),
            Self::List => {
                [name, value].into_iter().flat_map(header_text::escape_list_item).map(str::len).sum()
            }
        };
        reply.metadata().count() <= METADATA_ENTRIES
            && reply.metadata().map(entry_bytes).sum::<usize>() <= ENCODED_METADATA_BYTES
    }
}

/// Formats metadata as the value of the list header.
pub(super) struct List<'a>(pub(super) &'a Headers);

impl Display for List<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        for (name, value) in self.0.metadata() {
            let [name, value] = [name, value].map(header_text::escape_list_item);
            write!(f, "{separator}{name}={value}")?;
            separator = ",";
        }
        Ok(())
    }
}

/// Returns the content type and metadata of a request.
///
/// # Errors
/// Fails if a name or value is not UTF-8, a metadata name is repeated, or the body has a
/// `content-encoding`.
pub(super) fn read_headers(headers: &HeaderMap) -> Result<Headers, InvalidField> {
    let text = |field, bytes: &[u8]| {
        std::str::from_utf8(bytes).map(str::to_owned).map_err(|_| InvalidField::new(field, "is not UTF-8"))
    };
    if headers.get(header::CONTENT_ENCODING).is_some_and(|coding| coding != "identity") {
        return Err(InvalidField::new(
            "content_type",
            "`content-encoding` must be identity, because the header is not forwarded to the device",
        ));
    }
    let content_type = headers.get(header::CONTENT_TYPE).map(|kind| text("content_type", kind.as_bytes()));
    Ok(Headers::new(content_type.transpose()?.unwrap_or_default(), read(headers)?))
}

/// Reads the metadata of a request. A list entry replaces the `rollcall-meta-` header of the same
/// name, compared case-insensitively. The clients of 0.3.0 send both forms.
///
/// # Errors
///
/// Fails if an entry is malformed, is not UTF-8, or is repeated within one form.
fn read(headers: &HeaderMap) -> Result<HashMap<String, String>, InvalidField> {
    let mut metadata = HashMap::new();
    let lists = headers.get_all(const { HeaderName::from_static(LIST) }).into_iter();
    let entries = lists.flat_map(|list| list.as_bytes().split(|byte| *byte == b',')).map(<[u8]>::trim_ascii);
    for entry in entries.filter(|entry| !entry.is_empty()) {
        let Some(equals) = entry.iter().position(|byte| *byte == b'=') else {
            let problem = format!(
                "`{}` in the header `{LIST}` is not NAME=VALUE: write a comma in a value as %2C",
                entry.escape_ascii()
            );
            return Err(InvalidField::new("metadata", problem));
        };
        let name = decode(entry[..equals].trim_ascii())?;
        insert(&mut metadata, name, decode(entry[equals + 1..].trim_ascii())?)?;
    }
    let listed: HashSet<String> = metadata.keys().map(|name| name.to_lowercase()).collect();
    for (name, value) in headers {
        let Some(name) = name.as_str().strip_prefix(PREFIX) else { continue };
        let name = decode(name.as_bytes())?;
        if listed.is_empty() || !listed.contains(&name.to_lowercase()) {
            insert(&mut metadata, name, decode(value.as_bytes())?)?;
        }
    }
    Ok(metadata)
}

fn decode(text: &[u8]) -> Result<String, InvalidField> {
    header_text::decode(text).ok_or_else(|| InvalidField::new("metadata", "is not UTF-8"))
}

fn insert(metadata: &mut HashMap<String, String>, name: String, value: String) -> Result<(), InvalidField> {
    if metadata.contains_key(&name) {
        return Err(InvalidField::new("metadata", format!("`{name}` appears more than once")));
    }
    metadata.insert(name, value);
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::scaling::assert_linear;

    fn headers(lines: &[(&str, &str)]) -> HeaderMap {
        lines.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
    }

    proptest! {
        #[test]
        fn list_round_trips_arbitrary_names_and_values(
            metadata in prop::collection::hash_map("[ ,=%+aA_.ö\\x00]{0,6}", any::<String>(), 0..5),
        ) {
            let list = List(&Headers::new(String::new(), metadata.clone())).to_string();
            prop_assert_eq!(read(&headers(&[(LIST, list.trim())])).unwrap(), metadata);
        }
    }

    #[test]
    fn list_entry_overrides_legacy_header() {
        let metadata = read(&headers(&[
            (LIST, "userId=7 , %C3%96l=1+1"),
            (LIST, "app.version=a=b"),
            ("rollcall-meta-userid", "7"),
            ("rollcall-meta-%c3%b6l", "1+1"),
            ("Rollcall-Meta-Site", "hz1"),
        ]));
        let expected = [("app.version", "a=b"), ("site", "hz1"), ("userId", "7"), ("Öl", "1+1")];
        let expected = expected.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(BTreeMap::from_iter(metadata.unwrap()), expected.into());
    }

    #[test]
    fn malformed_list_is_refused() {
        for (list, problem) in [("a=1,2", "%2C"), ("a=1,a=2", "more than once"), ("a=%ff", "UTF-8")] {
            let error = read(&headers(&[(LIST, list)])).unwrap_err().to_string();
            assert!(error.contains(problem), "{list}: {error}");
        }
    }

    #[test]
    fn metadata_headers_carry_arbitrary_strings() {
        let mut headers = HeaderMap::new();
        headers.insert("content-type", "text/plain; charset=utf-8".parse().unwrap());
        headers.insert("rollcall-meta-order", header_text::value("50 % für Zoë"));
        headers.insert("rollcall-node", "not metadata".parse().unwrap());
        let read = read_headers(&headers).unwrap();
        assert_eq!(read.content_type(), "text/plain; charset=utf-8");
        assert_eq!(read.metadata().collect::<Vec<_>>(), [("order", "50 % für Zoë")]);
        headers.append("rollcall-meta-order", "again".parse().unwrap());
        assert!(read_headers(&headers).is_err());
        let compressed = HeaderMap::from_iter([(header::CONTENT_ENCODING, "gzip".parse().unwrap())]);
        assert!(read_headers(&compressed).is_err());
    }

    #[test]
    fn reading_takes_linear_work() {
        let both_forms = |count| {
            let entry = |n| headers(&[(LIST, &format!("Name{n}=1")), (&format!("{PREFIX}other{n}"), "1")]);
            (0..count).flat_map(entry).map(|(name, value)| (name.unwrap(), value)).collect::<HeaderMap>()
        };
        assert_linear("metadata headers", 200, both_forms, |headers| drop(read(headers).unwrap()));
    }
}
