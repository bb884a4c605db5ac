//! The names under which a call is recorded if it is refused before validation.

use compact_str::CompactString;
use rollcall_proto::control::has_control;
use rollcall_router::{CallKind, CallMetadata};
use tokio::time::Instant;

use super::{CallRequest, InvalidField, validate};
use crate::limits::NAME_BYTES;

/// The names in a request that has not been validated. A name that is unknown, too long or has a
/// control character is empty, so that all of them are safe to store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CallNames {
    namespace: CompactString,
    group: CompactString,
    action: CompactString,
    pub(super) device_id: CompactString,
    request_id: CompactString,
}

impl CallNames {
    #[cold]
    pub fn new(namespace: &str, group: &str, action: &str, device_id: &str, request_id: &str) -> Self {
        let checked = |name: &str| {
            CompactString::from(if name.len() <= NAME_BYTES && !has_control(name) { name } else { "" })
        };
        Self {
            namespace: checked(validate::namespace(namespace)),
            group: checked(group),
            action: checked(action),
            device_id: checked(device_id),
            request_id: checked(request_id),
        }
    }

    pub fn of(request: &CallRequest) -> Self {
        let CallRequest { namespace, group, action, device_id, request_id, .. } = request;
        Self::new(namespace, group, action, device_id, request_id)
    }

    pub(super) fn metadata(&self, arrived: Instant) -> CallMetadata {
        CallMetadata {
            request_id: self.request_id.clone(),
            namespace: self.namespace.clone(),
            group: self.group.clone(),
            action: self.action.clone(),
            arrived,
            payload_bytes: 0,
            must_decompress: false,
            is_redirected: false,
            kind: CallKind::Plain,
        }
    }

    /// Describes the call as having the `invalid` field.
    pub fn with(self, invalid: InvalidField) -> Box<InvalidCall> {
        Box::new(InvalidCall { names: self, invalid })
    }
}

/// A call that a front end could not convert to a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InvalidCall {
    pub names: CallNames,
    pub invalid: InvalidField,
}
