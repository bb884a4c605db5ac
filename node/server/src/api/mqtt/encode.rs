//! Encodes the packets that a client receives, in its protocol version and within its size limit.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use mqtt_proto::{Pid, QosPid, TopicName, VarBytes, v3, v5};
use rollcall_proto::{device::Call, duration};
use rollcall_router::{CALLER_KEY, CallSize, Headers, is_plain_text};

use super::{
    decode::RESERVED_METADATA,
    end::{DisconnectCause, Refusal},
    packet::{ResponseAddress, Version},
    topics::{CallId, ID_CHARS, Route, SubscribeError},
};

/// The size of the largest packet that MQTT can express.
const MAX_PACKET_BYTES: u32 = 268_435_455 + 5;
/// The return code of a refused subscription in MQTT 3.1.1.
const SUBACK_FAILURE: u8 = 0x80;
/// Reason strings are truncated to this length, because they may quote a client's input.
const REASON_CHARS: usize = 256;

/// Appends the packets for one client to an output buffer.
#[derive(Debug, Clone, Copy)]
pub(super) struct Encoder {
    version: Version,
    max_packet_bytes: u32,
}

/// What CONNACK reports to an MQTT 5 client.
#[derive(Debug, Clone, Copy)]
pub(super) struct Acceptance {
    /// The keep-alive interval, if it differs from the requested one.
    pub(super) keep_alive: Option<Duration>,
    /// Whether the client asked for a session that outlives the connection.
    pub(super) denies_stored_session: bool,
}

/// Whether a PUBLISH was accepted. Only MQTT 5 can report that it was not, so an older client gets no
/// acknowledgement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PublishResult {
    Accepted,
    InvalidTopic,
    TooLarge,
}

impl Encoder {
    /// Creates an encoder for a client that accepts packets of up to `max_packet_bytes`.
    pub(super) fn new(version: Version, max_packet_bytes: Option<u32>) -> Self {
        Self { version, max_packet_bytes: max_packet_bytes.unwrap_or(u32::MAX).min(MAX_PACKET_BYTES) }
    }

    pub(super) fn version(self) -> Version {
        self.version
    }

    pub(super) fn max_packet_bytes(self) -> usize {
        self.max_packet_bytes as usize
    }

    /// Returns whether the client accepts less than MQTT allows.
    pub(super) fn has_packet_limit(self) -> bool {
        self.max_packet_bytes < MAX_PACKET_BYTES
    }

    /// Writes a successful CONNACK. No session is ever present, so the client must subscribe.
    pub(super) fn accept(self, acceptance: Acceptance, output: &mut Vec<u8>) {
        let properties = v5::ConnackProperties {
            session_expiry_interval: acceptance.denies_stored_session.then_some(0),
            server_keep_alive: acceptance.keep_alive.and_then(|interval| interval.as_secs().try_into().ok()),
            shared_subscription_available: Some(false),
            ..v5::ConnackProperties::default()
        };
        self.write(
            v3::Connack::new(false, v3::ConnectReturnCode::Accepted).into(),
            v5::Connack { session_present: false, reason_code: v5::ConnectReasonCode::Success, properties }
                .into(),
            output,
        );
    }

    /// Writes the CONNACK for `refusal`, if the protocol version has one.
    pub(super) fn refuse(self, refusal: &Refusal, output: &mut Vec<u8>) {
        match (self.version, refusal.cause.code_v3()) {
            (Version::V3, None) => {}
            (Version::V3, Some(code)) => {
                append(v3::Packet::from(v3::Connack::new(false, code)).encode(), output)
            }
            (Version::V5, _) => self.write_with_reason(&refusal.message, output, |reason_string| {
                let properties = v5::ConnackProperties { reason_string, ..v5::ConnackProperties::default() };
                v5::Connack { session_present: false, reason_code: refusal.cause.code_v5(), properties }
                    .into()
            }),
        }
    }

    /// Writes DISCONNECT, which a server sends only in MQTT 5.
    pub(super) fn disconnect(self, cause: DisconnectCause, message: &str, output: &mut Vec<u8>) {
        let (Version::V5, Some(reason_code)) = (self.version, cause.code_v5()) else { return };
        self.write_with_reason(message, output, |reason_string| {
            let properties =
                v5::DisconnectProperties { reason_string, ..v5::DisconnectProperties::default() };
            v5::Disconnect { reason_code, properties }.into()
        });
    }

    /// Writes a call with QoS 0, so that it is never delivered again.
    ///
    /// # Errors
    /// Writes nothing and returns the size of the packet if the client does not accept it.
    pub(super) fn call(
        self,
        id: CallId,
        route: Route,
        call: &Call,
        payload: Bytes,
        output: &mut Vec<u8>,
    ) -> Result<(), usize> {
        let payload_bytes = payload.len();
        let packet = match self.version {
            Version::V3 => v3::Packet::from(v3::Publish::new(QosPid::Level0, route.topic, payload)).encode(),
            Version::V5 => {
                let properties =
                    v5::PublishProperties { subscription_id: route.subscription_id, ..properties(id, call) };
                let publish = v5::Publish::new(QosPid::Level0, route.topic, payload);
                v5::Packet::from(v5::Publish { properties, ..publish }).encode()
            }
        };
        match packet.as_ref().map(|packet| packet.as_ref().len()) {
            Ok(bytes) if bytes > self.max_packet_bytes() => return Err(bytes),
            Ok(_) => append(packet, output),
            Err(_) => return Err(payload_bytes),
        }
        Ok(())
    }

    /// Writes the response to an MQTT 5 client's request, with the node's `own` user properties. Writes
    /// nothing and returns false if the packet exceeds the client's limit.
    pub(super) fn response(
        self,
        to: &ResponseAddress,
        own: &[(&str, &str)],
        headers: &Headers,
        payload: Bytes,
        output: &mut Vec<u8>,
    ) -> bool {
        let content_type =
            Some(headers.content_type()).filter(|text| !text.is_empty() && is_plain_text(text));
        let properties = v5::PublishProperties {
            correlation_data: to.correlation_data.clone(),
            user_properties: user_properties(own.iter().copied(), headers.metadata()),
            content_type: content_type.map(Arc::from),
            ..v5::PublishProperties::default()
        };
        let publish = v5::Publish::new(QosPid::Level0, to.topic.clone(), payload);
        let packet = v5::Packet::from(v5::Publish { properties, ..publish });
        let fits = packet.encode_len().is_ok_and(|bytes| bytes <= self.max_packet_bytes());
        if fits {
            append(packet.encode(), output);
        }
        fits
    }

    /// Returns the size of the packet that [`Self::call`] would write.
    pub(super) fn call_bytes(
        self,
        topic_bytes: usize,
        subscription_id: Option<v5::VarByteInt>,
        size: CallSize,
    ) -> usize {
        // A packet and a property begin with one byte, and a string with a two-byte length.
        let string = |bytes: usize| 2 + bytes;
        let integer = |value: usize| value.max(1).ilog2() as usize / 7 + 1;
        let mut body = string(topic_bytes) + size.payload_bytes;
        if self.version == Version::V5 {
            let expiry = 1 + size_of::<u32>();
            let response = 1 + string("reply/".len() + ID_CHARS);
            let correlation = 1 + string(ID_CHARS);
            let metadata = size.metadata_entries * (1 + 2 * string(0)) + size.metadata_bytes;
            let content_type =
                if size.content_type_bytes == 0 { 0 } else { 1 + string(size.content_type_bytes) };
            let subscription = subscription_id.map_or(0, |id| 1 + integer(id.value() as usize));
            let properties = expiry + response + correlation + metadata + content_type + subscription;
            body += integer(properties) + properties;
        }
        1 + integer(body) + body
    }

    /// Writes PUBACK or PUBREC, as the QoS of a PUBLISH requires.
    pub(super) fn acknowledge(self, qos: QosPid, result: PublishResult, output: &mut Vec<u8>) {
        use v5::{PubackReasonCode as Ack, PubrecReasonCode as Rec};
        let (ack, rec) = match result {
            PublishResult::Accepted => (Ack::Success, Rec::Success),
            PublishResult::InvalidTopic => (Ack::TopicNameInvalid, Rec::TopicNameInvalid),
            PublishResult::TooLarge => (Ack::QuotaExceeded, Rec::QuotaExceeded),
        };
        match qos {
            QosPid::Level0 => {}
            // Closing the connection would lock out a client that sends the message again on each connect.
            _ if self.version == Version::V3 && result != PublishResult::Accepted => {}
            QosPid::Level1(id) => self.write(v3::Packet::Puback(id), v5::Puback::new(id, ack).into(), output),
            QosPid::Level2(id) => self.write(v3::Packet::Pubrec(id), v5::Pubrec::new(id, rec).into(), output),
        }
    }

    /// Writes PUBCOMP.
    pub(super) fn complete(self, id: Pid, output: &mut Vec<u8>) {
        self.write(v3::Packet::Pubcomp(id), v5::Pubcomp::new_success(id).into(), output);
    }

    /// Writes SUBACK. Every subscription is granted QoS 0.
    pub(super) fn subscribed(self, id: Pid, results: &[Result<(), SubscribeError>], output: &mut Vec<u8>) {
        let code_v5 = |result: &Result<_, _>| match result {
            Ok(()) => v5::SubscribeReasonCode::GrantedQoS0,
            Err(SubscribeError::Shared) => v5::SubscribeReasonCode::SharedSubscriptionNotSupported,
            Err(SubscribeError::TooMany) => v5::SubscribeReasonCode::QuotaExceeded,
            Err(SubscribeError::TooLong | SubscribeError::MatchesNoCall) => {
                v5::SubscribeReasonCode::TopicFilterInvalid
            }
        };
        self.write(
            v3::Suback::new(id, vec![v3::SubscribeReturnCode::MaxLevel0; results.len()]).into(),
            v5::Suback::new(id, results.iter().map(code_v5).collect()).into(),
            output,
        );
        // mqtt-proto 0.4 encodes `SubscribeReturnCode::Failure` as 3, so set the failures here.
        if self.version == Version::V3 {
            let codes = output.iter_mut().rev().zip(results.iter().rev());
            codes.filter(|(_, result)| result.is_err()).for_each(|(code, _)| *code = SUBACK_FAILURE);
        }
    }

    /// Writes UNSUBACK. `existed` has an entry for each filter.
    pub(super) fn unsubscribed(self, id: Pid, existed: impl Iterator<Item = bool>, output: &mut Vec<u8>) {
        use v5::UnsubscribeReasonCode::{NoSubscriptionExisted, Success};
        let codes = existed.map(|existed| if existed { Success } else { NoSubscriptionExisted }).collect();
        self.write(v3::Packet::Unsuback(id), v5::Unsuback::new(id, codes).into(), output);
    }

    /// Writes PINGRESP.
    pub(super) fn pong(self, output: &mut Vec<u8>) {
        self.write(v3::Packet::Pingresp, v5::Packet::Pingresp, output);
    }

    fn write(self, v3: v3::Packet, v5: v5::Packet, output: &mut Vec<u8>) {
        append(if self.version == Version::V3 { v3.encode() } else { v5.encode() }, output);
    }

    /// Writes an MQTT 5 packet, with `reason` as its reason string unless it then exceeds the limit.
    fn write_with_reason(
        self,
        reason: &str,
        output: &mut Vec<u8>,
        packet: impl Fn(Option<Arc<str>>) -> v5::Packet,
    ) {
        let reason: String = reason.chars().take(REASON_CHARS).collect();
        let explained = packet(is_plain_text(&reason).then(|| reason.into()));
        let fits = explained.encode_len().is_ok_and(|bytes| bytes <= self.max_packet_bytes());
        append(if fits { explained.encode() } else { packet(None).encode() }, output);
    }
}

/// Returns the request properties of a call. Strings that MQTT does not allow are omitted, because
/// a client may disconnect when it receives one.
fn properties(id: CallId, call: &Call) -> v5::PublishProperties {
    let remaining = call.remaining.and_then(duration::from_proto);
    let seconds = |time: Duration| u32::try_from(time.as_millis().div_ceil(1_000)).unwrap_or(u32::MAX).max(1);
    let metadata = call.metadata.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let caller = (!call.caller.is_empty()).then_some((CALLER_KEY, call.caller.as_str()));
    let content_type =
        Some(call.content_type.as_str()).filter(|text| !text.is_empty() && is_plain_text(text));
    v5::PublishProperties {
        message_expiry_interval: remaining.map(seconds),
        response_topic: TopicName::try_from(id.reply_topic().as_str()).ok(),
        correlation_data: Some(id.to_string().into()),
        user_properties: user_properties(caller, metadata),
        content_type: content_type.map(Arc::from),
        ..v5::PublishProperties::default()
    }
}

/// Returns the node's `own` properties, followed by the `metadata` that cannot be mistaken for them.
fn user_properties<'a>(
    own: impl IntoIterator<Item = (&'a str, &'a str)>,
    metadata: impl Iterator<Item = (&'a str, &'a str)>,
) -> Vec<v5::UserProperty> {
    let is_reserved = |name: &str| {
        name.get(..RESERVED_METADATA.len()).is_some_and(|it| it.eq_ignore_ascii_case(RESERVED_METADATA))
    };
    own.into_iter()
        .chain(metadata.filter(|(name, _)| !is_reserved(name)))
        .filter(|(name, value)| is_plain_text(name) && is_plain_text(value))
        .map(|(name, value)| v5::UserProperty { name: name.into(), value: value.into() })
        .collect()
}

/// Appends an encoded packet. Encoding fails only above 256 MiB, which only a call can reach.
fn append(packet: Result<VarBytes, mqtt_proto::Error>, output: &mut Vec<u8>) {
    match packet {
        Ok(VarBytes::Dynamic(bytes)) if output.is_empty() => *output = bytes,
        Ok(bytes) => output.extend_from_slice(bytes.as_ref()),
        Err(_) => {}
    }
}
