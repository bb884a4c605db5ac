//! Encodes a reply as an [`InvokeResponse`](rollcall_proto::api::InvokeResponse) whose payload comes
//! last, so that a large one need not be copied.

use bytes::Bytes;
use prost::Message;
use rollcall_proto::{
    field_numbers::api::invoke_response::PAYLOAD,
    fields::put_length,
    grpc_messages::{PREFIX_BYTES, prefix},
};
use rollcall_transport::limits::UNCOUNTED_BYTES;

use super::service::invoke_response;
use crate::calls::CallReply;

/// The space reserved for a reply's fields other than the payload and metadata. It is almost always
/// enough.
const REST_BYTES: usize = 192;

/// Encodes a reply up to and including the length of its payload. Returns the payload, which the
/// caller must append.
pub(super) fn write(answer: CallReply, into: &mut Vec<u8>) -> Bytes {
    let mut response = invoke_response(answer);
    let payload = std::mem::take(&mut response.payload);
    response.encode_raw(into);
    put_length(PAYLOAD, payload.len(), into);
    payload
}

/// Returns a reply as a framed gRPC message in two parts. A small payload is copied into the first
/// part, and a large one is returned as the second.
pub(super) fn framed_reply(answer: CallReply) -> (Bytes, Bytes) {
    let is_copied = answer.reply.payload.len() < COPIED_BYTES;
    let copied = if is_copied { answer.reply.payload.len() } else { 0 };
    let mut head = Vec::with_capacity(PREFIX_BYTES + REST_BYTES + copied);
    head.resize(PREFIX_BYTES, 0);
    let payload = write(answer, &mut head);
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
    use rollcall_router::{Reply, Timings};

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
    use rollcall_proto::api::InvokeResponse;

    use super::{testing::reply, *};

    #[test]
    fn encoded_reply_decodes_as_generated_message() {
        for bytes in [0, 300, COPIED_BYTES] {
            let (head, payload) = framed_reply(reply(bytes));
            let whole = [head, payload].concat();
            let (prefix, message) = whole.split_at(PREFIX_BYTES);
            assert_eq!(prefix, [&[0], &(message.len() as u32).to_be_bytes()[..]].concat());
            assert_eq!(InvokeResponse::decode(message), Ok(invoke_response(reply(bytes))));
        }
    }
}
