//! Translates messages between JSON and protobuf.

use bytes::Bytes;
use prost::Message;
use prost_reflect::{DynamicMessage, MessageDescriptor};
use serde_json::Deserializer;

pub(super) use crate::api::grpc::framing::{COMPRESSED, END, Frames, frame};
use crate::{descriptors, field_limit, limits::JSON_INLINE_BYTES};

/// Returns an upper bound on the memory that [`to_proto`] needs for the structure of `json`.
///
/// # Errors
/// Fails if the input is too deep or has too many fields.
pub(super) async fn structure_bytes(json: Bytes) -> Result<usize, String> {
    offload_if_large(json.len(), move || field_limit::check_json(&json).map_err(|error| error.to_string()))
        .await
}

/// Converts a JSON message that has passed [`structure_bytes`] to protobuf. Empty input is treated as
/// an empty message.
///
/// # Errors
/// Fails if the input is not JSON, or has an unknown field or an invalid value.
pub(super) async fn to_proto(message: MessageDescriptor, json: Bytes) -> Result<Vec<u8>, String> {
    if json.is_empty() {
        return Ok(Vec::new());
    }
    offload_if_large(json.len(), move || {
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
    if bytes <= JSON_INLINE_BYTES {
        return work();
    }
    tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())?
}

#[cfg(test)]
mod tests {
    use futures::executor::block_on;

    use proptest::prelude::*;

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
    async fn deeply_nested_packets_are_refused() {
        let json = format!("{}{{}}{}", r#"{"packet":{"frames":["#.repeat(30), "]}}".repeat(30));
        let error = structure_bytes(json.into()).await.unwrap_err();
        assert!(error.contains("levels deep"), "{error}");
    }

    /// Generates `InvokeStreamRequest`s of the shapes that take the most memory per byte.
    fn stream_request() -> impl Strategy<Value = String> {
        let metadata = (0..200_usize).prop_map(|count| {
            let entries: Vec<_> = (0..count).map(|n| format!(r#""{n}":"""#)).collect();
            format!(r#"{{"call":{{"timeout":"1s","metadata":{{{}}}}}}}"#, entries.join(","))
        });
        let frames =
            [r"{}", r#"{"tag":1}"#, r#"{"cancel":{}}"#, r#"{"call":{"connectWait":"1s","timeout":"1s"}}"#];
        let leaf = prop_oneof![prop::sample::select(frames.to_vec()).prop_map(str::to_owned), metadata];
        leaf.prop_recursive(8, 32, 2, |frame| {
            (frame, 1..40_usize).prop_map(|(frame, count)| {
                let count = count.min(JSON_INLINE_BYTES / 2 / frame.len()).max(1);
                format!(r#"{{"packet":{{"frames":[{}]}}}}"#, vec![frame; count].join(","))
            })
        })
    }

    proptest! {
        #[test]
        fn conversion_allocates_no_more_than_is_charged(json in stream_request()) {
            let (json, descriptor) = (Bytes::from(json), message("rollcall.v1.InvokeStreamRequest"));
            let charged = field_limit::check_json(&json).unwrap() + 2 * json.len();
            let convert = || drop(block_on(to_proto(descriptor.clone(), json.clone())).unwrap());
            let allocated = allocation_counter::measure(convert).bytes_max;
            prop_assert!(allocated <= charged as u64, "{allocated} bytes for {} bytes of JSON", json.len());
        }
    }
}
