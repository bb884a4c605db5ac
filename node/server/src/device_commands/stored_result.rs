//! Encodes the results of device commands as the registry stores them.

use bytes::Bytes;
use prost::Message;
use rollcall_proto::api::InvokeResponse;
use rollcall_registry::model::{device_command::DeviceCommandResult, ids::DeviceCommandId};
use rollcall_router::{Failure, Reply};

use crate::{
    calls::policy::command_request_id,
    limits::{COMMAND_PAYLOAD_BYTES, METADATA_BYTES},
    messages::{self, response},
};

/// The metadata key that marks a truncated reply. Its value is the payload's original length.
pub(crate) const TRUNCATED_KEY: &str = "rollcall-truncated";

/// Encodes a reply for storage. An oversized reply is truncated.
pub(super) fn encode_reply(
    reply: Reply,
    command: DeviceCommandId,
    cluster_id: String,
) -> DeviceCommandResult {
    let mut message = response(reply, command_request_id(command), cluster_id);
    truncate(&mut message);
    DeviceCommandResult::Response(message.encode_to_vec().into())
}

fn truncate(message: &mut InvokeResponse) {
    let bytes = message.payload.len();
    let has_long_metadata = message.encoded_len() - bytes > 2 * METADATA_BYTES;
    if has_long_metadata {
        message.metadata.clear();
        message.content_type.clear();
    }
    if bytes > COMMAND_PAYLOAD_BYTES {
        // The rest no longer has its media type: a client would fail to parse half a JSON document.
        let (length, content_type) = match str::from_utf8(&message.payload[..COMMAND_PAYLOAD_BYTES]) {
            Ok(text) => (text.len(), "text/plain"),
            Err(error) if error.error_len().is_none() => (error.valid_up_to(), "text/plain"),
            Err(_) => (COMMAND_PAYLOAD_BYTES, "application/octet-stream"),
        };
        message.payload.truncate(length);
        message.content_type = content_type.to_owned();
    }
    if has_long_metadata || bytes > COMMAND_PAYLOAD_BYTES {
        message.metadata.insert(TRUNCATED_KEY.to_owned(), bytes.to_string());
    }
}

/// Encodes a failure as a command's final result.
pub(super) fn encode_failure(failure: Failure) -> DeviceCommandResult {
    DeviceCommandResult::Failure(encoded(failure))
}

/// Encodes a failure as its protobuf message.
pub(super) fn encoded(failure: Failure) -> Bytes {
    messages::to_proto(failure).encode_to_vec().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn truncated(payload: Vec<u8>) -> (usize, String, Option<String>) {
        let mut message = InvokeResponse {
            payload: payload.into(),
            content_type: "application/json".into(),
            ..Default::default()
        };
        truncate(&mut message);
        (message.payload.len(), message.content_type, message.metadata.remove(TRUNCATED_KEY))
    }

    #[test]
    fn long_reply_is_cut_between_characters_and_marked() {
        assert_eq!(truncated(vec![b'1'; 65_536]), (65_536, "application/json".into(), None));
        assert_eq!(truncated("€".repeat(30_000).into()), (65_535, "text/plain".into(), Some("90000".into())));
        assert_eq!(
            truncated(vec![0xff; 65_537]),
            (65_536, "application/octet-stream".into(), Some("65537".into()))
        );
    }
}
