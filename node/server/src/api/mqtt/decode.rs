//! Splits a client's byte stream into packets, with bounded memory.
//!
//! A packet consists of a *head* and, for PUBLISH, a payload. A head is parsed once it is complete,
//! and is limited to [`MQTT_HEAD_BYTES`]. A payload is collected as it arrives, so memory is never
//! allocated for a length that is merely announced. A payload above the limit is skipped, which
//! fails one reply or event instead of the connection.

use std::{collections::HashMap, fmt::Display, time::Duration};

use bytes::{Buf, Bytes, BytesMut};
use mqtt_proto::{PollHeader, Protocol, TopicName, v3, v5};
use rollcall_proto::device::Event;
use rollcall_router::IncomingEvent;
use rollcall_session::limits::METADATA_ENTRIES;
use thiserror::Error;

use super::{
    end::{Refusal, RefusalCause},
    packet::{Connect, Packet, Publish, ResponseAddress, Version},
};
use crate::limits::MQTT_HEAD_BYTES;

/// The first byte of CONNECT.
const CONNECT: u8 = 0x10;
/// The packet type of PUBLISH, which is in the upper half of the first byte.
const PUBLISH: u8 = 3;
/// The QoS bits in the first byte of PUBLISH.
const QOS_BITS: u8 = 0b110;
/// The first byte of a TLS connection.
const TLS_HANDSHAKE: u8 = 0x16;
/// User properties with this prefix are dropped, because such metadata controls the node.
pub(super) const RESERVED_METADATA: &str = "rollcall-";

/// Why a client's bytes cannot be accepted.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub(super) enum DecodeError {
    #[error("malformed packet: {0}")]
    Malformed(String),
    #[error("a packet has at least {0} bytes besides its payload; the limit is {MQTT_HEAD_BYTES}")]
    TooLarge(usize),
    #[error("{0}")]
    Unexpected(String),
}

fn malformed(error: impl Display) -> DecodeError {
    DecodeError::Malformed(error.to_string())
}

/// Decodes the packets of one connection. It holds no buffer between packets.
#[derive(Default)]
pub(super) struct Decoder {
    /// Known once the start of CONNECT has arrived.
    version: Option<Version>,
    buffer: BytesMut,
    /// The PUBLISH whose payload is arriving, and the number of bytes still missing.
    arriving: Option<Box<(Publish, usize)>>,
}

/// The fixed header of a packet.
#[derive(Clone, Copy)]
struct FixedHeader {
    first_byte: u8,
    /// The size of the fixed header itself.
    bytes: usize,
    /// The size of the rest of the packet.
    remaining: usize,
}

impl Decoder {
    /// Returns the version in which to respond, or `None` if the client has not sent CONNECT.
    pub(super) fn version(&self) -> Option<Version> {
        self.version
    }

    /// Returns whether the payload of a PUBLISH is arriving.
    pub(super) fn is_mid_payload(&self) -> bool {
        self.arriving.is_some()
    }

    /// Returns the whole size of the payload that is arriving, or 0 if none is being kept.
    pub(super) fn arriving_bytes(&self) -> usize {
        self.arriving.as_ref().filter(|it| it.0.payload.is_some()).map_or(0, |it| it.0.payload_bytes)
    }

    /// Appends received bytes. The caller must then take all complete packets.
    pub(super) fn extend(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// Returns the first packet, or `None` if it is incomplete.
    pub(super) fn connect(&mut self) -> Result<Option<Connect>, Refusal> {
        let not_mqtt = match self.buffer.first() {
            None => return Ok(None),
            Some(&CONNECT) => None,
            Some(&TLS_HANDSHAKE) => Some("the client uses TLS, but this node has no certificate"),
            Some(b'G') => Some("the client uses HTTP; MQTT over WebSocket is at /mqtt on the device port"),
            Some(_) => Some("the first packet is not an MQTT CONNECT"),
        };
        if let Some(problem) = not_mqtt {
            return Err(RefusalCause::Malformed.because(problem));
        }
        let Some(header) = FixedHeader::parse(&self.buffer)? else { return Ok(None) };
        let body = header.received_body(&self.buffer);
        let mut offset = 0;
        let protocol = match Protocol::decode(body, &mut offset) {
            Ok(protocol) => protocol,
            Err(error) if error.is_eof() && body.len() < header.remaining.min(MQTT_HEAD_BYTES) => {
                return Ok(None);
            }
            Err(error) => {
                // Clients of every version recognize this CONNACK.
                self.version = Some(Version::V3);
                return Err(RefusalCause::Version.because(format!("{error}; use MQTT 3.1.1 or 5")));
            }
        };
        self.version = Some(if protocol == Protocol::V500 { Version::V5 } else { Version::V3 });
        if !header.is_complete(header.remaining, body)? {
            return Ok(None);
        }
        let connect = if protocol == Protocol::V500 {
            let header = header.of::<v5::Header>(header.remaining)?;
            let connect = v5::Connect::decode_buffer_with_protocol(body, &mut offset, header, protocol);
            connect_v5(connect.map_err(malformed)?)?
        } else {
            connect_v3(
                v3::Connect::decode_buffer_with_protocol(body, &mut offset, protocol).map_err(malformed)?,
            )
        };
        check_consumed(body, offset)?;
        self.consume(header.bytes + header.remaining);
        Ok(Some(connect))
    }

    /// Returns the next packet after CONNECT, or `None` if it is incomplete. A payload is discarded
    /// if it is larger than `max_payload_bytes`.
    pub(super) fn next(&mut self, max_payload_bytes: usize) -> Result<Option<Packet>, DecodeError> {
        let (mut publish, missing) = match self.arriving.take() {
            Some(arriving) => *arriving,
            None => match self.next_head()? {
                Some(Packet::Publish(publish)) => {
                    let missing = publish.payload_bytes;
                    (publish, missing)
                }
                other => return Ok(other),
            },
        };
        publish.payload.take_if(|_| publish.payload_bytes > max_payload_bytes);
        let received = missing.min(self.buffer.len());
        if let Some(payload) = &mut publish.payload {
            payload.extend_from_slice(&self.buffer[..received]);
        }
        self.consume(received);
        if received < missing {
            self.arriving = Some(Box::new((publish, missing - received)));
            return Ok(None);
        }
        Ok(Some(Packet::Publish(publish)))
    }

    /// Decodes and consumes the next packet, except for its payload.
    fn next_head(&mut self) -> Result<Option<Packet>, DecodeError> {
        let Some(header) = FixedHeader::parse(&self.buffer)? else { return Ok(None) };
        let body = header.received_body(&self.buffer);
        let version = self.version.unwrap_or(Version::V3);
        let head_bytes = match header.first_byte >> 4 {
            PUBLISH => publish_head_bytes(version, header, body)?,
            _ => header.remaining,
        };
        if !header.is_complete(head_bytes, body)? {
            return Ok(None);
        }
        let head = &body[..head_bytes];
        let payload_bytes = header.remaining - head_bytes;
        let packet = match version {
            Version::V3 => packet_v3(parse::<v3::Header>(header, head)?, payload_bytes)?,
            Version::V5 => packet_v5(parse::<v5::Header>(header, head)?, payload_bytes)?,
        };
        self.consume(header.bytes + head_bytes);
        Ok(Some(packet))
    }

    fn consume(&mut self, bytes: usize) {
        self.buffer.advance(bytes);
        if self.buffer.is_empty() {
            self.buffer = BytesMut::new();
        }
    }
}

impl FixedHeader {
    /// Returns `None` if the header is incomplete.
    fn parse(bytes: &[u8]) -> Result<Option<Self>, DecodeError> {
        let Some((&first_byte, rest)) = bytes.split_first() else { return Ok(None) };
        Ok(variable_integer(rest)?.map(|(remaining, size)| Self { first_byte, bytes: 1 + size, remaining }))
    }

    /// Returns as much of the packet after the fixed header as is in `buffer`.
    fn received_body(self, buffer: &[u8]) -> &[u8] {
        &buffer[self.bytes..buffer.len().min(self.bytes + self.remaining)]
    }

    /// Returns whether `body` contains a whole head of `head_bytes`. Fails if it never will.
    fn is_complete(self, head_bytes: usize, body: &[u8]) -> Result<bool, DecodeError> {
        if head_bytes > self.remaining {
            return Err(malformed("a field extends beyond the end of its packet"));
        }
        if head_bytes > MQTT_HEAD_BYTES {
            return Err(DecodeError::TooLarge(head_bytes));
        }
        Ok(head_bytes <= body.len())
    }

    /// Converts to the codec's header of a packet that ends after `head_bytes`.
    fn of<H: PollHeader<Error: Display>>(self, head_bytes: usize) -> Result<H, DecodeError> {
        H::new_with(self.first_byte, head_bytes as u32, (self.bytes + head_bytes) as u32).map_err(malformed)
    }
}

/// Parses a variable byte integer. Returns its value and size, or `None` if it is incomplete.
fn variable_integer(bytes: &[u8]) -> Result<Option<(usize, usize)>, DecodeError> {
    const MAX_BYTES: usize = 4;
    let Some(last) = bytes.iter().take(MAX_BYTES).position(|byte| byte & 0x80 == 0) else {
        return if bytes.len() < MAX_BYTES { Ok(None) } else { Err(malformed("invalid length")) };
    };
    let value = bytes[..=last].iter().rev().fold(0, |value, byte| value << 7 | usize::from(byte & 0x7f));
    Ok(Some((value, last + 1)))
}

/// Returns the size of the topic, packet identifier and properties of a PUBLISH. If `body` is too
/// short to determine it, returns a lower bound that exceeds the length of `body`.
fn publish_head_bytes(version: Version, header: FixedHeader, body: &[u8]) -> Result<usize, DecodeError> {
    let Some(topic_bytes) = body.first_chunk().map(|length| u16::from_be_bytes(*length)) else {
        return Ok(2);
    };
    let id_bytes = if header.first_byte & QOS_BITS == 0 { 0 } else { 2 };
    let before_properties = 2 + usize::from(topic_bytes) + id_bytes;
    if version == Version::V3 {
        return Ok(before_properties);
    }
    Ok(match variable_integer(body.get(before_properties..).unwrap_or_default())? {
        Some((properties, size)) => before_properties + size + properties,
        None => before_properties.max(body.len()) + 1,
    })
}

fn parse<H: PollHeader<Error: Display>>(header: FixedHeader, head: &[u8]) -> Result<H::Packet, DecodeError> {
    let header = header.of::<H>(head.len())?;
    let mut offset = 0;
    let packet = match header.build_empty_packet() {
        Some(packet) => packet,
        None => header.decode_buffer(head, &mut offset).map_err(|error| match H::is_eof_error(&error) {
            true => malformed("a field extends beyond the end of its packet"),
            false => malformed(error),
        })?,
    };
    check_consumed(head, offset)?;
    Ok(packet)
}

fn check_consumed(head: &[u8], offset: usize) -> Result<(), DecodeError> {
    if offset == head.len() { Ok(()) } else { Err(malformed("the packet is longer than its fields")) }
}

fn will(topic: &TopicName, payload: Bytes, content_type: Option<&str>) -> Event {
    Event {
        name: topic.to_string(),
        payload,
        content_type: content_type.unwrap_or_default().to_owned(),
        ..Event::default()
    }
}

/// Joins the values of a repeated name with commas, as HTTP does for headers.
fn metadata(user_properties: &[v5::UserProperty]) -> HashMap<String, String> {
    let allowed = user_properties.iter().filter(|entry| !entry.name.starts_with(RESERVED_METADATA));
    let mut metadata = HashMap::<String, String>::new();
    for entry in allowed.take(METADATA_ENTRIES) {
        metadata
            .entry(entry.name.to_string())
            .and_modify(|values| values.extend([", ", &*entry.value]))
            .or_insert_with(|| entry.value.to_string());
    }
    metadata
}

fn connect_v3(connect: v3::Connect) -> Connect {
    Connect {
        version: Version::V3,
        client_id: connect.client_id,
        user_name: connect.username,
        password: connect.password,
        keep_alive: Duration::from_secs(connect.keep_alive.into()),
        will: connect.last_will.map(|last| will(&last.topic_name, last.message, None).into()),
        max_packet_bytes: None,
        wants_stored_session: false,
    }
}

fn connect_v5(connect: v5::Connect) -> Result<Connect, Refusal> {
    let properties = connect.properties;
    if properties.auth_method.is_some() {
        let problem = "enhanced authentication is not supported; send a token as the password";
        return Err(RefusalCause::AuthenticationMethod.because(problem));
    }
    if properties.max_packet_size == Some(0) {
        return Err(malformed("the maximum packet size is 0").into());
    }
    let to_event = |last: v5::LastWill| IncomingEvent {
        event: will(&last.topic_name, last.payload, last.properties.content_type.as_deref()),
        metadata: metadata(&last.properties.user_properties),
    };
    Ok(Connect {
        version: Version::V5,
        client_id: connect.client_id,
        user_name: connect.username,
        password: connect.password,
        keep_alive: Duration::from_secs(connect.keep_alive.into()),
        will: connect.last_will.map(to_event),
        max_packet_bytes: properties.max_packet_size,
        wants_stored_session: properties.session_expiry_interval.is_some_and(|seconds| seconds > 0),
    })
}

fn unexpected(packet_type: impl std::fmt::Debug) -> DecodeError {
    let name = format!("{packet_type:?}").to_uppercase();
    DecodeError::Unexpected(format!("unexpected {name} packet"))
}

fn packet_v3(packet: v3::Packet, payload_bytes: usize) -> Result<Packet, DecodeError> {
    Ok(match packet {
        v3::Packet::Publish(publish) => Packet::Publish(Publish {
            topic: publish.topic_name,
            qos: publish.qos_pid,
            is_resent: publish.dup,
            content_type: String::new(),
            user_properties: HashMap::new(),
            respond_to: None,
            payload: Some(Vec::new()),
            payload_bytes,
        }),
        v3::Packet::Pubrel(id) => Packet::Release(id),
        v3::Packet::Subscribe(v3::Subscribe { pid, topics }) => {
            Packet::Subscribe(pid, topics.into_iter().map(|(filter, _)| filter).collect(), None)
        }
        v3::Packet::Unsubscribe(v3::Unsubscribe { pid, topics }) => Packet::Unsubscribe(pid, topics),
        v3::Packet::Pingreq => Packet::Ping,
        v3::Packet::Disconnect => Packet::Disconnect,
        other => return Err(unexpected(other.get_type())),
    })
}

fn packet_v5(packet: v5::Packet, payload_bytes: usize) -> Result<Packet, DecodeError> {
    Ok(match packet {
        v5::Packet::Publish(publish) if publish.properties.topic_alias.is_some() => {
            return Err(DecodeError::Unexpected("topic aliases are not supported".to_owned()));
        }
        v5::Packet::Publish(v5::Publish { topic_name, qos_pid, dup, properties, .. }) => {
            Packet::Publish(Publish {
                topic: topic_name,
                qos: qos_pid,
                is_resent: dup,
                content_type: properties.content_type.as_deref().unwrap_or_default().to_owned(),
                user_properties: metadata(&properties.user_properties),
                respond_to: properties.response_topic.map(|topic| {
                    Box::new(ResponseAddress { topic, correlation_data: properties.correlation_data })
                }),
                payload: Some(Vec::new()),
                payload_bytes,
            })
        }
        v5::Packet::Pubrel(release) => Packet::Release(release.pid),
        v5::Packet::Subscribe(v5::Subscribe { pid, properties, topics }) => {
            let filters = topics.into_iter().map(|(filter, _)| filter).collect();
            Packet::Subscribe(pid, filters, properties.subscription_id)
        }
        v5::Packet::Unsubscribe(v5::Unsubscribe { pid, topics, .. }) => Packet::Unsubscribe(pid, topics),
        v5::Packet::Pingreq => Packet::Ping,
        v5::Packet::Disconnect(disconnect) => match disconnect.reason_code {
            v5::DisconnectReasonCode::NormalDisconnect => Packet::Disconnect,
            _ => Packet::DisconnectWithWill,
        },
        other => return Err(unexpected(other.get_type())),
    })
}
