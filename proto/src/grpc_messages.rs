//! The messages of a gRPC stream, for ends that read and write their bytes themselves: many small messages travel in one piece of
//! a body, and a long payload is sent without a copy.

use std::{collections::VecDeque, fmt};

use bytes::{Buf, Bytes, BytesMut};

/// Before each message: a flag, and four bytes of length.
pub const PREFIX_BYTES: usize = 5;
/// Payloads below this size are copied: a piece of their own costs more.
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

/// Why a body cannot be read on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InvalidMessage {
    /// A message is compressed, which nobody has agreed on.
    Compressed,
    /// A message has so many bytes, and that is too long.
    TooLong(usize),
}

impl fmt::Display for InvalidMessage {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Compressed => to.write_str("a message is compressed, and nothing says how"),
            Self::TooLong(bytes) => write!(to, "a message has {bytes} bytes, which is above the limit"),
        }
    }
}

impl std::error::Error for InvalidMessage {}

/// Takes the messages out of a body that arrives in pieces.
#[derive(Debug)]
pub struct MessageReader {
    /// The rest of the newest piece.
    piece: Bytes,
    /// A message that began in an earlier piece, with its prefix.
    begun: BytesMut,
    /// The longest message.
    most: usize,
}

impl MessageReader {
    /// For messages of at most so many bytes.
    pub fn new(most: usize) -> Self {
        Self { piece: Bytes::new(), begun: BytesMut::new(), most }
    }

    /// Adds the next piece, once [`Self::next_message`] has returned `None`.
    pub fn push(&mut self, piece: Bytes) {
        debug_assert!(self.piece.is_empty(), "messages wait");
        self.piece = piece;
    }

    /// The next message; `None` until another piece has come. A message that came in one piece is a slice of it.
    ///
    /// # Errors
    /// The message cannot be read, and so nothing behind it.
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

    /// True between two messages. At the end of a body, `false` means that one was cut off.
    pub fn is_empty(&self) -> bool {
        self.piece.is_empty() && self.begun.is_empty()
    }

    /// Goes on with the message that began in an earlier piece.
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

    /// Moves bytes of the piece to the message that has begun, until that has so many.
    fn fill(&mut self, bytes: usize) {
        let missing = bytes.saturating_sub(self.begun.len()).min(self.piece.len());
        self.begun.extend_from_slice(&self.piece[..missing]);
        self.piece.advance(missing);
        self.release_piece();
    }

    /// An empty slice of a piece would keep all of it in memory.
    fn release_piece(&mut self) {
        if self.piece.is_empty() {
            self.piece = Bytes::new();
        }
    }

    /// The length of the message that begins here, once its prefix is there.
    fn length_of(&self, begun: &[u8]) -> Result<Option<usize>, InvalidMessage> {
        let Some(Prefix { flags, length }) = Prefix::parse(begun) else { return Ok(None) };
        match flags {
            0 if length <= self.most => Ok(Some(length)),
            0 => Err(InvalidMessage::TooLong(length)),
            _ => Err(InvalidMessage::Compressed),
        }
    }
}

/// Puts messages together into the pieces of a body.
#[derive(Debug, Default)]
pub struct MessageWriter {
    /// Pieces that are complete.
    ready: VecDeque<Bytes>,
    /// The piece behind them.
    piece: Vec<u8>,
    /// The bytes of all of them.
    len: usize,
    /// The bytes of the last piece that was taken: the next one will be about as long.
    expected: usize,
}

impl MessageWriter {
    /// Adds a message: what `write` writes, and behind it the payload that `write` returns. A long payload is not copied.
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

    /// How many bytes wait.
    pub fn len(&self) -> usize {
        self.len
    }

    /// True if nothing waits.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Takes the next piece out. Between two messages it keeps no memory.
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

    /// A body with these messages, each written as a head of one byte and a payload.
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
    fn messages_are_found_however_their_bytes_are_cut() {
        let (payloads, wire) = (payloads(), body(&payloads()).concat());
        for piece in [1, 2, 4, 5, 6, 7, 300, 4_000, wire.len()] {
            let (mut reader, mut found) = (MessageReader::new(COPIED_BYTES + 1), Vec::new());
            for data in wire.chunks(piece) {
                reader.push(Bytes::copy_from_slice(data));
                while let Some(message) = reader.next_message().expect("they are valid") {
                    assert_eq!(message[0], 7);
                    found.push(message.slice(1..));
                }
            }
            assert_eq!(found, payloads, "in pieces of {piece}");
            assert!(reader.is_empty());
        }
    }

    #[test]
    fn the_scanner_counts_messages_however_their_bytes_are_split() {
        let lengths = [0, 1, 0, 300, 70_000];
        let message = |length| [&Prefix { flags: 1, length }.encode()[..], &vec![7; length]].concat();
        let body = lengths.map(message).concat();
        for piece in [1, 3, 5, 6, 299, body.len()] {
            let mut scanner = MessageScanner::default();
            let counted: u64 = body.chunks(piece).map(|data| scanner.count(data)).sum();
            assert_eq!(counted, 5, "in pieces of {piece}");
        }
        let mut scanner = MessageScanner::default();
        assert_eq!(scanner.count(&body[..body.len() - 3]), 4);
        assert_eq!(scanner.missing(), 3);
    }

    #[test]
    fn a_long_payload_is_a_piece_of_its_own_and_the_same_memory() {
        let payloads = payloads();
        let pieces = body(&payloads);
        assert_eq!(pieces.len(), 3);
        assert_eq!(pieces[1].as_ptr(), payloads[2].as_ptr());
    }

    #[test]
    fn a_message_that_cannot_be_read_is_known_by_its_prefix() {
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
    fn a_body_that_ends_within_a_message_is_not_empty() {
        let mut reader = MessageReader::new(300);
        for piece in [&[0, 0][..], &[0, 0, 2, 9]] {
            reader.push(Bytes::copy_from_slice(piece));
            assert_eq!(reader.next_message(), Ok(None));
            assert!(!reader.is_empty());
        }
    }
}
