//! Buffers messages that carry flags: compressed gRPC messages and the messages of Connect streams.
//!
//! Plain gRPC streams use `MessageReader`, which avoids the copy.

use bytes::{Buf, Bytes, BytesMut};
use rollcall_proto::grpc_messages::{PREFIX_BYTES, Prefix};

/// The flag of a compressed message.
pub(crate) const COMPRESSED: u8 = 1;
/// The flag of the last message in a Connect response stream.
pub(crate) const END: u8 = 2;

/// Returns `message` with its prefix.
pub(crate) fn frame(flags: u8, message: &[u8]) -> Bytes {
    [&Prefix { flags, length: message.len() }.encode()[..], message].concat().into()
}

/// Splits a body into messages.
#[derive(Debug, Default)]
pub(crate) struct Frames(BytesMut);

impl Frames {
    pub(crate) fn push(&mut self, data: &[u8]) {
        self.0.extend_from_slice(data);
    }

    /// Returns the flags and the next message, or `None` until it is complete.
    ///
    /// # Errors
    /// Returns the length of a message that exceeds `max_bytes`.
    pub(crate) fn next(&mut self, max_bytes: usize) -> Result<Option<(u8, Bytes)>, usize> {
        let Some(Prefix { flags, length }) = Prefix::parse(&self.0) else { return Ok(None) };
        if length > max_bytes {
            return Err(length);
        }
        if self.0.len() < PREFIX_BYTES + length {
            return Ok(None);
        }
        self.0.advance(PREFIX_BYTES);
        let message = self.0.split_to(length).freeze();
        // Free the buffer, so that an idle stream does not retain the memory of its largest
        // message.
        if self.0.is_empty() {
            self.0 = BytesMut::new();
        }
        Ok(Some((flags, message)))
    }

    /// Returns the number of buffered bytes.
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_decoded_for_any_chunk_size() {
        let sent = [&b"one"[..], b"", b"three"];
        let wire: Vec<u8> = sent.iter().flat_map(|message| frame(END, message)).collect();
        for piece in 1..wire.len() {
            let (mut frames, mut found) = (Frames::default(), Vec::new());
            for data in wire.chunks(piece) {
                frames.push(data);
                while let Some((flags, message)) = frames.next(5).unwrap() {
                    assert_eq!(flags, END);
                    found.push(message);
                }
            }
            assert_eq!((found.as_slice(), frames.len()), (&sent.map(Bytes::from_static)[..], 0));
        }
    }

    #[test]
    fn oversized_message_is_detected_from_prefix() {
        let mut frames = Frames::default();
        frames.push(&frame(0, b"123456")[..PREFIX_BYTES]);
        assert_eq!(frames.next(5), Err(6));
        assert_eq!(frames.next(6), Ok(None));
    }

    #[test]
    fn many_messages_and_many_parts_take_linear_work() {
        let wire = |size| [frame(0, b"").repeat(size), frame(0, &vec![7; size * 8]).to_vec()];
        crate::scaling::assert_linear("frames", 1_000, wire, |[small_messages, large_message]| {
            let mut frames = Frames::default();
            for part in std::iter::once(&small_messages[..]).chain(large_message.chunks(8)) {
                frames.push(part);
                while frames.next(usize::MAX).unwrap().is_some() {}
            }
        });
    }
}
