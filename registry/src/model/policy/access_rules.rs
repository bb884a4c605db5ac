//! The access rules stored in the cluster.

use std::sync::Arc;

use rollcall_proto::storage::AccessRulesRecord;

use crate::{codec::CodecError, model::ids::Etag};

/// The stored access rules. The registry treats their text as opaque.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccessRules {
    /// Replaced on every update.
    pub etag: Etag,
    /// The contents of an `access` file. Never empty, and at most
    /// [`crate::limits::ACCESS_RULES_BYTES`] long.
    pub text: Arc<str>,
}

impl AccessRules {
    pub(super) fn to_record(&self) -> AccessRulesRecord {
        AccessRulesRecord { etag: self.etag.0, text: self.text.to_string() }
    }

    /// # Errors
    /// Fails if the text is empty, because such a record is never written.
    pub(super) fn from_record(record: AccessRulesRecord) -> Result<Self, CodecError> {
        if record.text.is_empty() {
            return Err(CodecError::Missing("the text of the access rules"));
        }
        Ok(Self { etag: Etag(record.etag), text: record.text.into() })
    }
}
