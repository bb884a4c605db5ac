//! Converts bytes to text without loss: input is decoded exactly, escaped visibly, or refused.

use std::{borrow::Cow, fmt::Write, iter};

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};
use percent_encoding::percent_decode;
use thiserror::Error;

/// Why bytes cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub(super) enum CharsetError {
    #[error("the charset {0:?} is not supported: use UTF-8")]
    Unsupported(String),
    #[error("the text is not valid {0}: send UTF-8, or name the body's charset in `content-type`")]
    Malformed(&'static str),
}

/// The `charset` parameter of a content type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Charset {
    /// ISO-8859-1 proper. `encoding_rs` follows browsers and reads this label as windows-1252.
    Latin1,
    /// UTF-16 without a declared byte order.
    Utf16,
    Other(&'static Encoding),
}

impl Charset {
    /// Returns UTF-8, the default charset.
    pub(super) fn utf8() -> Self {
        Self::Other(UTF_8)
    }

    /// The charset that `content_type` declares, or UTF-8.
    pub(super) fn of(content_type: &str) -> Result<Self, CharsetError> {
        let mut parameters = content_type.split(';').filter_map(|parameter| parameter.split_once('='));
        let label = parameters.find(|(name, _)| name.trim().eq_ignore_ascii_case("charset"));
        let label = label.map_or("", |(_, label)| label.trim().trim_matches(['"', '\'']));
        Ok(match label.to_ascii_lowercase().as_str() {
            "" | "ascii" | "us-ascii" => Self::utf8(),
            "utf-16" | "utf16" => Self::Utf16,
            "latin-1" => Self::Latin1,
            label => match Encoding::for_label_no_replacement(label.as_bytes()) {
                Some(encoding) if encoding == WINDOWS_1252 && !label.ends_with("1252") => Self::Latin1,
                Some(encoding) => Self::Other(encoding),
                None => return Err(CharsetError::Unsupported(label.chars().take(40).collect())),
            },
        })
    }

    /// True if ASCII characters are encoded as ASCII bytes, which percent-encoding requires.
    pub(super) fn is_ascii_compatible(self) -> bool {
        match self {
            Self::Latin1 => true,
            Self::Utf16 => false,
            Self::Other(encoding) => encoding.is_ascii_compatible(),
        }
    }

    /// Decodes a whole body. A byte-order mark takes precedence over the declared charset, and is
    /// removed.
    pub(super) fn decode(self, bytes: &[u8]) -> Result<Cow<'_, str>, CharsetError> {
        match Encoding::for_bom(bytes) {
            Some((encoding, mark)) => Self::Other(encoding).decode_exactly(&bytes[mark..]),
            None => self.decode_exactly(bytes),
        }
    }

    /// Chooses the charset for decoding all percent-escapes in a form.
    ///
    /// Sekiro decodes them as UTF-8 regardless of the declared charset, and some HTTP libraries
    /// declare a charset for a form that is already escaped. UTF-8 is therefore chosen if the
    /// escapes are valid UTF-8. The exception is a form that declares a multi-byte charset and has
    /// no UTF-8 sequence longer than two bytes, because many GBK characters are also valid two-byte
    /// UTF-8.
    pub(super) fn for_escapes_in(self, form: &str) -> Self {
        if self == Self::utf8() {
            return self;
        }
        let ascii: Vec<u8> = form.bytes().map(|byte| if byte.is_ascii() { byte } else { b' ' }).collect();
        let is_multi_byte = matches!(self, Self::Other(encoding) if !encoding.is_single_byte());
        match percent_decode(&ascii).decode_utf8() {
            Ok(text) if !is_multi_byte || text.chars().any(|c| c.len_utf8() > 2) => Self::utf8(),
            _ => self,
        }
    }

    /// Decodes bytes without regard to a byte-order mark.
    pub(super) fn decode_exactly(self, bytes: &[u8]) -> Result<Cow<'_, str>, CharsetError> {
        let encoding = match self {
            Self::Latin1 => return Ok(encoding_rs::mem::decode_latin1(bytes)),
            // Infer the byte order: JSON starts with an ASCII character, whose high byte is 0.
            Self::Utf16 if bytes.first() == Some(&0) => UTF_16BE,
            Self::Utf16 => UTF_16LE,
            Self::Other(encoding) => encoding,
        };
        encoding
            .decode_without_bom_handling_and_without_replacement(bytes)
            .ok_or(CharsetError::Malformed(encoding.name()))
    }
}

/// Decodes UTF-8 and writes invalid bytes as `\xNN`, for names and messages that must be accepted
/// even if they are malformed.
pub(super) fn escape_invalid(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    text
}

/// Decodes UTF-8 that may contain UTF-16 surrogates as three-byte sequences (WTF-8 or CESU-8).
///
/// A surrogate pair is joined into one character, and a lone surrogate becomes the JSON escape
/// `\udXXX`. Returns `None` for any other invalid byte.
pub(super) fn from_wtf8(mut bytes: &[u8]) -> Option<String> {
    let mut text = String::with_capacity(bytes.len());
    loop {
        let valid = bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid());
        text.push_str(valid);
        bytes = &bytes[valid.len()..];
        if bytes.is_empty() {
            return Some(text);
        }
        let remaining = bytes.len();
        let surrogates = iter::from_fn(|| {
            let [0xED, high @ 0xA0..=0xBF, low @ 0x80..=0xBF, rest @ ..] = bytes else { return None };
            bytes = rest;
            Some(0xD000 | (u16::from(high & 0x3F) << 6) | u16::from(low & 0x3F))
        });
        for decoded in char::decode_utf16(surrogates) {
            match decoded {
                Ok(character) => text.push(character),
                Err(lone) => write!(text, "\\u{:04x}", lone.unpaired_surrogate()).ok()?,
            }
        }
        if bytes.len() == remaining {
            return None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scaling::assert_linear;

    fn decode(label: &str, bytes: &[u8]) -> Result<String, CharsetError> {
        Ok(Charset::of(&format!("application/json; {label}"))?.decode(bytes)?.into_owned())
    }

    #[test]
    fn the_declared_charset_is_honoured() {
        for (label, bytes, text) in [
            ("", "中".as_bytes(), "中"),
            ("charset=utf8;", b"\xef\xbb\xbf{}", "{}"),
            ("x=y; Charset=\"GBK\"", b"\xd6\xd0\xce\xc4", "中文"),
            ("charset=gb2312", b"\xd2\xbb", "一"),
            ("charset=ISO-8859-1", b"caf\xe9\x80", "café\u{80}"),
            ("charset=latin1", b"\xc3\xa9", "Ã©"),
            ("charset=windows-1252", b"\x80", "€"),
            ("charset=UTF-16", b"\0{\x4e\x2d", "{中"),
            ("charset=UTF-16", b"{\0\x2d\x4e", "{中"),
            ("", b"\xff\xfe{\0", "{"),
        ] {
            assert_eq!(decode(label, bytes).as_deref(), Ok(text), "{label}");
        }
    }

    #[test]
    fn undecodable_bytes_are_refused() {
        assert_eq!(decode("", b"caf\xe9"), Err(CharsetError::Malformed("UTF-8")));
        assert_eq!(decode("charset=us-ascii", b"\xe9"), Err(CharsetError::Malformed("UTF-8")));
        assert_eq!(decode("charset=gbk", b"\xd6"), Err(CharsetError::Malformed("GBK")));
        assert_eq!(decode("charset=utf-16be", b"\xd8\x3d"), Err(CharsetError::Malformed("UTF-16BE")));
        assert_eq!(decode("charset=utf-7", b"a"), Err(CharsetError::Unsupported("utf-7".to_owned())));
    }

    #[test]
    fn surrogates_are_joined_or_escaped() {
        assert_eq!(from_wtf8(b"a\xed\xa0\xbd\xed\xb8\x80z").as_deref(), Some("a😀z"));
        assert_eq!(from_wtf8(b"\xed\xb8\x80\xed\xa0\xbdz").as_deref(), Some(r"\ude00\ud83dz"));
        assert_eq!(from_wtf8(b"a\xff"), None);
        assert_eq!(escape_invalid(b"\xd6\xd0 \xe4\xb8\xad"), r"\xd6\xd0 中");
    }

    #[test]
    fn decoding_is_linear() {
        let repeated = |bytes: &'static [u8]| move |count: usize| bytes.repeat(count);
        assert_linear("GBK", 2_000, repeated(b"a\xd6\xd0"), |bytes| {
            decode("charset=gbk", bytes).unwrap();
        });
        assert_linear("WTF-8", 2_000, repeated(b"a\xed\xa0\xbd"), |bytes| drop(from_wtf8(bytes).unwrap()));
        assert_linear("escapes", 2_000, repeated(b"a\xff"), |bytes| drop(escape_invalid(bytes)));
    }
}
