//! Encodes a reply directly as an [`InvokeResponse`](rollcall_proto::api::InvokeResponse). Building
//! the generated type would copy every string and the payload.

use bytes::Bytes;
use rollcall_proto::{
    field_numbers::api::{invoke_response as field, timings},
    fields::{put_bytes, put_duration, put_entry, put_length, put_message, put_number},
    grpc_messages::{PREFIX_BYTES, prefix},
};
use rollcall_router::Timings;
use rollcall_transport::limits::UNCOUNTED_BYTES;

use crate::calls::CallReply;

/// The space reserved for a reply's fields other than the payload and metadata. It is almost always
/// enough.
const REST_BYTES: usize = 192;

/// Encodes a reply up to and including the length of its payload. The caller must append the
/// payload bytes.
pub(super) fn write(answer: &CallReply, into: &mut Vec<u8>) {
    let reply = &answer.reply;
    into.reserve(REST_BYTES);
    put_bytes(field::CONTENT_TYPE, reply.headers.content_type().as_bytes(), into);
    reply.headers.metadata().for_each(|entry| put_entry(field::METADATA, entry, into));
    put_bytes(field::DEVICE_ID, reply.device_id.as_bytes(), into);
    put_number(field::EPOCH, reply.epoch.0, into);
    put_bytes(field::NODE, reply.node.as_bytes(), into);
    put_bytes(field::REQUEST_ID, answer.request_id.as_bytes(), into);
    put_number(field::ATTEMPTS, reply.attempts.into(), into);
    put_number(field::INDEX, reply.index.0, into);
    put_bytes(field::CLUSTER_ID, answer.cluster_id.as_bytes(), into);
    put_message(field::TIMINGS, 0, into, |into| {
        let Timings { queue, forward, write, device, total } = reply.timings;
        let fields = [timings::QUEUE, timings::FORWARD, timings::WRITE, timings::DEVICE, timings::TOTAL];
        for (part, field) in [queue, forward, write, device, total].into_iter().zip(fields) {
            if let Some(part) = part {
                put_duration(field, part, into);
            }
        }
    });
    put_length(field::PAYLOAD, reply.payload.len(), into);
}

/// Returns a reply as a framed gRPC message in two parts. A small payload is copied into the first
/// part, and a large one is returned as the second.
pub(super) fn framed_reply(answer: CallReply) -> (Bytes, Bytes) {
    let is_copied = answer.reply.payload.len() < COPIED_BYTES;
    let copied = if is_copied { answer.reply.payload.len() } else { 0 };
    let mut head = Vec::with_capacity(PREFIX_BYTES + REST_BYTES + copied);
    head.resize(PREFIX_BYTES, 0);
    write(&answer, &mut head);
    let payload = answer.reply.payload;
    let length = head.len() - PREFIX_BYTES + payload.len();
    head[..PREFIX_BYTES].copy_from_slice(&prefix(length));
    if is_copied {
        head.extend_from_slice(&payload);
        return (head.into(), Bytes::new());
    }
    (head.into(), payload)
}

/// Payloads below this size are copied, which is cheaper than a separate body frame. Larger
/// payloads are not copied, and stay charged to their connection until the transport has sent them.
pub(super) const COPIED_BYTES: usize = UNCOUNTED_BYTES;

#[cfg(test)]
pub(super) mod testing {
    use std::time::Duration;

    use rollcall_registry::model::ids::{Epoch, LogIndex};
    use rollcall_router::Reply;

    use super::*;
    use crate::calls::Headers;

    /// Returns a reply whose payload has `payload` bytes.
    pub(in crate::api::grpc) fn reply(payload: usize) -> CallReply {
        let headers = [("key".to_owned(), "value".to_owned()), ("other".to_owned(), String::new())].into();
        CallReply {
            reply: Reply {
                payload: vec![7; payload].into(),
                headers: Headers::new("text/plain".to_owned(), headers),
                device_id: "phone-1".into(),
                epoch: Epoch(1 << 40),
                node: "n1".into(),
                attempts: 1,
                index: LogIndex(300),
                timings: Timings { device: Some(Duration::from_millis(5)), ..Timings::default() },
            },
            request_id: "r".repeat(24).into(),
            cluster_id: "c".repeat(32).into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::HashMap, sync::Arc, time::Duration};

    use proptest::prelude::*;
    use prost::Message;
    use rollcall_proto::api::InvokeResponse;
    use rollcall_registry::model::ids::{Epoch, LogIndex};
    use rollcall_router::Reply;

    use super::*;
    use crate::{api::grpc::invoke::service::invoke_response, calls::Headers};

    fn part() -> impl Strategy<Value = Option<Duration>> {
        prop::option::of(
            (0..u64::from(u32::MAX), 0..1_000_000_000_u32).prop_map(|(s, ns)| Duration::new(s, ns)),
        )
    }

    prop_compose! {
        fn reply()(
            payload in prop::collection::vec(any::<u8>(), 0..300),
            repeated in prop::sample::select(vec![1, 40]),
            texts in prop::array::uniform5(".{0,40}"),
            metadata in prop::collection::hash_map(".{0,20}", ".{0,200}", 0..4),
            numbers: (u64, u32, u64),
            times in prop::array::uniform5(part()),
        ) -> CallReply {
            let [content_type, device_id, node, request_id, cluster_id] = texts;
            let [queue, forward, write, device, total] = times;
            let metadata: HashMap<String, String> = metadata;
            CallReply {
                reply: Reply {
                    payload: payload.repeat(repeated).into(),
                    headers: Headers::new(content_type, metadata),
                    device_id: device_id.into(),
                    epoch: Epoch(numbers.0),
                    node: node.into(),
                    attempts: numbers.1,
                    index: LogIndex(numbers.2),
                    timings: Timings { queue, forward, write, device, total },
                },
                request_id: request_id.into(),
                cluster_id: Arc::from(cluster_id),
            }
        }
    }

    proptest! {
        #[test]
        fn encoded_reply_decodes_as_generated_message(answer in reply()) {
            let (head, payload) = framed_reply(answer.clone());
            let whole = [head, payload].concat();
            let (prefix, message) = whole.split_at(PREFIX_BYTES);
            prop_assert_eq!(prefix, [&[0], &(message.len() as u32).to_be_bytes()[..]].concat());
            prop_assert_eq!(InvokeResponse::decode(message).expect("reply should decode"), invoke_response(answer));
        }
    }
}
