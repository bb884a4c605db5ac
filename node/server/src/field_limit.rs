//! Bounds the number of fields in an encoded protobuf message before it is decoded.
//!
//! A size limit alone is not enough. An empty list element takes two bytes on the wire and up to
//! hundreds in memory, so one message of `max_payload` could allocate gigabytes and occupy a runtime
//! thread for seconds before validation rejects it.

use std::sync::LazyLock;

use prost_reflect::{DescriptorPool, Kind, MessageDescriptor};
use rollcall_proto::{
    FILE_DESCRIPTOR_SET,
    fields::{Fields, Value},
};
use thiserror::Error;

/// The maximum number of fields in a message, including nested ones. The largest valid messages
/// stay below it: an `InvokeStream` message with 10,000 calls, and a device frame with three lists
/// of calls, each as long as the maximum device capacity.
pub(crate) const MAX_FIELDS: usize = 500_000;
/// The maximum nesting depth of a message, equal to prost's recursion limit.
const MAX_DEPTH: u32 = 100;

static TYPES: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(FILE_DESCRIPTOR_SET).unwrap_or_default());

/// The reason for rejecting a message before decoding it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub(crate) enum FieldLimitError {
    #[error("the message has more than {MAX_FIELDS} fields and list elements")]
    TooManyFields,
    #[error("the message is not valid protobuf")]
    Malformed,
}

/// Checks a message of the type with the full name `type_name`. Allocates nothing, and skips payloads.
#[inline]
pub(crate) fn check(type_name: &str, message: &[u8]) -> Result<(), FieldLimitError> {
    // Every field and list element takes at least one byte.
    if message.len() <= MAX_FIELDS {
        return Ok(());
    }
    let descriptor = TYPES.get_message_by_name(type_name).ok_or(FieldLimitError::Malformed)?;
    let mut remaining = MAX_FIELDS;
    count(&descriptor, message, MAX_DEPTH, &mut remaining)
}

fn count(
    descriptor: &MessageDescriptor,
    message: &[u8],
    depth: u32,
    remaining: &mut usize,
) -> Result<(), FieldLimitError> {
    let depth = depth.checked_sub(1).ok_or(FieldLimitError::Malformed)?;
    for field in Fields::of(message) {
        // Reject malformed input here, because prost may decode past the end of a malformed nested
        // message, into fields that were not counted.
        let (number, value) = field.map_err(|_unusual| FieldLimitError::Malformed)?;
        *remaining = remaining.checked_sub(1).ok_or(FieldLimitError::TooManyFields)?;
        let Value::Bytes(bytes) = value else { continue };
        match descriptor.get_field(number).map(|field| field.kind()) {
            Some(Kind::Message(nested)) => count(&nested, bytes, depth, remaining)?,
            Some(Kind::String | Kind::Bytes) | None => {}
            // A packed list of numbers.
            Some(_) => {
                *remaining = remaining.checked_sub(bytes.len()).ok_or(FieldLimitError::TooManyFields)?
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use rollcall_proto::{api::InvokeRequest, fields::put_bytes};

    use super::*;

    const CALL: &str = "rollcall.v1.InvokeRequest";
    const STREAM: &str = "rollcall.v1.InvokeStreamRequest";

    /// An `InvokeStreamRequest` whose packet holds `frames`.
    fn packet(frames: &[u8]) -> Vec<u8> {
        let mut message = Vec::new();
        put_bytes(4, frames, &mut message);
        message
    }

    #[test]
    fn payload_counts_as_one_field_regardless_of_content() {
        let payload = [0x0a, 0].repeat(MAX_FIELDS + 1).into();
        assert_eq!(check(CALL, &InvokeRequest { payload, ..Default::default() }.encode_to_vec()), Ok(()));
    }

    #[test]
    fn nested_elements_count_against_limit() {
        let empty_frames = |count| packet(&[0x0a, 0].repeat(count));
        assert_eq!(check(STREAM, &empty_frames(MAX_FIELDS - 1)), Ok(()));
        assert_eq!(check(STREAM, &empty_frames(MAX_FIELDS)), Err(FieldLimitError::TooManyFields));
    }

    #[test]
    fn field_extending_beyond_its_parent_is_malformed() {
        let hidden = packet(&[0x0a, 0].repeat(MAX_FIELDS));
        let mut frame = Vec::new();
        put_bytes(1, &hidden, &mut frame);
        let prefix = frame.len() - hidden.len();
        let message = [&packet(&frame[..prefix])[..], &hidden].concat();
        assert_eq!(check(STREAM, &message), Err(FieldLimitError::Malformed));
    }
}
