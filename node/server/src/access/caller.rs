//! Keeps the identity of a long-lived call stream up to date as the access rules change.

use std::{sync::Arc, task::Context};

use futures::{FutureExt, future::BoxFuture};
use http::Extensions;
use tokio::{sync::watch, task::coop::unconstrained};

use super::{
    identity::{Identity, Verb},
    session_credential::SessionCredential,
};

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

    /// Keeps the stream open for as long as its caller may call anything. The stream must cancel
    /// the calls that lose their permission. Returns `None` if access control is disabled.
    pub fn review_each_call(&self) -> Option<RuleChanges> {
        let (credential, versions) = self.credential.as_ref()?;
        credential.needs(|now| now.may_in_any_scope(Verb::Invoke));
        Some(RuleChanges { versions: versions.clone(), reviewed: Arc::clone(&self.identity), wakeup: None })
    }

    /// Returns the most recently resolved identity without checking for rule changes.
    pub fn last(&self) -> &Identity {
        &self.identity
    }
}

/// Reports changes of a caller's permissions to one task.
pub struct RuleChanges {
    versions: watch::Receiver<u64>,
    reviewed: Arc<Identity>,
    /// Holds the task's waker. It is polled only once, because polling takes a lock.
    wakeup: Option<BoxFuture<'static, ()>>,
}

impl RuleChanges {
    /// Returns the previous identity of `caller` if it has changed, and wakes the task at the next
    /// change. Costs one atomic load unless the rules have changed.
    pub fn take(&mut self, cx: &mut Context<'_>, caller: &mut StreamCaller) -> Option<Arc<Identity>> {
        if self.wakeup.is_some() && !self.versions.has_changed().unwrap_or(false) {
            return None;
        }
        self.versions.mark_unchanged();
        let mut versions = self.versions.clone();
        let changed = unconstrained(async move { versions.changed().await }).map(drop);
        if self.wakeup.insert(changed.boxed()).poll_unpin(cx).is_ready() {
            cx.waker().wake_by_ref();
        }
        let now = caller.identity();
        // A caller without any permission loses the whole stream, with the precise cause.
        (*now != self.reviewed && now.may_in_any_scope(Verb::Invoke))
            .then(|| std::mem::replace(&mut self.reviewed, Arc::clone(now)))
    }
}
