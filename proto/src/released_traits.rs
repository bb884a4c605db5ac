//! `Eq` and `Hash` for messages that had them in a release, but can no longer derive them. The hashes
//! cover only the identifying fields. See also `HASHABLE` in `build.rs`.

use std::hash::{Hash, Hasher};

use crate::api::{ExplainRouteRequest, GroupPolicy};

impl Eq for ExplainRouteRequest {}

impl Hash for ExplainRouteRequest {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (&self.namespace, &self.device_id, &self.from, &self.group, &self.action).hash(state);
    }
}

/// Equality is reflexive unless a rule's `percent` is NaN, which nodes refuse.
impl Eq for GroupPolicy {}

impl Hash for GroupPolicy {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (&self.namespace, &self.group, &self.etag).hash(state);
    }
}
