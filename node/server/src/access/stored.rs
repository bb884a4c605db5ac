//! Applies the access rules, tokens and key revocations that are stored in the registry.
//!
//! Every node polls its replica. A node that commits a change also asks all others to apply it
//! immediately, so that it can respond once the change is in effect everywhere.

use std::sync::Arc;

use rollcall_registry::{
    RegistryView,
    model::policy::{AccessRules, StoredTokens},
};
use tokio::task::{JoinError, spawn_blocking};

use super::control::AccessControl;

/// The part of the registry that access control depends on. Cheap to read and to compare.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct StoredAccess {
    pub(super) rules: Option<Arc<AccessRules>>,
    pub(super) tokens: Arc<StoredTokens>,
    /// Changes whenever a device's key is revoked.
    pub(super) key_revocations: u64,
}

impl StoredAccess {
    pub(crate) fn of(view: &RegistryView) -> Self {
        Self { rules: view.access_rules(), tokens: view.stored_tokens(), key_revocations: view.revocations() }
    }
}

impl AccessControl {
    /// Returns once the current contents of the replica and of the files are in effect.
    ///
    /// # Errors
    /// Fails if the reload panics.
    pub(crate) async fn enforce(&self) -> Result<(), JoinError> {
        let access = self.clone();
        spawn_blocking(move || access.reload()).await
    }
}
