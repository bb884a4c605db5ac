//! A hand-written codec for the frames that carry a device's reply to the origin, including replies
//! replayed after a reconnect.
//!
//! Compared with the generated types, this saves 5% of a forwarded call's instructions with 256
//! calls in flight on an `InvokeStream`.

use bytes::Bytes;
use rollcall_proto::{
    field_numbers::peer::{forward_reply as field, replayed_answer},
    fields::{Fields, put_bytes, put_duration, put_entry, put_message, put_number},
};
use rollcall_registry::model::ids::{DeviceKey, Epoch};

use super::{FirstPart, Malformed, field as frame};
use crate::{
    links::wire,
    model::{
        call_token::CallToken,
        delivery::{DeviceReply, DeviceTimings},
        headers::Headers,
    },
};

/// Encodes a reply frame. If `payload` is not copied, the caller must send it after the frame.
pub(crate) fn write(
    call_id: u64,
    group_calls: Option<u64>,
    reply: &DeviceReply,
    payload: FirstPart<'_>,
    into: &mut Vec<u8>,
) {
    let following = payload.following();
    put_message(frame::FRAME, following, into, |into| {
        put_number(frame::CALL_ID, call_id, into);
        if let Some(calls) = group_calls {
            // Zero is meaningful here, and `put_number` would omit it.
            prost::encoding::uint64::encode(frame::GROUP_CALLS, &calls, into);
        }
        put_message(frame::REPLY, following, into, |into| write_reply(reply, payload, into));
    });
}

/// Encodes the frame of a replayed reply. If `payload` is not copied, the caller must send it after
/// the frame.
pub(crate) fn write_replay(
    number: u64,
    (token, device, epoch): (CallToken, &DeviceKey, Epoch),
    reply: &DeviceReply,
    payload: FirstPart<'_>,
    into: &mut Vec<u8>,
) {
    let following = payload.following();
    put_message(frame::FRAME, following, into, |into| {
        put_number(frame::CALL_ID, number, into);
        put_message(frame::REPLAY, following, into, |into| {
            let token = wire::token_to_proto(token);
            prost::encoding::message::encode(replayed_answer::TOKEN, &token, into);
            put_bytes(replayed_answer::NAMESPACE, device.namespace.as_bytes(), into);
            put_bytes(replayed_answer::DEVICE_ID, device.device.as_bytes(), into);
            put_number(replayed_answer::EPOCH, epoch.0, into);
            put_message(replayed_answer::REPLY, following, into, |into| write_reply(reply, payload, into));
        });
    });
}

fn write_reply(reply: &DeviceReply, payload: FirstPart<'_>, into: &mut Vec<u8>) {
    let DeviceReply { headers, device_id, epoch, timings, .. } = reply;
    put_number(field::PAYLOAD_BYTES, payload.total, into);
    put_bytes(field::CONTENT_TYPE, headers.content_type().as_bytes(), into);
    headers.metadata().for_each(|entry| put_entry(field::METADATA, entry, into));
    put_bytes(field::DEVICE_ID, device_id.as_bytes(), into);
    put_number(field::EPOCH, epoch.0, into);
    let DeviceTimings { queue, write, device } = *timings;
    for (field, time) in [(field::QUEUE, queue), (field::WRITE, write), (field::DEVICE, device)] {
        if !time.is_zero() {
            put_duration(field, time, into);
        }
    }
    payload.write(field::PAYLOAD, into);
}

/// Decodes the body of a reply frame. Also returns the length of the complete payload, because the
/// reply may contain only its first part.
pub(crate) fn read(packet: &Bytes, contents: &[u8]) -> Result<(DeviceReply, u64), Malformed> {
    let (mut payload, mut payload_bytes) = (&[][..], 0);
    let (mut content_type, mut metadata) = ("", Vec::new());
    let (mut device_id, mut epoch) = ("", 0);
    let [mut queue, mut write, mut device] = [prost_types::Duration::default(); 3];
    for field in Fields::of(contents) {
        let (field, value) = field?;
        match field {
            field::PAYLOAD => payload = value.bytes()?,
            field::PAYLOAD_BYTES => payload_bytes = value.number()?,
            field::CONTENT_TYPE => content_type = value.text()?,
            field::METADATA => metadata.push(value.entry()?),
            field::DEVICE_ID => device_id = value.text()?,
            field::EPOCH => epoch = value.number()?,
            field::QUEUE => value.merge_duration(&mut queue)?,
            field::WRITE => value.merge_duration(&mut write)?,
            field::DEVICE => value.merge_duration(&mut device)?,
            _ => {}
        }
    }
    let metadata = metadata.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    let reply = DeviceReply {
        payload: packet.slice_ref(payload).into(),
        headers: Headers::new(content_type.to_owned(), metadata),
        device_id: device_id.into(),
        epoch: Epoch(epoch),
        timings: DeviceTimings {
            queue: wire::from_proto(Some(queue)),
            write: wire::from_proto(Some(write)),
            device: wire::from_proto(Some(device)),
        },
        through: None,
    };
    Ok((reply, payload_bytes))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::*;
    use prost::Message;
    use rollcall_proto::peer::{
        CallFrame, ForwardReply, LinkRequest, LinkResponse, ReplayedAnswer, ReplyFrame, call_frame,
        replayed_answer, reply_frame,
    };
    use rollcall_registry::model::ids::{Incarnation, NodeId};

    use super::*;

    prop_compose! {
        fn message()(
            content_type in ".{0,40}",
            device_id in ".{0,40}",
            metadata in prop::collection::hash_map(".{0,20}", ".{0,200}", 0..4),
            payload in prop::collection::vec(any::<u8>(), 0..300),
            repeated in prop::sample::select(vec![0, 1, 40]),
            epoch: u64,
            times in prop::array::uniform3((0..10_000_i64, 0..1_000_000_000_i32)),
        ) -> ForwardReply {
            let [queue, write, device] = times.map(|(seconds, nanos)| {
                let duration = prost_types::Duration { seconds, nanos };
                (duration != prost_types::Duration::default()).then_some(duration)
            });
            let payload = Bytes::from(payload.repeat(repeated));
            ForwardReply {
                payload_bytes: payload.len() as u64,
                payload, content_type, metadata, device_id, epoch, queue, write, device,
            }
        }
    }

    fn read_whole(message: &ForwardReply) -> DeviceReply {
        let bytes = Bytes::from(message.encode_to_vec());
        read(&bytes, &bytes).expect("failed to decode the reply").0
    }

    proptest! {
        #[test]
        fn decoding_matches_generated_message(first in message(), second in message()) {
            // Cover reordered, unknown and repeated fields. The last occurrence wins.
            let mut both = first.encode_to_vec();
            put_bytes(99, b"of a later version", &mut both);
            second.encode(&mut both).expect("encoding into a Vec cannot fail");
            let both = Bytes::from(both);
            for bytes in [Bytes::from(first.encode_to_vec()), both] {
                let message = ForwardReply::decode(&bytes[..]).expect("failed to decode the generated message");
                let (reply, payload_bytes) = read(&bytes, &bytes).expect("failed to decode the reply");
                let time = |part: Option<prost_types::Duration>| {
                    part.map_or(Duration::ZERO, |it| Duration::new(it.seconds as u64, it.nanos as u32))
                };
                prop_assert_eq!(payload_bytes, message.payload_bytes);
                prop_assert_eq!(reply.payload.into_bytes(), message.payload);
                let headers = Headers::new(message.content_type, message.metadata);
                prop_assert_eq!(reply.headers, headers);
                prop_assert_eq!((reply.device_id.as_str(), reply.epoch.0), (&*message.device_id, message.epoch));
                let DeviceTimings { queue, write, device } = reply.timings;
                prop_assert_eq!([queue, write, device], [message.queue, message.write, message.device].map(time));
            }
        }

        #[test]
        fn encoding_matches_generated_message(message in message(), call_id: u64, group_calls: Option<u64>) {
            let mut reply = read_whole(&message);
            let first = std::mem::take(&mut reply.payload).into_bytes();
            let payload = FirstPart { bytes: &first, total: first.len() as u64 };
            let following = if payload.is_copied() { &[][..] } else { &first[..] };

            let mut written = Vec::new();
            write(call_id, group_calls, &reply, payload, &mut written);
            written.extend(following);
            let kind = Some(reply_frame::Kind::Reply(Box::new(message.clone())));
            let packet = LinkResponse { frames: vec![ReplyFrame { call_id, group_calls, kind, ..Default::default() }] };
            prop_assert_eq!(LinkResponse::decode(&written[..]), Ok(packet));

            let mut written = Vec::new();
            let token = CallToken { origin: NodeId(1), incarnation: Incarnation(2), call: call_id };
            let device = DeviceKey::new("n", "d");
            write_replay(9, (token, &device, Epoch(4)), &reply, payload, &mut written);
            written.extend(following);
            let replay = ReplayedAnswer {
                token: Some(wire::token_to_proto(token)),
                namespace: "n".to_owned(),
                device_id: "d".to_owned(),
                epoch: 4,
                answer: Some(replayed_answer::Answer::Reply(message)),
            };
            let frame = CallFrame { call_id: 9, kind: Some(call_frame::Kind::Replay(replay)) };
            prop_assert_eq!(LinkRequest::decode(&written[..]), Ok(LinkRequest { frames: vec![frame], made_at_ms: 0 }));
        }
    }
}
