//! Keeps the identity of a long-lived call stream up to date as the access rules change.

use std::sync::Arc;

use http::Extensions;
use tokio::sync::watch;

use super::{identity::Identity, session_credential::SessionCredential};

/// The identity behind a call stream.
#[derive(Debug)]
pub struct StreamCaller {
    identity: Arc<Identity>,
    /// The credential and a watch on the rules' version. `None` if access control is disabled.
    credential: Option<(SessionCredential, watch::Receiver<u64>)>,
}

impl StreamCaller {
    /// Takes the caller from the extensions of the request that opened the stream.
    pub fn of(extensions: &Extensions) -> Self {
        Self::new(Identity::of(extensions), extensions.get())
    }

    /// Creates the caller of an admitted request.
    pub fn new(identity: Arc<Identity>, credential: Option<&SessionCredential>) -> Self {
        let credential = credential.map(|credential| {
            let mut versions = credential.versions();
            // The rules may have changed since the request was admitted.
            versions.mark_changed();
            (credential.clone(), versions)
        });
        Self { identity, credential }
    }

    /// Returns the identity under the current rules. Costs one atomic load unless they changed.
    pub fn identity(&mut self) -> &Arc<Identity> {
        if let Some((credential, versions)) = &mut self.credential
            && versions.has_changed().unwrap_or(false)
        {
            versions.mark_unchanged();
            self.identity = credential.current_identity();
        }
        &self.identity
    }

    /// Returns the most recently resolved identity without checking for rule changes.
    pub fn last(&self) -> &Identity {
        &self.identity
    }
}
