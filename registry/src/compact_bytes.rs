//! Detaches long-lived byte slices from the buffer in which they were received.

use bytes::Bytes;

/// Slices longer than this are not copied, because they occupy much of their buffer anyway.
/// Transports read into buffers of 8 to 64 KiB, and a slice keeps its whole buffer alive.
const COPY_LIMIT: usize = 16 * 1024;

/// Copies a short slice, so that a few stored bytes do not keep a whole read buffer alive.
pub fn compact_bytes(bytes: Bytes) -> Bytes {
    if bytes.len() > COPY_LIMIT { bytes } else { Bytes::copy_from_slice(&bytes) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_short_slices_are_copied_out_of_buffer() {
        let buffer = Bytes::from(vec![7; 2 * COPY_LIMIT]);
        let few = compact_bytes(buffer.slice(..100));
        assert!(buffer.is_unique());
        assert_eq!(few, buffer[..100]);
        let many = compact_bytes(buffer.slice(1..));
        assert!(!buffer.is_unique());
        assert_eq!(many, buffer[1..]);
    }
}
