//! Read access to the stored access rules.

use std::sync::Arc;

use super::RegistryView;
use crate::model::policy::AccessRules;

impl RegistryView {
    /// Returns the stored access rules, if any. Lock-free.
    pub fn access_rules(&self) -> Option<Arc<AccessRules>> {
        self.cluster(|cluster| cluster.settings.access_rules.clone()).flatten()
    }
}
