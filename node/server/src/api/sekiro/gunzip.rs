//! Decompresses gzip within a size limit.
//!
//! The last four bytes of gzip data declare the decompressed size. Decompression stops at that
//! size, so its cost is known in advance even if the declared size is wrong.

use std::io::Read;

use flate2::bufread::GzDecoder;
use thiserror::Error;

/// Why data was not decompressed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub(super) enum GunzipError {
    #[error("the gzip data is truncated or expands to more than {0} bytes (see `max_payload`)")]
    TooLarge(usize),
    #[error("the gzip data is invalid: {0}")]
    Invalid(String),
}

/// An upper bound for the number of bytes that [`decompress`] reads or writes.
pub(super) fn cost(data: &[u8]) -> usize {
    declared_size(data).max(data.len())
}

/// Decompresses one gzip member of at most `limit` bytes.
pub(super) fn decompress(data: &[u8], limit: usize) -> Result<Vec<u8>, GunzipError> {
    let size = declared_size(data);
    let mut decoder = GzDecoder::new(data);
    if size > limit && decoder.header().is_some() {
        return Err(GunzipError::TooLarge(limit));
    }
    let mut output = Vec::new();
    // Read one byte beyond the declared size, which makes the decoder verify the checksum.
    let read = decoder.by_ref().take(size.min(limit) as u64 + 1).read_to_end(&mut output);
    read.map_err(|error| GunzipError::Invalid(error.to_string()))?;
    if output.len() != size || !decoder.into_inner().is_empty() {
        return Err(GunzipError::Invalid("expected a single member of the declared size".to_owned()));
    }
    Ok(output)
}

fn declared_size(data: &[u8]) -> usize {
    data.last_chunk().map_or(0, |size| u32::from_le_bytes(*size) as usize)
}

#[cfg(test)]
pub(super) mod tests {
    use std::io::Write;

    use flate2::{Compression, write::GzEncoder};

    use super::*;
    use crate::scaling::assert_linear;

    pub(in crate::api::sekiro) fn gzip(data: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(data).unwrap();
        encoder.finish().unwrap()
    }

    #[test]
    fn limit_applies_to_decompressed_size() {
        assert_eq!(decompress(&gzip(&[7; 1024]), 1024), Ok(vec![7; 1024]));
        assert_eq!(decompress(&gzip(&[7; 1025]), 1024), Err(GunzipError::TooLarge(1024)));
    }

    #[test]
    fn bomb_declaring_small_size_is_not_expanded() {
        let mut bomb = gzip(&vec![0; 1 << 20]);
        *bomb.last_chunk_mut().unwrap() = 10_u32.to_le_bytes();
        assert_eq!(cost(&bomb), bomb.len());
        let peak = allocation_counter::measure(|| assert!(decompress(&bomb, 1 << 24).is_err())).bytes_max;
        assert!(peak < 128 * 1024, "peak allocation too large: {peak} bytes");
    }

    #[test]
    fn extra_members_and_non_gzip_input_are_refused() {
        for data in [[gzip(b"one"), gzip(b"two")].concat(), b"plain text".to_vec(), Vec::new()] {
            assert!(matches!(decompress(&data, 1024), Err(GunzipError::Invalid(_))), "{data:?}");
        }
    }

    #[test]
    fn decompression_is_linear() {
        let make = |count: usize| gzip(&b"0123456789".repeat(count));
        assert_linear("gzip", 2_000, make, |data| drop(decompress(data, 1 << 24).unwrap()));
    }
}
