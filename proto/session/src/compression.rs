//! Compression of replies, from the device to the caller.
//!
//! A caller sets `accept_gzip` on its call. A device that compresses the reply marks it with a
//! metadata entry, which nodes of every version pass on together with the payload.

use std::{
    collections::HashMap,
    io::{self, Read, Write},
};

use bytes::Bytes;
use flate2::{Compression, bufread::MultiGzDecoder, write::GzEncoder};

use crate::limits::{METADATA_ENTRIES, MIN_COMPRESSED_BYTES};

/// The metadata key that marks a compressed reply.
pub const CONTENT_ENCODING: &str = "rollcall-content-encoding";
/// The value of [`CONTENT_ENCODING`].
pub const GZIP: &str = "gzip";

/// The gzip level. Higher levels take several times as long and save only a few percent on JSON.
const LEVEL: Compression = Compression::new(3);

/// Returns true if a reply is likely to be text and is large enough to be worth compressing.
#[inline]
pub fn is_compressible(payload: &[u8], content_type: &str, metadata: &HashMap<String, String>) -> bool {
    payload.len() >= MIN_COMPRESSED_BYTES
        && is_text(payload, content_type)
        && metadata.len() < METADATA_ENTRIES
        && !metadata.contains_key(CONTENT_ENCODING)
}

fn is_text(payload: &[u8], content_type: &str) -> bool {
    if content_type.is_empty() {
        return matches!(payload.first(), Some(b'{' | b'['));
    }
    let content_type = content_type.to_ascii_lowercase();
    content_type.starts_with("text/")
        || ["json", "xml", "javascript"].iter().any(|format| content_type.contains(format))
}

/// Compresses `payload`. Returns `None` if that saves less than a tenth.
pub fn compress(payload: &[u8]) -> Option<Bytes> {
    let mut encoder = GzEncoder::new(Vec::new(), LEVEL);
    encoder.write_all(payload).ok()?;
    let compressed = encoder.finish().ok()?;
    (compressed.len() <= payload.len() - payload.len() / 10).then(|| compressed.into())
}

/// Decompresses `payload`.
///
/// # Errors
///
/// Fails if `payload` is not valid gzip, or with [`io::ErrorKind::FileTooLarge`] if it expands to
/// more than `max_bytes`.
pub fn decompress(payload: &[u8], max_bytes: usize) -> io::Result<Bytes> {
    let mut expanded = Vec::new();
    MultiGzDecoder::new(payload).take((max_bytes as u64).saturating_add(1)).read_to_end(&mut expanded)?;
    if expanded.len() > max_bytes {
        let message = format!("it expands to more than {max_bytes} bytes");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
    }
    Ok(expanded.into())
}

#[cfg(test)]
mod tests {
    use sha2::{Digest, Sha256};

    use super::*;

    #[test]
    fn only_large_text_is_compressible() {
        let none = HashMap::new();
        let (text, json) = ([b'a'; MIN_COMPRESSED_BYTES], [b'['; MIN_COMPRESSED_BYTES]);
        for content_type in ["text/csv", "Application/JSON; charset=utf-8", "image/svg+xml"] {
            assert!(is_compressible(&text, content_type, &none), "{content_type}");
            assert!(!is_compressible(&text[1..], content_type, &none), "{content_type}");
        }
        assert!(is_compressible(&json, "", &none));
        assert!(!is_compressible(&text, "", &none) && !is_compressible(&json, "image/jpeg", &none));
    }

    #[test]
    fn reply_needs_room_for_the_marker() {
        let json = [b'['; MIN_COMPRESSED_BYTES];
        let full = (0..METADATA_ENTRIES).map(|number| (number.to_string(), String::new())).collect();
        let marked = HashMap::from([(CONTENT_ENCODING.to_owned(), GZIP.to_owned())]);
        assert!(!is_compressible(&json, "", &full) && !is_compressible(&json, "", &marked));
    }

    #[test]
    fn random_bytes_stay_uncompressed() {
        let random: Vec<u8> = (0..100_u8).flat_map(|number| Sha256::digest([number])).collect();
        assert_eq!(compress(&random), None);
    }

    #[test]
    fn decompression_is_bounded_and_detects_truncation() {
        let text = b"rollcall ".repeat(1_000);
        let compressed = compress(&text).expect("repeated text should compress");
        assert_eq!(decompress(&compressed, text.len()).expect("the limit is inclusive"), text);
        let too_large = decompress(&compressed, text.len() - 1).expect_err("the limit should apply");
        assert_eq!(too_large.kind(), io::ErrorKind::FileTooLarge);
        assert!(decompress(&compressed[..compressed.len() - 1], text.len()).is_err());
    }
}
