//! Read access to the stored access rules and tokens.

use std::sync::Arc;

use super::RegistryView;
use crate::model::policy::{AccessRules, StoredTokens};

impl RegistryView {
    /// Returns the stored access rules, if any. Lock-free.
    pub fn access_rules(&self) -> Option<Arc<AccessRules>> {
        self.cluster(|cluster| cluster.settings.access_rules.clone()).flatten()
    }

    /// Returns the stored static tokens. Lock-free.
    pub fn stored_tokens(&self) -> Arc<StoredTokens> {
        self.cluster(|cluster| Arc::clone(&cluster.settings.tokens)).unwrap_or_default()
    }
}
