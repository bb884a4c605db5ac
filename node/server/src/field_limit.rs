//! Bounds the depth and the number of fields of a protobuf or JSON message before it is decoded.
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
/// The maximum number of nested messages, and of objects and arrays in JSON. Each can take a kilobyte
/// of memory. An `InvokeStream` message with 10,000 calls has up to four for each call.
pub(crate) const MAX_NESTED: usize = 100_000;
/// The maximum nesting depth of a message. No valid message is half as deep.
const MAX_DEPTH: u32 = 32;
/// Upper bounds on the memory that a JSON object or array, and each of their elements, takes while
/// it is converted to protobuf.
const JSON_NESTED_BYTES: usize = 1024;
const JSON_ELEMENT_BYTES: usize = 256;

static TYPES: LazyLock<DescriptorPool> =
    LazyLock::new(|| DescriptorPool::decode(FILE_DESCRIPTOR_SET).unwrap_or_default());

/// The reason for rejecting a message before decoding it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub(crate) enum FieldLimitError {
    #[error("the message has more than {MAX_FIELDS} fields and list elements")]
    TooManyFields,
    #[error("the message has more than {MAX_NESTED} fields and list elements that are messages")]
    TooManyNested,
    #[error("the message is nested more than {MAX_DEPTH} levels deep")]
    TooDeep,
    #[error("the message is not valid protobuf")]
    Malformed,
}

/// Checks a message of the type with the full name `type_name`. Allocates nothing, and skips payloads.
#[inline]
pub(crate) fn check(type_name: &str, message: &[u8]) -> Result<(), FieldLimitError> {
    // A nested message takes at least two bytes, and prost itself limits the depth.
    if message.len() <= 2 * MAX_NESTED {
        return Ok(());
    }
    let descriptor = TYPES.get_message_by_name(type_name).ok_or(FieldLimitError::Malformed)?;
    count(&descriptor, message, MAX_DEPTH, &mut Counts::default())
}

/// Checks a JSON message, and returns an upper bound on the memory that its decoded structure takes
/// in addition to its strings. Allocates nothing, and leaves syntax errors to the parser.
pub(crate) fn check_json(json: &[u8]) -> Result<usize, FieldLimitError> {
    let mut counts = Counts::default();
    let mut depth = 0_u32;
    let mut bytes = json.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => {
                while bytes.find(|byte| matches!(byte, b'"' | b'\\')) == Some(&b'\\') {
                    bytes.next();
                }
            }
            b'{' | b'[' => {
                depth += 1;
                if depth > MAX_DEPTH {
                    return Err(FieldLimitError::TooDeep);
                }
                counts.add_nested()?;
                // No comma precedes the first element.
                counts.add_fields(1)?;
            }
            b'}' | b']' => depth = depth.saturating_sub(1),
            b',' => counts.add_fields(1)?,
            _ => {}
        }
    }
    Ok(counts.nested * JSON_NESTED_BYTES + counts.fields * JSON_ELEMENT_BYTES)
}

#[derive(Default)]
struct Counts {
    fields: usize,
    nested: usize,
}

impl Counts {
    fn add_fields(&mut self, count: usize) -> Result<(), FieldLimitError> {
        self.fields += count;
        if self.fields > MAX_FIELDS { Err(FieldLimitError::TooManyFields) } else { Ok(()) }
    }

    fn add_nested(&mut self) -> Result<(), FieldLimitError> {
        self.nested += 1;
        if self.nested > MAX_NESTED { Err(FieldLimitError::TooManyNested) } else { Ok(()) }
    }
}

fn count(
    descriptor: &MessageDescriptor,
    message: &[u8],
    depth: u32,
    counts: &mut Counts,
) -> Result<(), FieldLimitError> {
    let depth = depth.checked_sub(1).ok_or(FieldLimitError::TooDeep)?;
    for field in Fields::of(message) {
        // Reject malformed input here, because prost may decode past the end of a malformed nested
        // message, into fields that were not counted.
        let (number, value) = field.map_err(|_unusual| FieldLimitError::Malformed)?;
        counts.add_fields(1)?;
        let Value::Bytes(bytes) = value else { continue };
        match descriptor.get_field(number).map(|field| field.kind()) {
            Some(Kind::Message(nested)) => {
                if !nested.is_map_entry() {
                    counts.add_nested()?;
                }
                count(&nested, bytes, depth, counts)?;
            }
            Some(Kind::String | Kind::Bytes) | None => {}
            // A packed list of numbers.
            Some(_) => counts.add_fields(bytes.len())?,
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
        assert_eq!(check(STREAM, &empty_frames(MAX_NESTED - 1)), Ok(()));
        assert_eq!(check(STREAM, &empty_frames(MAX_NESTED)), Err(FieldLimitError::TooManyNested));
        let metadata = |count| [0x3a, 0].repeat(count);
        assert_eq!(check(CALL, &metadata(MAX_FIELDS)), Ok(()));
        assert_eq!(check(CALL, &metadata(MAX_FIELDS + 1)), Err(FieldLimitError::TooManyFields));
    }

    #[test]
    fn json_is_limited_by_its_structure_and_not_by_its_strings() {
        let check = |json: String| check_json(json.as_bytes()).map(drop);
        assert_eq!(check(format!(r#"["\"{}\\"]"#, "[{,".repeat(MAX_FIELDS))), Ok(()));
        assert_eq!(check(format!(r#"["\\",{}"#, "[".repeat(32))), Err(FieldLimitError::TooDeep));
        assert_eq!(check("[[]]".repeat(MAX_NESTED)), Err(FieldLimitError::TooManyNested));
        assert_eq!(check(format!("[{}", "1,".repeat(MAX_FIELDS))), Err(FieldLimitError::TooManyFields));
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
