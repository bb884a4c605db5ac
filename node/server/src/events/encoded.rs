//! An event in its wire formats. Each format is produced once, however many subscribers receive it.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;

use crate::descriptors::{API, to_json};

/// An encoded [`Event`](rollcall_proto::api::Event). Cheap to clone.
#[derive(Debug, Clone)]
pub struct EncodedEvent {
    proto: Bytes,
    /// `None` for an event with a single receiver, which saves an allocation.
    shared_json: Option<Arc<OnceLock<Option<Bytes>>>>,
}

impl EncodedEvent {
    /// Returns the protobuf encoding.
    pub fn proto(&self) -> &Bytes {
        &self.proto
    }

    /// Makes all later clones share one conversion to JSON.
    pub(super) fn share_json(&mut self) {
        self.shared_json.get_or_insert_default();
    }

    /// Returns the JSON encoding, or `None` if another node sent invalid protobuf.
    pub fn json(&self) -> Option<Bytes> {
        let convert = || {
            to_json(API.get_message_by_name("rollcall.v1.Event")?, self.proto.clone()).ok().map(Bytes::from)
        };
        match &self.shared_json {
            Some(shared) => shared.get_or_init(convert).clone(),
            None => convert(),
        }
    }
}

impl From<Bytes> for EncodedEvent {
    fn from(proto: Bytes) -> Self {
        Self { proto, shared_json: None }
    }
}
