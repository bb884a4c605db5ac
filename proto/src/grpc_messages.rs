//! gRPC message framing, for endpoints that read and write HTTP bodies directly.
//!
//! A body is a sequence of length-prefixed messages, split into pieces (HTTP/2 data frames) at
//! arbitrary positions. Handling the framing here allows many small messages to share one piece,
//! and large payloads to be sent without copying.

use std::{collections::VecDeque, fmt};

use bytes::{Buf, Bytes, BytesMut};

/// The size of a message's prefix: one byte of flags and a four-byte length.
pub const PREFIX_BYTES: usize = 5;
/// Payloads below this size are copied, which is cheaper than sending them as a separate piece.
const COPIED_BYTES: usize = 4 * 1024;

/// The prefix of a message, in gRPC and Connect streams alike.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Prefix {
    /// 0 for a plain message.
    pub flags: u8,
    /// The length of the message, without the prefix.
    pub length: usize,
}

impl Prefix {
    /// Reads the prefix at the start of `bytes`, or returns `None` if it is incomplete.
    #[inline]
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let [flags, length @ ..] = *bytes.first_chunk::<PREFIX_BYTES>()?;
        Some(Self { flags, length: u32::from_be_bytes(length) as usize })
    }

    /// Returns the encoded prefix.
    #[inline]
    pub fn encode(self) -> [u8; PREFIX_BYTES] {
        let mut prefix = [self.flags; PREFIX_BYTES];
        prefix[1..].copy_from_slice(&u32::try_from(self.length).unwrap_or(u32::MAX).to_be_bytes());
        prefix
    }
}

/// Returns the prefix of a plain message of `length` bytes.
pub fn prefix(length: usize) -> [u8; PREFIX_BYTES] {
    Prefix { flags: 0, length }.encode()
}

/// Tracks the message boundaries in a body without buffering its messages.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MessageScanner {
    prefix: [u8; PREFIX_BYTES],
    /// How many bytes of `prefix` have arrived.
    filled: u8,
    /// How many bytes of the message are missing, once the prefix is complete.
    missing: u32,
}

impl MessageScanner {
    /// Consumes `data` up to the end of the current message. Returns true if that end was reached.
    #[inline]
    pub fn advance(&mut self, data: &mut &[u8]) -> bool {
        if self.missing == 0 {
            while let Some(slot) = self.prefix.get_mut(usize::from(self.filled)) {
                let Some(byte) = data.split_off_first() else { return false };
                *slot = *byte;
                self.filled += 1;
            }
            self.missing = Prefix::parse(&self.prefix).map_or(0, |prefix| prefix.length as u32);
        }
        let taken = data.len().min(self.missing as usize);
        *data = &data[taken..];
        self.missing -= taken as u32;
        if self.missing == 0 {
            self.filled = 0;
        }
        self.missing == 0
    }

    /// Consumes all of `data` and returns how many messages it completes.
    pub fn count(&mut self, mut data: &[u8]) -> u64 {
        let mut complete = 0;
        while !data.is_empty() {
            complete += u64::from(self.advance(&mut data));
        }
        complete
    }

    /// Returns how many bytes of the current message are missing, or 0 before its prefix is complete.
    pub fn missing(&self) -> usize {
        self.missing as usize
    }
}

/// A framing error, after which the rest of the body cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InvalidMessage {
    /// A message is compressed, but no compression was negotiated.
    Compressed,
    /// A message exceeds the size limit. The value is its length in bytes.
    TooLong(usize),
}

impl fmt::Display for InvalidMessage {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Compressed => to.write_str("received a compressed message without a negotiated encoding"),
            Self::TooLong(bytes) => write!(to, "a message of {bytes} bytes exceeds the size limit"),
        }
    }
}

impl std::error::Error for InvalidMessage {}

/// Extracts messages from a body that arrives in pieces.
#[derive(Debug)]
pub struct MessageReader {
    /// The unread part of the latest piece.
    piece: Bytes,
    /// A partial message from earlier pieces, including its prefix.
    begun: BytesMut,
    /// The maximum message size.
    max_bytes: usize,
}

impl MessageReader {
    /// Creates a reader that accepts messages of up to `max_bytes` bytes.
    pub fn new(max_bytes: usize) -> Self {
        Self { piece: Bytes::new(), begun: BytesMut::new(), max_bytes }
    }

    /// Adds the next piece. Call this only after [`Self::next_message`] has returned `None`.
    pub fn push(&mut self, piece: Bytes) {
        debug_assert!(self.piece.is_empty(), "the previous piece has unread messages");
        self.piece = piece;
    }

    /// Returns the next message, or `None` if another piece is needed. A message that lies within
    /// one piece is returned without copying.
    ///
    /// # Errors
    ///
    /// Fails if the message is compressed or too long.
    pub fn next_message(&mut self) -> Result<Option<Bytes>, InvalidMessage> {
        if self.piece.is_empty() {
            return Ok(None);
        }
        if !self.begun.is_empty() {
            return self.complete();
        }
        let length = self.length_of(&self.piece)?;
        if let Some(length) = length
            && self.piece.len() - PREFIX_BYTES >= length
        {
            self.piece.advance(PREFIX_BYTES);
            let message = self.piece.split_to(length);
            self.release_piece();
            return Ok(Some(message));
        }
        self.begun.reserve(PREFIX_BYTES + length.unwrap_or_default());
        self.fill(usize::MAX);
        Ok(None)
    }

    /// Returns true if no bytes are buffered. At the end of a body, false means that the last
    /// message was truncated.
    pub fn is_empty(&self) -> bool {
        self.piece.is_empty() && self.begun.is_empty()
    }

    /// Continues the partial message, and returns it if it is complete.
    fn complete(&mut self) -> Result<Option<Bytes>, InvalidMessage> {
        self.fill(PREFIX_BYTES);
        let Some(length) = self.length_of(&self.begun)? else { return Ok(None) };
        let whole = PREFIX_BYTES + length;
        self.begun.reserve(whole.saturating_sub(self.begun.len()));
        self.fill(whole);
        if self.begun.len() < whole {
            return Ok(None);
        }
        let mut message = std::mem::take(&mut self.begun).freeze();
        message.advance(PREFIX_BYTES);
        Ok(Some(message))
    }

    /// Moves bytes from `piece` to `begun` until `begun` has `bytes` bytes or `piece` is empty.
    fn fill(&mut self, bytes: usize) {
        let missing = bytes.saturating_sub(self.begun.len()).min(self.piece.len());
        self.begun.extend_from_slice(&self.piece[..missing]);
        self.piece.advance(missing);
        self.release_piece();
    }

    /// Drops an exhausted piece, because even an empty slice keeps its whole allocation alive.
    fn release_piece(&mut self) {
        if self.piece.is_empty() {
            self.piece = Bytes::new();
        }
    }

    /// Returns the length of the message at the start of `begun`, or `None` if its prefix is
    /// incomplete.
    fn length_of(&self, begun: &[u8]) -> Result<Option<usize>, InvalidMessage> {
        let Some(Prefix { flags, length }) = Prefix::parse(begun) else { return Ok(None) };
        match flags {
            0 if length <= self.max_bytes => Ok(Some(length)),
            0 => Err(InvalidMessage::TooLong(length)),
            _ => Err(InvalidMessage::Compressed),
        }
    }
}

/// Frames messages and batches them into the pieces of a body.
#[derive(Debug, Default)]
pub struct MessageWriter {
    /// Completed pieces.
    ready: VecDeque<Bytes>,
    /// The piece being filled, which follows those in `ready`.
    piece: Vec<u8>,
    /// The total number of buffered bytes.
    len: usize,
    /// The size of the last piece taken, used to preallocate the next one.
    expected: usize,
}

impl MessageWriter {
    /// Adds a message that consists of the bytes that `write` appends, followed by the payload that
    /// it returns. A large payload is not copied.
    pub fn push(&mut self, write: impl FnOnce(&mut Vec<u8>) -> Bytes) {
        if self.piece.is_empty() {
            self.piece.reserve(self.expected.next_power_of_two());
        }
        let start = self.piece.len();
        self.piece.resize(start + PREFIX_BYTES, 0);
        let payload = write(&mut self.piece);
        let head = self.piece.len() - start;
        self.piece[start..start + PREFIX_BYTES].copy_from_slice(&prefix(head - PREFIX_BYTES + payload.len()));
        self.len += head + payload.len();
        if payload.len() < COPIED_BYTES {
            self.piece.extend_from_slice(&payload);
        } else {
            self.ready.extend([std::mem::take(&mut self.piece).into(), payload]);
        }
    }

    /// Returns the number of buffered bytes.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns true if no bytes are buffered.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Removes and returns the next piece. An empty writer holds no allocation.
    pub fn take(&mut self) -> Option<Bytes> {
        let piece = match self.ready.pop_front() {
            Some(piece) => piece,
            None if self.piece.is_empty() => return None,
            None => {
                self.expected = self.piece.len();
                std::mem::take(&mut self.piece).into()
            }
        };
        self.len -= piece.len();
        if self.len == 0 {
            self.ready = VecDeque::new();
        }
        Some(piece)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a body with one message per payload, each preceded by a one-byte head.
    fn body(payloads: &[Bytes]) -> Vec<Bytes> {
        let mut writer = MessageWriter::default();
        for payload in payloads {
            writer.push(|into| {
                into.push(7);
                payload.clone()
            });
        }
        let len = writer.len();
        let pieces: Vec<Bytes> = std::iter::from_fn(|| writer.take()).collect();
        assert_eq!((pieces.iter().map(Bytes::len).sum::<usize>(), writer.len()), (len, 0));
        pieces
    }

    fn payloads() -> [Bytes; 4] {
        [0, 300, COPIED_BYTES, 2].map(|length| vec![length as u8; length].into())
    }

    #[test]
    fn reader_reassembles_messages_from_any_split() {
        let (payloads, wire) = (payloads(), body(&payloads()).concat());
        for piece in [1, 2, 4, 5, 6, 7, 300, 4_000, wire.len()] {
            let (mut reader, mut found) = (MessageReader::new(COPIED_BYTES + 1), Vec::new());
            for data in wire.chunks(piece) {
                reader.push(Bytes::copy_from_slice(data));
                while let Some(message) = reader.next_message().expect("gRPC framing should be valid") {
                    assert_eq!(message[0], 7);
                    found.push(message.slice(1..));
                }
            }
            assert_eq!(found, payloads, "wrong messages with {piece}-byte pieces");
            assert!(reader.is_empty());
        }
    }

    #[test]
    fn scanner_counts_messages_from_any_split() {
        let lengths = [0, 1, 0, 300, 70_000];
        let message = |length| [&Prefix { flags: 1, length }.encode()[..], &vec![7; length]].concat();
        let body = lengths.map(message).concat();
        for piece in [1, 3, 5, 6, 299, body.len()] {
            let mut scanner = MessageScanner::default();
            let counted: u64 = body.chunks(piece).map(|data| scanner.count(data)).sum();
            assert_eq!(counted, 5, "wrong count with {piece}-byte pieces");
        }
        let mut scanner = MessageScanner::default();
        assert_eq!(scanner.count(&body[..body.len() - 3]), 4);
        assert_eq!(scanner.missing(), 3);
    }

    #[test]
    fn large_payload_is_separate_piece_and_not_copied() {
        let payloads = payloads();
        let pieces = body(&payloads);
        assert_eq!(pieces.len(), 3);
        assert_eq!(pieces[1].as_ptr(), payloads[2].as_ptr());
    }

    #[test]
    fn oversized_or_compressed_message_is_rejected_by_prefix() {
        let read = |prefix: [u8; 5]| {
            let mut reader = MessageReader::new(300);
            reader.push(Bytes::copy_from_slice(&prefix));
            reader.next_message()
        };
        assert_eq!(read([0, 0, 0, 1, 44]), Ok(None));
        assert_eq!(read([0, 0, 0, 1, 45]), Err(InvalidMessage::TooLong(301)));
        assert_eq!(read([1, 0, 0, 0, 0]), Err(InvalidMessage::Compressed));
    }

    #[test]
    fn reader_with_partial_message_is_not_empty() {
        let mut reader = MessageReader::new(300);
        for piece in [&[0, 0][..], &[0, 0, 2, 9]] {
            reader.push(Bytes::copy_from_slice(piece));
            assert_eq!(reader.next_message(), Ok(None));
            assert!(!reader.is_empty());
        }
    }
}
