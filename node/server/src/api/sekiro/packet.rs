//! The packet format of Sekiro's binary protocol. Integers are big-endian, and the numbers below
//! are field sizes in bytes.
//!
//! ```text
//! "sekiro01" | length of the rest, 4 | kind, 1 | number, 4 | header count, 1 | header* | data
//!
//! header: length, 1 | key | length, 1 | value
//! ```

use bytes::{Buf, BufMut, Bytes, BytesMut};
use thiserror::Error;
use tokio_util::codec::{Decoder, Encoder};

use super::text::escape_invalid;
use crate::limits::WEBSOCKET_READ_BYTES;

/// The first bytes of every packet.
pub(super) const MAGIC: [u8; 8] = *b"sekiro01";
/// The size of the magic and the length field.
const PREFIX_BYTES: usize = MAGIC.len() + 4;
/// The minimum packet length: the kind, the sequence number and the header count.
const MIN_BYTES: usize = 6;
/// The longest header value to send. Clients read header lengths as signed bytes.
const HEADER_BYTES: usize = 127;
/// The sequence number of packets that belong to no call.
pub(super) const NO_CALL: i32 = -1;

/// The kinds of packets.
pub(super) mod kind {
    /// A heartbeat, in either direction. Devices echo it.
    pub(in crate::api::sekiro) const HEARTBEAT: u8 = 0x00;
    /// A device registers. There is no response.
    pub(in crate::api::sekiro) const REGISTER: u8 = 0x10;
    /// A device's reply, with the sequence number of its call.
    pub(in crate::api::sekiro) const ANSWER: u8 = 0x11;
    /// A device accepts no more calls, and will disconnect after its last reply.
    pub(in crate::api::sekiro) const OFFLINE: u8 = 0x12;
    /// A device aborts a streamed reply.
    pub(in crate::api::sekiro) const GIVEN_UP: u8 = 0x14;
    /// A call for a device.
    pub(in crate::api::sekiro) const CALL: u8 = 0x20;
    /// A client identifies itself as a caller.
    pub(in crate::api::sekiro) const CALLER: u8 = 0x30;
    /// The response to `CALLER`.
    pub(in crate::api::sekiro) const CALLER_ACCEPTED: u8 = 0x24;
    /// A call from a caller.
    pub(in crate::api::sekiro) const INVOKE: u8 = 0x31;
    /// The response to `INVOKE`, with the same sequence number.
    pub(in crate::api::sekiro) const INVOKED: u8 = 0x23;
}

/// The names of headers.
pub(super) mod header {
    /// The group of a registering device.
    pub(in crate::api::sekiro) const GROUP: &str = "SEKIRO_GROUP";
    /// The client ID of a registering device.
    pub(in crate::api::sekiro) const CLIENT_ID: &str = "SEKIRO_CLIENT_ID";
    /// The content type of a reply.
    pub(in crate::api::sekiro) const CONTENT_TYPE: &str = "PAYLOAD_CONTENT_TYPE";
    /// The real content type of a reply from one Sekiro client, which sends the name of the
    /// `CONTENT_TYPE` header as that header's value.
    pub(in crate::api::sekiro) const PLAIN_CONTENT_TYPE: &str = "contentType";
    /// The compression of a reply.
    pub(in crate::api::sekiro) const COMPRESSION: &str = "COMPRESS_METHOD";
    /// `true` if further parts of the reply follow.
    pub(in crate::api::sekiro) const MORE: &str = "SEGMENT_STREAM_FLAG";
}

/// A packet of the binary protocol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Packet {
    /// One of the [`kind`] constants, or an unknown value.
    pub(super) kind: u8,
    /// The sequence number of the call, or [`NO_CALL`].
    pub(super) number: i32,
    pub(super) headers: Vec<(String, String)>,
    pub(super) data: Bytes,
}

/// An error in reading or writing a packet.
#[derive(Debug, Error)]
pub(super) enum PacketError {
    #[error("a packet does not begin with sekiro01")]
    Magic,
    #[error("a packet has the invalid length {0}")]
    Length(i32),
    #[error("a packet has truncated or invalid headers")]
    Headers,
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

impl Packet {
    /// Creates a packet without headers.
    pub(super) fn new(kind: u8, number: i32, data: Bytes) -> Self {
        Self { kind, number, headers: Vec::new(), data }
    }

    /// Adds a header, unless its value is too long for clients to read.
    pub(super) fn with(mut self, key: &str, value: &str) -> Self {
        if value.len() <= HEADER_BYTES {
            self.headers.push((key.to_owned(), value.to_owned()));
        }
        self
    }

    pub(super) fn header(&self, key: &str) -> Option<&str> {
        self.headers.iter().find(|(known, _)| known == key).map(|(_, value)| value.as_str())
    }

    fn read(mut body: Bytes) -> Option<Self> {
        let (kind, number, count) =
            (body.try_get_u8().ok()?, body.try_get_i32().ok()?, body.try_get_u8().ok()?);
        let mut text = || {
            let length = usize::from(body.try_get_u8().ok()?);
            let text = (length <= body.len()).then(|| body.split_to(length))?;
            Some(escape_invalid(&text))
        };
        let headers = (0..count).map(|_| Some((text()?, text()?))).collect::<Option<Vec<_>>>()?;
        Some(Self { kind, number, headers, data: body })
    }
}

/// The maximum combined size of the kind, the sequence number and the headers.
pub(super) const HEAD_BYTES: usize = MIN_BYTES + 255 * 2 * 256;
/// After a packet larger than this, the read buffer is replaced, so that idle connections do not
/// retain a large buffer.
const KEPT_BUFFER_BYTES: usize = 4 * WEBSOCKET_READ_BYTES;

/// An item decoded by [`PacketCodec`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Inbound {
    Packet(Packet),
    /// The start of a packet above the limit. The packet is discarded as it arrives, unless
    /// [`PacketCodec::accept_oversized`] is called before the next read.
    Oversized(Oversized),
}

/// The start of a packet above the limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Oversized {
    pub(super) kind: u8,
    pub(super) number: i32,
    /// The length that the packet declares.
    pub(super) bytes: usize,
}

/// Encodes and decodes packets. A packet larger than `limit` is discarded, unless
/// [`Self::accept_oversized`] is called.
#[derive(Debug)]
pub(super) struct PacketCodec {
    /// The largest length of a packet, including its headers.
    pub(super) limit: usize,
    /// The bytes of an oversized packet that are still to be discarded.
    discard: usize,
    accepts_oversized: bool,
    has_large_buffer: bool,
}

impl PacketCodec {
    pub(super) fn new(limit: usize) -> Self {
        Self { limit, discard: 0, accepts_oversized: false, has_large_buffer: false }
    }

    /// Accepts the packet that was just reported as [`Inbound::Oversized`], instead of discarding
    /// it.
    pub(super) fn accept_oversized(&mut self) {
        self.discard = 0;
        self.accepts_oversized = true;
    }

    fn next(&mut self, from: &mut BytesMut) -> Result<Option<Inbound>, PacketError> {
        let discarded = self.discard.min(from.len());
        from.advance(discarded);
        self.discard -= discarded;
        if !from.iter().zip(&MAGIC).all(|(byte, expected)| byte == expected) {
            return Err(PacketError::Magic);
        }
        let mut head = from.get(MAGIC.len()..).unwrap_or_default();
        let Ok(length) = head.try_get_i32() else { return Ok(None) };
        let bytes = usize::try_from(length).unwrap_or_default();
        if bytes < MIN_BYTES {
            return Err(PacketError::Length(length));
        }
        if bytes > self.limit && !self.accepts_oversized {
            let (Ok(kind), Ok(number)) = (head.try_get_u8(), head.try_get_i32()) else { return Ok(None) };
            self.discard = PREFIX_BYTES + bytes;
            return Ok(Some(Inbound::Oversized(Oversized { kind, number, bytes })));
        }
        if head.len() < bytes {
            return Ok(None);
        }
        self.accepts_oversized = false;
        self.has_large_buffer |= bytes > KEPT_BUFFER_BYTES;
        from.advance(PREFIX_BYTES);
        let packet = Packet::read(from.split_to(bytes).freeze()).ok_or(PacketError::Headers)?;
        Ok(Some(Inbound::Packet(packet)))
    }
}

impl Decoder for PacketCodec {
    type Item = Inbound;
    type Error = PacketError;

    fn decode(&mut self, from: &mut BytesMut) -> Result<Option<Inbound>, PacketError> {
        let inbound = self.next(from)?;
        if inbound.is_none() && std::mem::take(&mut self.has_large_buffer) {
            let rest = std::mem::replace(from, BytesMut::with_capacity(WEBSOCKET_READ_BYTES));
            from.extend_from_slice(&rest);
        }
        Ok(inbound)
    }
}

impl Encoder<Packet> for PacketCodec {
    type Error = PacketError;

    fn encode(&mut self, packet: Packet, to: &mut BytesMut) -> Result<(), PacketError> {
        let headers: usize = packet.headers.iter().map(|(key, value)| key.len() + value.len() + 2).sum();
        let bytes = MIN_BYTES + headers + packet.data.len();
        to.reserve(PREFIX_BYTES + bytes);
        to.put_slice(&MAGIC);
        to.put_i32(i32::try_from(bytes).map_err(|_| PacketError::Length(i32::MAX))?);
        to.put_u8(packet.kind);
        to.put_i32(packet.number);
        to.put_u8(u8::try_from(packet.headers.len()).map_err(|_| PacketError::Headers)?);
        for text in packet.headers.iter().flat_map(|(key, value)| [key, value]) {
            to.put_u8(u8::try_from(text.len()).map_err(|_| PacketError::Headers)?);
            to.put_slice(text.as_bytes());
        }
        to.put_slice(&packet.data);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn codec() -> PacketCodec {
        PacketCodec::new(1024)
    }

    fn hex(text: &str) -> BytesMut {
        let digits: Vec<u8> = text.bytes().filter(|digit| !digit.is_ascii_whitespace()).collect();
        let byte = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap();
        digits.chunks(2).map(byte).collect()
    }

    /// Packets as Sekiro's clients and server write them.
    fn recorded() -> Vec<(&'static str, Packet)> {
        let fast_json =
            |packet: Packet| packet.with(header::CONTENT_TYPE, super::super::envelope::CONTENT_TYPE);
        let empty = |kind| Packet::new(kind, NO_CALL, Bytes::new());
        let of = |kind, number, data: &'static [u8]| Packet::new(kind, number, Bytes::from_static(data));
        vec![
            ("73656b69726f3031 00000006 00 ffffffff 00", empty(kind::HEARTBEAT)),
            ("73656b69726f3031 00000006 12 ffffffff 00", empty(kind::OFFLINE)),
            ("73656b69726f3031 00000006 30 ffffffff 00", empty(kind::CALLER)),
            ("73656b69726f3031 00000006 24 ffffffff 00", empty(kind::CALLER_ACCEPTED)),
            (
                "73656b69726f3031 00000031 10 ffffffff 02 0c53454b49524f5f47524f5550 0464656d6f
                 1053454b49524f5f434c49454e545f4944 0770686f6e652d31",
                empty(kind::REGISTER).with(header::GROUP, "demo").with(header::CLIENT_ID, "phone-1"),
            ),
            (
                "73656b69726f3031 00000033 20 00000002 00
                 7b22616374696f6e223a226563686f222c2267726f7570223a2264656d6f222c22706172616d223a226869227d",
                of(kind::CALL, 2, br#"{"action":"echo","group":"demo","param":"hi"}"#),
            ),
            (
                "73656b69726f3031 00000049 11 00000002 01 145041594c4f41445f434f4e54454e545f54595045
                 1d434f4e54454e545f545950455f53454b49524f5f464153545f4a534f4e 00000000 00000000 00000004 22686922",
                fast_json(of(kind::ANSWER, 2, b"\0\0\0\0\0\0\0\0\0\0\0\x04\"hi\"")),
            ),
            (
                "73656b69726f3031 0000004e 11 00000003 01 145041594c4f41445f434f4e54454e545f54595045
                 1d434f4e54454e545f545950455f53454b49524f5f464153545f4a534f4e ffffffff 00000009 6974206661696c6564 00000000",
                fast_json(of(kind::ANSWER, 3, b"\xff\xff\xff\xff\0\0\0\x09it failed\0\0\0\0")),
            ),
            (
                "73656b69726f3031 00000026 31 00000002 00
                 7b2267726f7570223a2264656d6f222c22616374696f6e223a226563686f227d",
                of(kind::INVOKE, 2, br#"{"group":"demo","action":"echo"}"#),
            ),
        ]
    }

    #[test]
    fn recorded_packets_are_read_and_written_byte_for_byte() {
        for (bytes, packet) in recorded() {
            let (mut read, mut written) = (hex(bytes), BytesMut::new());
            codec().encode(packet.clone(), &mut written).unwrap();
            assert_eq!(written, read, "{packet:?}");
            assert_eq!(codec().decode(&mut read).unwrap(), Some(Inbound::Packet(packet)));
            assert!(read.is_empty());
        }
    }

    #[test]
    fn packets_are_decoded_from_single_byte_chunks() {
        let (texts, packets): (Vec<_>, Vec<_>) = recorded().into_iter().unzip();
        let (mut buffer, mut read) = (BytesMut::new(), Vec::new());
        for byte in hex(&texts.concat()) {
            buffer.put_u8(byte);
            read.extend(codec().decode(&mut buffer).unwrap());
        }
        assert_eq!(read, packets.into_iter().map(Inbound::Packet).collect::<Vec<_>>());
    }

    #[test]
    fn other_protocols_and_invalid_lengths_are_refused_immediately() {
        for (wrong, why) in [
            ("474554", "sekiro01"),
            ("73656b69726f3031 ffffffff", "invalid length"),
            ("73656b69726f3031 00000005", "invalid length"),
            ("73656b69726f3031 00000007 10 ffffffff 01 ff", "truncated or invalid headers"),
        ] {
            let error = codec().decode(&mut hex(wrong)).unwrap_err().to_string();
            assert!(error.contains(why), "{error}");
        }
        assert!(codec().decode(&mut hex("73656b")).unwrap().is_none());
    }

    fn encoded(packets: impl IntoIterator<Item = Packet>) -> BytesMut {
        let mut bytes = BytesMut::new();
        packets.into_iter().for_each(|packet| codec().encode(packet, &mut bytes).unwrap());
        bytes
    }

    /// Decodes `bytes` in chunks, and returns the peak number of buffered bytes.
    fn feed(codec: &mut PacketCodec, bytes: &[u8], mut receive: impl FnMut(Inbound)) -> usize {
        let mut buffer = BytesMut::new();
        let mut peak = 0;
        for piece in bytes.chunks(13) {
            buffer.extend_from_slice(piece);
            peak = peak.max(buffer.len());
            while let Some(inbound) = codec.decode(&mut buffer).unwrap() {
                receive(inbound);
            }
        }
        peak
    }

    #[test]
    fn oversized_packet_is_discarded_without_buffering() {
        let small = Packet::new(kind::ANSWER, 3, Bytes::new());
        let bytes = encoded([Packet::new(kind::ANSWER, 2, vec![7; 5_000].into()), small.clone()]);
        let mut read = Vec::new();
        assert!(feed(&mut codec(), &bytes, |inbound| read.push(inbound)) < 64);
        let oversized = Oversized { kind: kind::ANSWER, number: 2, bytes: 5_006 };
        assert_eq!(read, [Inbound::Oversized(oversized), Inbound::Packet(small)]);
    }

    #[test]
    fn one_oversized_packet_can_be_accepted_and_its_buffer_is_released() {
        let large = Packet::new(kind::INVOKE, 2, vec![7; 100_000].into());
        let mut codec = codec();
        let mut bytes = encoded([large.clone(), large.clone()]);
        assert!(matches!(codec.decode(&mut bytes), Ok(Some(Inbound::Oversized(_)))));
        codec.accept_oversized();
        assert_eq!(codec.decode(&mut bytes).unwrap(), Some(Inbound::Packet(large)));
        assert!(matches!(codec.decode(&mut bytes), Ok(Some(Inbound::Oversized(_)))));
        assert!(codec.decode(&mut bytes).unwrap().is_none());
        assert!(!bytes.try_reclaim(KEPT_BUFFER_BYTES), "large buffer should have been released");
    }

    #[test]
    fn decoding_is_linear() {
        let empty = || Packet::new(kind::ANSWER, 2, Bytes::new());
        let shapes: [(&str, &dyn Fn(usize) -> BytesMut); 3] = [
            ("many packets", &|count| encoded(vec![empty(); count * 10])),
            ("one packet", &|count| encoded([Packet { data: vec![7; count * 200].into(), ..empty() }])),
            ("headers", &|count| {
                encoded([(0..count).fold(empty(), |packet, _| packet.with("key", "value"))])
            }),
        ];
        for (name, make) in shapes {
            crate::scaling::assert_linear(name, 25, make, |bytes| {
                feed(&mut PacketCodec::new(1 << 20), bytes, drop);
            });
        }
    }

    proptest! {
        #[test]
        fn arbitrary_input_does_not_panic(bytes in prop::collection::vec(any::<u8>(), 0..64)) {
            let length = u32::try_from(bytes.len()).unwrap().to_be_bytes();
            let mut packet = BytesMut::from(&[&MAGIC[..], &length, &bytes].concat()[..]);
            let _ = codec().decode(&mut packet);
        }
    }
}
