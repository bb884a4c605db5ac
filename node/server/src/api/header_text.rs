//! Encodes arbitrary strings as HTTP header names and values. Characters that a header cannot carry
//! are percent-encoded, as is `%` itself.

use std::borrow::Cow;

use http::{HeaderName, HeaderValue};
use percent_encoding::{
    AsciiSet, CONTROLS, NON_ALPHANUMERIC, PercentEncode, percent_decode, utf8_percent_encode,
};

const ENCODED_IN_VALUE: &AsciiSet = &CONTROLS.add(b'%');
/// HTTP strips spaces at the ends of a value, so all spaces of such a value are encoded.
const ENCODED_IN_PADDED_VALUE: &AsciiSet = &ENCODED_IN_VALUE.add(b' ');
const ENCODED_IN_LIST_ITEM: &AsciiSet = &ENCODED_IN_VALUE.add(b',').add(b'=');
const ENCODED_IN_PADDED_LIST_ITEM: &AsciiSet = &ENCODED_IN_LIST_ITEM.add(b' ');
/// Everything but the characters of a token (RFC 9110, section 5.6.2); `%` is encoded, too.
const ENCODED_IN_NAME: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'!')
    .remove(b'#')
    .remove(b'$')
    .remove(b'&')
    .remove(b'\'')
    .remove(b'*')
    .remove(b'+')
    .remove(b'-')
    .remove(b'.')
    .remove(b'^')
    .remove(b'_')
    .remove(b'`')
    .remove(b'|')
    .remove(b'~');

/// Percent-encodes `text` for use in a header value.
pub(super) fn escape(text: &str) -> PercentEncode<'_> {
    utf8_percent_encode(text, if is_padded(text) { ENCODED_IN_PADDED_VALUE } else { ENCODED_IN_VALUE })
}

/// Percent-encodes a name or a value in a `NAME=VALUE,…` list.
pub(super) fn escape_list_item(text: &str) -> PercentEncode<'_> {
    utf8_percent_encode(
        text,
        if is_padded(text) { ENCODED_IN_PADDED_LIST_ITEM } else { ENCODED_IN_LIST_ITEM },
    )
}

fn is_padded(text: &str) -> bool {
    text.starts_with(' ') || text.ends_with(' ')
}

/// Encodes `text` as a header value.
pub(super) fn value(text: &str) -> HeaderValue {
    let encoded: Cow<'_, str> = escape(text).into();
    // Cannot fail: the encoded string has only visible ASCII and spaces.
    HeaderValue::from_str(&encoded).unwrap_or(HeaderValue::from_static(""))
}

/// Encodes `text` as a lowercase header name that starts with `prefix`. Returns `None` if the name
/// is too long.
pub(super) fn name(prefix: &str, text: &str) -> Option<HeaderName> {
    format!("{prefix}{}", utf8_percent_encode(text, ENCODED_IN_NAME)).parse().ok()
}

/// Returns the combined size of an encoded name and value, excluding the name's prefix.
pub(super) fn encoded_len(name: &str, text: &str) -> usize {
    let len = |encoded: PercentEncode<'_>| encoded.map(str::len).sum::<usize>();
    len(utf8_percent_encode(name, ENCODED_IN_NAME)) + len(escape(text))
}

/// Decodes a header name or value. Returns `None` if the result is not UTF-8.
pub(super) fn decode(bytes: &[u8]) -> Option<String> {
    percent_decode(bytes).decode_utf8().ok().map(Cow::into_owned)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn arbitrary_string_round_trips(text in any::<String>()) {
            prop_assert_eq!(decode(value(&text).as_bytes()), Some(text.clone()));
            let name = name("rollcall-meta-", &text).unwrap();
            let len = name.as_str().len() - "rollcall-meta-".len() + value(&text).len();
            prop_assert_eq!(encoded_len(&text, &text), len);
            let read = decode(&name.as_str().as_bytes()["rollcall-meta-".len()..]).unwrap();
            prop_assert_eq!(read, text.to_ascii_lowercase());
        }
    }

    #[test]
    fn only_unsafe_characters_are_escaped() {
        assert_eq!(value("phone-1 (old); q=\"1\""), "phone-1 (old); q=\"1\"");
        assert_eq!(value("a\r\nset-cookie: b"), "a%0D%0Aset-cookie: b");
        assert_eq!(name("x-", "Trace Id").unwrap(), "x-trace%20id");
    }
}
