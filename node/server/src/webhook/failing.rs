//! Tracks the webhooks whose latest request from this node failed, for `ListProblems`.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use rollcall_registry::model::ids::GroupKey;

/// The latest error of each failing webhook, by policy. An entry is removed when its poster
/// succeeds or stops, so there is at most one per poster. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct FailingWebhooks(Arc<Mutex<BTreeMap<GroupKey, String>>>);

impl FailingWebhooks {
    pub(super) fn set(&self, policy: &GroupKey, error: &str) {
        self.0.lock().insert(policy.clone(), error.to_owned());
    }

    pub(super) fn clear(&self, policy: &GroupKey) {
        self.0.lock().remove(policy);
    }

    pub(crate) fn all(&self) -> BTreeMap<GroupKey, String> {
        self.0.lock().clone()
    }
}
