//! Protobuf descriptors of the public API, used for JSON transcoding, policy files and gRPC
//! reflection.

use std::sync::LazyLock;

use bytes::Bytes;
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor, SerializeOptions};
use prost_types::FileDescriptorSet;
use rollcall_proto::FILE_DESCRIPTOR_SET;
use serde_json::Serializer;

/// The descriptor pool of `rollcall.v1`.
pub static API: LazyLock<DescriptorPool> = LazyLock::new(|| {
    // The descriptors are embedded at build time, and a test verifies that they load.
    DescriptorPool::from_file_descriptor_set(api_files()).unwrap_or_default()
});

/// Returns the file descriptors of `rollcall.v1` and its imports.
pub(crate) fn api_files() -> FileDescriptorSet {
    let mut all = FileDescriptorSet::decode(FILE_DESCRIPTOR_SET).unwrap_or_default();
    all.file.retain(|file| file.package() == "rollcall.v1" || file.package().starts_with("google."));
    all
}

/// Converts an encoded protobuf message to JSON. Fields keep their `.proto` names, which every
/// conforming parser accepts.
///
/// # Errors
/// Fails if `proto` is not a valid encoding of `message`.
pub fn to_json(message: MessageDescriptor, proto: Bytes) -> Result<Vec<u8>, String> {
    let read = DynamicMessage::decode(message, proto).map_err(|error| error.to_string())?;
    let mut json = Vec::new();
    let options = SerializeOptions::new().use_proto_field_name(true);
    let written = read.serialize_with_options(&mut Serializer::new(&mut json), &options);
    written.map_err(|error| error.to_string())?;
    Ok(json)
}
