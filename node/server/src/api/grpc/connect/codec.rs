//! Translates messages between JSON and protobuf.

use bytes::Bytes;
use prost::Message;
use prost_reflect::{DynamicMessage, MessageDescriptor};
use serde_json::Deserializer;

pub(super) use crate::api::grpc::framing::{COMPRESSED, END, Frames, frame};
use crate::{
    descriptors,
    field_limit::{FieldLimitError, MAX_FIELDS},
    limits::JSON_AT_ONCE_BYTES,
};

/// Converts a JSON message to protobuf. Empty input is treated as an empty message.
///
/// # Errors
/// Fails if the input is not JSON, or has too many fields, an unknown field or an invalid value.
pub(super) async fn to_proto(message: MessageDescriptor, json: Bytes) -> Result<Vec<u8>, String> {
    if json.is_empty() {
        return Ok(Vec::new());
    }
    offload_if_large(json.len(), move || {
        // Estimate the number of fields by counting commas. They separate all fields and list
        // elements, and never occur in base64 payloads.
        if json.len() > MAX_FIELDS && json.iter().filter(|byte| **byte == b',').count() >= MAX_FIELDS {
            return Err(FieldLimitError::TooManyFields.to_string());
        }
        // Windows editors start a file with a byte-order mark, which RFC 8259 allows parsers to
        // ignore.
        let mut reader = Deserializer::from_slice(json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&json));
        let read = DynamicMessage::deserialize(message, &mut reader).map_err(|error| explain(&error))?;
        reader.end().map_err(|error| error.to_string())?;
        Ok(read.encode_to_vec())
    })
    .await
}

/// Converts a protobuf message to JSON.
///
/// # Errors
/// Fails if `proto` is not a valid encoding of `message`.
pub(super) async fn to_json(message: MessageDescriptor, proto: Bytes) -> Result<Vec<u8>, String> {
    offload_if_large(proto.len(), move || descriptors::to_json(message, proto)).await
}

/// Formats a parse error, and adds a hint if the parser's message does not suggest a fix.
fn explain(error: &serde_json::Error) -> String {
    let message = error.to_string();
    if message.starts_with("invalid field mask") {
        format!("{message}: write the field names in lowerCamelCase, such as `maxTimeout`")
    } else {
        message
    }
}

/// Runs `work` inline for small inputs, and otherwise on the blocking pool, so that it does not
/// delay other requests.
async fn offload_if_large<T: Send + 'static>(
    bytes: usize,
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    if bytes <= JSON_AT_ONCE_BYTES {
        return work();
    }
    tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())?
}

#[cfg(test)]
mod tests {
    use futures::executor::block_on;

    use super::*;
    use crate::{descriptors::API, scaling::assert_linear};

    fn message(name: &str) -> MessageDescriptor {
        API.get_message_by_name(name).unwrap()
    }

    #[test]
    fn object_with_many_keys_takes_linear_work() {
        let json = |count| {
            let entries: Vec<_> = (0..count).map(|n| format!(r#""{n}":"""#)).collect();
            Bytes::from(format!(r#"{{"metadata":{{{}}}}}"#, entries.join(",")))
        };
        assert_linear("JSON request", 300, json, |json| {
            block_on(to_proto(message("rollcall.v1.InvokeRequest"), json.clone())).unwrap();
        });
    }

    #[tokio::test]
    async fn list_with_too_many_elements_is_refused() {
        let json = format!(r#"{{"frames":[{}{{}}]}}"#, "{},".repeat(MAX_FIELDS));
        let error = to_proto(message("rollcall.v1.FramePacket"), json.into()).await.unwrap_err();
        assert!(error.contains("list elements"), "{error}");
    }
}
