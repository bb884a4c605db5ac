//! Encodes the results of device commands as the registry stores them.

use bytes::Bytes;
use prost::Message;
use rollcall_registry::model::{device_command::DeviceCommandResult, ids::DeviceCommandId};
use rollcall_router::{Failure, Outcome, Reason, Reply};

use crate::{
    calls::policy::command_request_id,
    limits::{COMMAND_PAYLOAD_BYTES, METADATA_BYTES},
    messages::{self, response},
};

/// Encodes a reply for storage. An oversized reply is stored as a `PAYLOAD_TOO_LARGE` failure.
pub(super) fn encode_reply(
    reply: Reply,
    command: DeviceCommandId,
    cluster_id: String,
) -> DeviceCommandResult {
    let (bytes, device) = (reply.payload.len(), reply.device_id.clone());
    let message = response(reply, command_request_id(command), cluster_id);
    if bytes <= COMMAND_PAYLOAD_BYTES && message.encoded_len() - bytes <= 2 * METADATA_BYTES {
        return DeviceCommandResult::Response(message.encode_to_vec().into());
    }
    let problem = format!(
        "the reply or its metadata is too large to store: the payload has {bytes} bytes, and the limit \
         for a device command is {COMMAND_PAYLOAD_BYTES} bytes"
    );
    encode_failure(Failure::new(Reason::PayloadTooLarge, Outcome::Executed, problem).on_device(device))
}

/// Encodes a failure as a command's final result.
pub(super) fn encode_failure(failure: Failure) -> DeviceCommandResult {
    DeviceCommandResult::Failure(encoded(failure))
}

/// Encodes a failure as its protobuf message.
pub(super) fn encoded(failure: Failure) -> Bytes {
    messages::to_proto(failure).encode_to_vec().into()
}
