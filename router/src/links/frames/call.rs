//! A hand-written codec for `ForwardCall` frames, which avoids intermediate messages and string
//! copies.
//!
//! Compared with the generated types, this saves 10% of a forwarded call's instructions with 256
//! calls in flight on an `InvokeStream`.

use std::{collections::BTreeMap, time::Duration};

use prost::encoding::{WireType, encode_key};
use rollcall_proto::{
    field_numbers::peer::{call_token, forward_call as field},
    fields::{
        Fields, LENGTH_WIDTH, padded_varint, put_bytes, put_entry, put_message, put_number, put_short_message,
    },
    peer,
};
use rollcall_registry::model::ids::{Epoch, LogIndex};
use rollcall_session::stream::{self, Opening, StreamKind};

use super::{FirstPart, Malformed, field as frame};
use crate::{
    limits,
    model::{
        call::Call,
        call_filter::{CallSize, Measure},
        call_token::CallToken,
        delivery::Queueing,
        group_query::GroupQuery,
        headers::Headers,
    },
    placement::affinity::KeyHash,
};

/// A call to forward to another node, with its routing decision.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RoutedCall<'a> {
    pub(crate) call: &'a Call,
    /// The call's token. Its `call` component is replaced by the link's call id.
    pub(crate) token: CallToken,
    /// The target device, or empty if the holder is to pick one.
    pub(crate) device: &'a str,
    /// The epoch of the target session, or 0 if the holder is to pick a device.
    pub(crate) epoch: Epoch,
    /// The log index of the registry state that the call was routed with.
    pub(crate) index: LogIndex,
    /// The attempt number, starting at 1.
    pub(crate) attempt: u32,
    /// Whether the call may queue at the holder if no device has free capacity.
    pub(crate) queueing: Queueing,
    /// The affinity key that selected the device, if any.
    pub(crate) affinity: Option<KeyHash>,
    /// The devices that the holder must not pick.
    pub(crate) avoided: &'a [&'a str],
}

/// The fixed width of an encoded call id, which is the longest 64-bit varint.
const ID_WIDTH: usize = 10;
/// The offset of the call's remaining timeout within an encoded frame. The timeout is patched just
/// before sending, so everything before it has a fixed width: the frame's key and length, the call
/// ID, the call's key and length, and the duration's key and length.
const REMAINING_AT: usize = (1 + LENGTH_WIDTH) + (1 + ID_WIDTH) + (1 + LENGTH_WIDTH) + (1 + 1);
/// The encoded size of the remaining time: seconds and nanoseconds, each with its key.
const REMAINING_BYTES: usize = 2 * (1 + NUMBER_WIDTH);
/// The varint width that fits both nanoseconds and the seconds of [`limits::DURATION_MAX`].
const NUMBER_WIDTH: usize = 5;

/// Encodes a call frame. If `payload` is not copied, the caller must send it after the frame.
pub(crate) fn write(call_id: u64, routed: &RoutedCall<'_>, payload: FirstPart<'_>, into: &mut Vec<u8>) {
    let following = payload.following();
    put_message(frame::FRAME, following, into, |into| {
        encode_key(frame::CALL_ID, WireType::Varint, into);
        into.extend_from_slice(&padded_varint::<ID_WIDTH>(call_id));
        put_message(frame::CALL, following, into, |into| write_call(call_id, routed, payload, into));
    });
}

fn write_call(call_id: u64, routed: &RoutedCall<'_>, payload: FirstPart<'_>, into: &mut Vec<u8>) {
    let RoutedCall { call, token, device, epoch, index, attempt, queueing, affinity, avoided } = *routed;
    put_short_message(field::REMAINING, into, |into| into.extend_from_slice(&remaining(Duration::ZERO)));
    put_short_message(field::TOKEN, into, |into| {
        put_number(call_token::ORIGIN, token.origin.0, into);
        put_number(call_token::INCARNATION, token.incarnation.0, into);
        put_number(call_token::CALL, call_id, into);
    });
    put_bytes(field::NAMESPACE, call.namespace.as_bytes(), into);
    put_bytes(field::GROUP, call.group.as_bytes(), into);
    put_bytes(field::ACTION, call.device_action().as_bytes(), into);
    put_bytes(field::DEVICE_ID, device.as_bytes(), into);
    put_number(field::EPOCH, epoch.0, into);
    put_number(field::ROUTE_INDEX, index.0, into);
    put_bytes(field::CONTENT_TYPE, call.headers.content_type().as_bytes(), into);
    call.headers.metadata().for_each(|entry| put_entry(field::METADATA, entry, into));
    call.labels().for_each(|entry| put_entry(field::LABELS, entry, into));
    put_bytes(field::REQUEST_ID, call.request_id.as_bytes(), into);
    put_bytes(field::CALLER, call.caller.as_bytes(), into);
    put_number(field::IDEMPOTENT, call.idempotent.into(), into);
    put_number(field::ACCEPT_GZIP, call.accept_gzip.into(), into);
    put_number(field::ATTEMPT, attempt.into(), into);
    put_number(field::MAY_QUEUE, (queueing == Queueing::Allowed).into(), into);
    put_number(field::AFFINITY_HASH, affinity.map_or(0, |key| key.0), into);
    avoided.iter().for_each(|device| put_bytes(field::AVOIDED_DEVICE_IDS, device.as_bytes(), into));
    put_number(field::PAYLOAD_BYTES, payload.total, into);
    payload.write(field::PAYLOAD, into);
}

/// Patches the time left until the deadline into an encoded call frame.
pub(crate) fn set_remaining(frame: &mut [u8], time: Duration) {
    if let Some(place) = frame.get_mut(REMAINING_AT..REMAINING_AT + REMAINING_BYTES) {
        place.copy_from_slice(&remaining(time));
    }
}

fn remaining(time: Duration) -> [u8; REMAINING_BYTES] {
    let time = time.min(limits::DURATION_MAX);
    let mut bytes = [0; REMAINING_BYTES];
    let (seconds, nanos) = bytes.split_at_mut(1 + NUMBER_WIDTH);
    for (place, field, number) in [(seconds, 1, time.as_secs()), (nanos, 2, time.subsec_nanos().into())] {
        place[0] = field << 3 | WireType::Varint as u8;
        place[1..].copy_from_slice(&padded_varint::<NUMBER_WIDTH>(number));
    }
    bytes
}

/// A call forwarded by a peer, borrowed from its frame.
#[derive(Debug, Default, Clone, PartialEq)]
pub(crate) struct ForwardedCall<'a> {
    pub(crate) token: peer::CallToken,
    pub(crate) namespace: &'a str,
    pub(crate) group: &'a str,
    pub(crate) action: &'a str,
    pub(crate) device_id: &'a str,
    /// 0 if the holder is to pick a device.
    pub(crate) epoch: u64,
    pub(crate) route_index: u64,
    pub(crate) remaining: prost_types::Duration,
    /// The payload, or its first part.
    pub(crate) payload: &'a [u8],
    /// The length of the complete payload.
    pub(crate) payload_bytes: u64,
    pub(crate) request_id: &'a str,
    pub(crate) caller: &'a str,
    pub(crate) idempotent: bool,
    pub(crate) accept_gzip: bool,
    pub(crate) may_queue: bool,
    /// 0 unless an affinity key selected the device.
    pub(crate) affinity_hash: u64,
    avoided: Vec<&'a str>,
    content_type: &'a str,
    metadata: Vec<(&'a str, &'a str)>,
    /// The labels that the device must have.
    pub(crate) labels: Vec<(&'a str, &'a str)>,
}

impl<'a> ForwardedCall<'a> {
    /// Decodes the body of a call frame.
    pub(crate) fn read(message: &'a [u8]) -> Result<Self, Malformed> {
        let mut call = Self::default();
        for field in Fields::of(message) {
            let (field, value) = field?;
            match field {
                field::TOKEN => merge_token(value.bytes()?, &mut call.token)?,
                field::NAMESPACE => call.namespace = value.text()?,
                field::GROUP => call.group = value.text()?,
                field::ACTION => call.action = value.text()?,
                field::DEVICE_ID => call.device_id = value.text()?,
                field::EPOCH => call.epoch = value.number()?,
                field::ROUTE_INDEX => call.route_index = value.number()?,
                field::REMAINING => value.merge_duration(&mut call.remaining)?,
                field::PAYLOAD => call.payload = value.bytes()?,
                field::PAYLOAD_BYTES => call.payload_bytes = value.number()?,
                field::CONTENT_TYPE => call.content_type = value.text()?,
                field::METADATA => call.metadata.push(value.entry()?),
                field::LABELS => call.labels.push(value.entry()?),
                field::REQUEST_ID => call.request_id = value.text()?,
                field::CALLER => call.caller = value.text()?,
                field::IDEMPOTENT => call.idempotent = value.number()? != 0,
                field::ACCEPT_GZIP => call.accept_gzip = value.number()? != 0,
                field::MAY_QUEUE => call.may_queue = value.number()? != 0,
                field::AFFINITY_HASH => call.affinity_hash = value.number()?,
                field::AVOIDED_DEVICE_IDS => call.avoided.push(value.text()?),
                _ => {}
            }
        }
        if call.labels.len() > 1 {
            // As in any protobuf map, the last entry for a key wins.
            call.labels = call.labels.into_iter().collect::<BTreeMap<_, _>>().into_iter().collect();
        }
        Ok(call)
    }

    /// Returns the query for devices that match this call.
    pub(crate) fn query(&self) -> GroupQuery<'_> {
        let Self { namespace, group, action, ref labels, ref avoided, .. } = *self;
        GroupQuery { namespace, group, action, labels, avoided, call: self }
    }

    /// Returns whether the call asks for a tunnel.
    pub(crate) fn opens_tunnel(&self) -> bool {
        let is_tunnel = |value: &str| value.parse().is_ok_and(|it: Opening| it.kind == StreamKind::Tunnel);
        self.metadata.iter().any(|(key, value)| *key == stream::KEY && is_tunnel(value))
    }

    /// Copies the media type and metadata into `Headers`.
    pub(crate) fn headers(&self) -> Headers {
        let metadata = self.metadata.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
        Headers::new(self.content_type.to_owned(), metadata.collect())
    }
}

fn merge_token(message: &[u8], token: &mut peer::CallToken) -> Result<(), Malformed> {
    for field in Fields::of(message) {
        match field? {
            (call_token::ORIGIN, value) => token.origin = value.number()?,
            (call_token::INCARNATION, value) => token.incarnation = value.number()?,
            (call_token::CALL, value) => token.call = value.number()?,
            _ => {}
        }
    }
    Ok(())
}

impl Measure for ForwardedCall<'_> {
    fn size(&self) -> CallSize {
        let payload_bytes = self.payload.len().max(self.payload_bytes as usize);
        CallSize::new(payload_bytes, self.content_type, self.metadata.iter().copied())
            .with_caller(self.caller)
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use std::collections::HashMap;

    use bytes::Bytes;
    use proptest::prelude::*;
    use rollcall_proto::peer::{CallFrame, ForwardCall, LinkRequest, call_frame};
    use rollcall_registry::model::ids::{Incarnation, NodeId};

    use super::*;
    use crate::links::wire;

    fn texts() -> impl Strategy<Value = HashMap<String, String>> {
        prop::collection::hash_map(".{0,20}", ".{0,200}", 0..4)
    }

    prop_compose! {
        fn message()(
            texts in prop::array::uniform7(".{0,40}"),
            numbers in prop::array::uniform7(any::<u64>()),
            (metadata, labels) in (texts(), texts()),
            payload in prop::collection::vec(any::<u8>(), 0..300),
            avoided_device_ids in prop::collection::vec(".{1,20}", 0..3),
            repeated in prop::sample::select(vec![0, 1, 40]),
            remaining in prop::option::of((0..10_000_i64, 0..1_000_000_000_i32)),
            (idempotent, may_queue, accept_gzip) in any::<(bool, bool, bool)>(),
        ) -> ForwardCall {
            let [namespace, group, action, device_id, content_type, request_id, caller] = texts;
            let [origin, incarnation, call, epoch, route_index, attempt, affinity_hash] = numbers;
            let payload = Bytes::from(payload.repeat(repeated));
            ForwardCall {
                token: Some(peer::CallToken { origin, incarnation, call }),
                namespace, group, action, device_id, epoch, route_index,
                remaining: remaining.map(|(seconds, nanos)| prost_types::Duration { seconds, nanos }),
                payload_bytes: payload.len() as u64,
                payload, content_type, metadata, labels, request_id, idempotent, accept_gzip,
                attempt: attempt as u32,
                may_queue, affinity_hash, avoided_device_ids, caller,
            }
        }
    }

    /// Returns the expected result of decoding `message`.
    fn expected_decoding(message: &ForwardCall) -> ForwardedCall<'_> {
        let mut labels: Vec<(&str, &str)> =
            message.labels.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
        labels.sort_unstable();
        ForwardedCall {
            token: message.token.unwrap_or_default(),
            namespace: &message.namespace,
            group: &message.group,
            action: &message.action,
            device_id: &message.device_id,
            epoch: message.epoch,
            route_index: message.route_index,
            remaining: message.remaining.unwrap_or_default(),
            payload: &message.payload,
            payload_bytes: message.payload_bytes,
            request_id: &message.request_id,
            caller: &message.caller,
            idempotent: message.idempotent,
            accept_gzip: message.accept_gzip,
            may_queue: message.may_queue,
            affinity_hash: message.affinity_hash,
            avoided: message.avoided_device_ids.iter().map(String::as_str).collect(),
            content_type: &message.content_type,
            metadata: Vec::new(),
            labels,
        }
    }

    /// Asserts that `bytes` decodes to `message`. The media type and metadata are compared as
    /// `Headers`.
    fn assert_same(bytes: &[u8], message: &ForwardCall) {
        let mut read = ForwardedCall::read(bytes).expect("failed to decode the call");
        assert_eq!(read.headers(), Headers::new(message.content_type.clone(), message.metadata.clone()));
        read.metadata.clear();
        assert_eq!(read, expected_decoding(message));
    }

    proptest! {
        #[test]
        fn decoding_matches_generated_message(first in message(), second in message()) {
            assert_same(&first.encode_to_vec(), &first);
            // Cover reordered, unknown and repeated fields. The last occurrence wins.
            let mut both = first.encode_to_vec();
            put_bytes(99, b"of a later version", &mut both);
            second.encode(&mut both).expect("encoding into a Vec cannot fail");
            assert_same(&both, &ForwardCall::decode(&both[..]).expect("failed to decode the generated message"));
        }

        #[test]
        fn encoding_matches_generated_message(mut message in message(), call_id: u64, seconds in 0..10_000_u64) {
            let call = Call {
                namespace: (&message.namespace).into(),
                caller: (&message.caller).into(),
                headers: Headers::new(message.content_type.clone(), message.metadata.clone()),
                labels: message.labels.iter().map(|(key, value)| (key.into(), value.into())).collect(),
                payload: message.payload.clone(),
                idempotent: message.idempotent,
                accept_gzip: message.accept_gzip,
                ..Call::new(&message.group, &message.action, &message.request_id)
            };
            let token = wire::token_of(message.token);
            let routed = RoutedCall {
                call: &call,
                token,
                device: &message.device_id,
                epoch: Epoch(message.epoch),
                index: LogIndex(message.route_index),
                attempt: message.attempt,
                queueing: if message.may_queue { Queueing::Allowed } else { Queueing::Forbidden },
                affinity: Some(KeyHash(message.affinity_hash)),
                avoided: &message.avoided_device_ids.iter().map(String::as_str).collect::<Vec<_>>(),
            };
            let payload = FirstPart { bytes: &message.payload, total: message.payload.len() as u64 };
            let mut written = Vec::new();
            write(call_id, &routed, payload, &mut written);
            set_remaining(&mut written, Duration::new(seconds, 999));
            if !payload.is_copied() {
                written.extend(&message.payload);
            }
            message.remaining = Some(prost_types::Duration { seconds: seconds as i64, nanos: 999 });
            let peer::CallToken { origin, incarnation, .. } = message.token.unwrap_or_default();
            message.token = Some(peer::CallToken { origin, incarnation, call: call_id });
            let kind = Some(call_frame::Kind::Call(Box::new(message)));
            let packet = LinkRequest { frames: vec![CallFrame { call_id, kind }], made_at_ms: 0 };
            prop_assert_eq!(LinkRequest::decode(&written[..]), Ok(packet));
        }
    }

    #[test]
    fn maximum_remaining_time_fits_reserved_field() {
        let call = Call::new("g", "a", "r");
        let token = CallToken { origin: NodeId(1), incarnation: Incarnation(1), call: 1 };
        let (epoch, index, queueing) = (Epoch(0), LogIndex(0), Queueing::Allowed);
        let routed = RoutedCall {
            call: &call,
            token,
            device: "",
            epoch,
            index,
            attempt: 1,
            queueing,
            affinity: None,
            avoided: &[],
        };
        let mut written = Vec::new();
        write(1, &routed, FirstPart { bytes: &[], total: 0 }, &mut written);
        for (time, read) in [(Duration::MAX, limits::DURATION_MAX), (Duration::ZERO, Duration::ZERO)] {
            set_remaining(&mut written, time);
            let frame = super::super::frames(&written)
                .next()
                .expect("packet should contain a frame")
                .expect("frame should be well-formed");
            let frame = super::super::RawFrame::read(frame).expect("failed to parse the raw frame");
            let call = ForwardedCall::read(frame.contents).expect("failed to decode the call");
            assert_eq!(wire::from_proto(Some(call.remaining)), read);
        }
    }
}
