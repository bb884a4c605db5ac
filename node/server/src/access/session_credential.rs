//! Tracks the credential of a long-lived stream through expiry, rule changes and renewal.

use std::{
    fmt,
    future::poll_fn,
    pin::pin,
    sync::Arc,
    task::Poll,
    time::{Duration, SystemTime},
};

use rollcall_registry::model::ids::DeviceKey;
use rollcall_router::CredentialEnd;
use tokio::sync::watch;

use super::{
    audit,
    control::AccessControl,
    credential::{Credential, CredentialRef},
    file::AccessError,
    identity::{CallScope, Identity, Verb},
    rule_set::{CredentialError, Role},
};
use crate::limits::{CLOCK_SKEW, CREDENTIAL_CHECK_INTERVAL, REVIEW_SPREAD};

/// The credential of a long-lived stream and its identity. Clones share their state, so the task
/// that monitors the credential observes renewals.
#[derive(Debug, Clone)]
pub struct SessionCredential {
    control: AccessControl,
    current: Arc<watch::Sender<Checked>>,
}

#[derive(Debug, Clone)]
struct Checked {
    credential: Credential,
    identity: Arc<Identity>,
    /// `None` until the stream has declared the permission that it uses.
    need: Option<Need>,
}

/// Returns whether an identity has the permission that a stream uses.
#[derive(Clone)]
struct Need(Arc<dyn Fn(&Identity) -> bool + Send + Sync>);

impl fmt::Debug for Need {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Need").finish_non_exhaustive()
    }
}

impl SessionCredential {
    pub(super) fn new(control: AccessControl, credential: Credential, identity: Arc<Identity>) -> Self {
        Self { control, current: Arc::new(watch::Sender::new(Checked { credential, identity, need: None })) }
    }

    /// Returns the identity as of admission, the last renewal or the last change of the rules.
    pub fn identity(&self) -> Arc<Identity> {
        Arc::clone(&self.current.borrow().identity)
    }

    /// Returns the names of the identity's roles in the current rules.
    pub(super) fn roles(&self) -> Vec<String> {
        let Some(rules) = self.control.rules() else { return Vec::new() };
        let identity = self.identity();
        let has_role = |role: &&Role| identity.rules.iter().any(|rules| Arc::ptr_eq(rules, &role.rules));
        rules.current().roles.iter().filter(has_role).map(|role| role.name.clone()).collect()
    }

    /// Explains the configured claims that have no effect for this credential.
    pub(super) fn explain_claims(&self) -> Vec<String> {
        let credential = self.current.borrow().credential.clone();
        match (self.control.rules(), credential) {
            (Some(rules), Credential::Token(token)) => rules.current().explain_claims(&token),
            _ => Vec::new(),
        }
    }

    /// Returns the time until a JWT's `exp`, after which only the allowance for clock skew keeps it
    /// valid. Returns `None` after that time, and for other credentials.
    pub(crate) fn until_exp(&self) -> Option<Duration> {
        let current = self.current.borrow();
        let is_token = matches!(current.credential, Credential::Token(_));
        current.identity.left().filter(|_| is_token)?.checked_sub(CLOCK_SKEW)
    }

    /// Subscribes to rule changes.
    pub(super) fn versions(&self) -> watch::Receiver<u64> {
        self.control.versions()
    }

    /// Resolves the credential under the current rules. An invalid credential yields an identity
    /// without permissions.
    pub(super) fn current_identity(&self) -> Arc<Identity> {
        let current = self.current.borrow().clone();
        self.control.identify(current.credential.shown()).unwrap_or_else(|error| {
            if error.is_temporary() { Identity::unverified() } else { Identity::nobody() }
        })
    }

    /// Returns the token's remaining lifetime, or `None` if the credential is not an expiring
    /// token.
    pub fn token_left(&self) -> Option<Duration> {
        let current = self.current.borrow();
        let is_token = matches!(current.credential, Credential::Token(_) | Credential::Proof(_));
        let expires = current.identity.expires.filter(|_| is_token)?;
        Some(expires.duration_since(SystemTime::now()).unwrap_or_default())
    }

    /// Verifies a replacement token. Returns its identity only if the name is unchanged.
    pub fn identity_of(&self, token: &str) -> Option<Arc<Identity>> {
        let identity = self.control.identify(CredentialRef::Token(token)).ok()?;
        (identity.name == self.identity().name).then_some(identity)
    }

    /// Returns `false` if `device` has an enrolled key and `identity` did not authenticate with
    /// that key. Does not check the access rules.
    pub(super) fn may_be(&self, identity: &Identity, device: &DeviceKey) -> bool {
        self.control.enrolled().may_be(identity, device)
    }

    /// Returns `false` if `device` belongs to groups that `identity` may not join.
    pub(super) fn may_claim(&self, identity: &Identity, device: &DeviceKey) -> bool {
        self.control.enrolled().may_claim(identity, device)
    }

    /// Returns whether this credential would have cluster-wide `administer` under the rules in
    /// `text`. Reads the key files that `text` refers to.
    ///
    /// # Errors
    /// Fails if the rules are invalid.
    pub(crate) fn would_administer(&self, text: &str) -> Result<bool, AccessError> {
        let Some(rules) = self.control.rules() else { return Ok(false) };
        let policy = rules.check(text)?;
        let current = self.current.borrow().clone();
        let identity =
            policy.evaluate_on(self.control.listener(), current.credential.shown(), self.control.enrolled());
        Ok(identity.is_ok_and(|identity| identity.may_everywhere(Verb::Administer)))
    }

    /// Replaces the credential with `token`, which has been verified as `identity`.
    pub fn renew(&self, token: &str, identity: Arc<Identity>) {
        let credential = CredentialRef::Token(token).keep(&identity);
        self.current.send_modify(|checked| {
            checked.credential = credential;
            checked.identity = identity;
        });
    }

    /// Declares that the stream may stay open for as long as `suffices` holds for its identity.
    pub(crate) fn needs(&self, suffices: impl Fn(&Identity) -> bool + Send + Sync + 'static) {
        self.current.send_modify(|checked| checked.need = Some(Need(Arc::new(suffices))));
    }

    /// Declares that the stream uses only the permission for calls in `scope`.
    pub(crate) fn needs_to_invoke(&self, scope: &CallScope<'_>) {
        let opener = self.identity();
        let [namespace, group, action] = [scope.namespace, scope.group, scope.action].map(str::to_owned);
        let device = scope.device.map(str::to_owned);
        self.needs(move |now| {
            let scope = CallScope {
                namespace: &namespace,
                group: &group,
                action: &action,
                device: device.as_deref(),
            };
            now.may_continue(&scope, &opener)
        });
    }

    /// Waits until a caller's credential expires or is revoked, or loses the permission that the
    /// stream [needs](Self::needs). A stream that has declared none needs all of its caller's.
    pub(crate) async fn ended(self) -> CredentialEnd {
        const VERBS: [Verb; 4] = [Verb::Invoke, Verb::Read, Verb::Watch, Verb::Administer];
        let need = self.current.borrow().need.clone();
        self.ended_unless(|earlier, now| match &need {
            Some(Need(suffices)) => suffices(now),
            None => VERBS.into_iter().all(|verb| now.keeps(verb, earlier)),
        })
        .await
    }

    /// Waits until the credential expires or is revoked, or until its permissions change and
    /// `suffices` returns false for the identities before and after the change.
    pub(super) async fn ended_unless(self, suffices: impl Fn(&Identity, &Identity) -> bool) -> CredentialEnd {
        let mut versions = self.control.versions();
        let mut renewed = self.current.subscribe();
        loop {
            // Check before waiting, because the rules may have changed since the credential was
            // admitted or renewed.
            renewed.mark_unchanged();
            if let Err(end) = self.verify(&suffices) {
                return end;
            }
            loop {
                // Sleep in bounded steps, because the wall clock can jump.
                let left = renewed.borrow().identity.left();
                if left == Some(Duration::ZERO) {
                    return CredentialEnd::Expired;
                }
                tokio::select! {
                    () = tokio::time::sleep(left.unwrap_or(CREDENTIAL_CHECK_INTERVAL).min(CREDENTIAL_CHECK_INTERVAL)) => {}
                    changed = renewed.changed() => {
                        if changed.is_err() {
                            return CredentialEnd::Revoked;
                        }
                        break;
                    }
                    changed = versions.changed() => {
                        if changed.is_err() {
                            return CredentialEnd::Revoked;
                        }
                        self.await_review(&mut versions, &suffices).await;
                        break;
                    }
                }
            }
        }
    }

    /// Waits for a random part of `REVIEW_SPREAD`, because a rule change can make every stream verify
    /// a signature. Returns immediately if the stream has lost its access.
    ///
    /// Further changes do not wake the task, so that a series of revocations does not wake every
    /// stream each time. They are noticed at the next poll, which precedes any data on the stream.
    async fn await_review(
        &self,
        versions: &mut watch::Receiver<u64>,
        suffices: impl Fn(&Identity, &Identity) -> bool,
    ) {
        let mut spread = pin!(tokio::time::sleep(REVIEW_SPREAD.mul_f64(rand::random())));
        versions.mark_changed();
        poll_fn(|cx| {
            if versions.has_changed().unwrap_or(false) {
                versions.mark_unchanged();
                if self.has_lost_access(&suffices) {
                    return Poll::Ready(());
                }
            }
            spread.as_mut().poll(cx)
        })
        .await;
    }

    /// Checks the credential against the current rules, as far as that needs no signature check.
    fn has_lost_access(&self, suffices: impl Fn(&Identity, &Identity) -> bool) -> bool {
        let Checked { credential, identity, .. } = self.current.borrow().clone();
        let is_signed = matches!(credential, Credential::Certificate(_)) || identity.name.starts_with("jwt:");
        let now = match self.control.rules() {
            Some(rules) if is_signed => {
                rules.current().reauthorize(self.control.listener(), &identity).map(Arc::new)
            }
            _ => self.control.identify(credential.shown()),
        };
        !now.is_ok_and(|now| now.rules == identity.rules || suffices(&identity, &now))
    }

    /// Checks that the credential still has the permissions that it needs, and audits it if it has become
    /// invalid. A token that was deleted from the rules can be named only here.
    fn verify(&self, suffices: impl Fn(&Identity, &Identity) -> bool) -> Result<(), CredentialEnd> {
        let current = self.current.borrow().clone();
        let identity = self.control.identify(current.credential.shown()).inspect_err(|error| {
            audit::refused_to(&current.identity, None, "keep a stream open", error.why());
        });
        match identity {
            Ok(now) if now == current.identity => Ok(()),
            Ok(now) if now.is_same_principal(&current.identity) && suffices(&current.identity, &now) => {
                // The stream may use the new permissions, so the next change is compared with them.
                self.current.send_if_modified(|checked| {
                    // A renewal in the meantime has brought its own identity.
                    if Arc::ptr_eq(&checked.identity, &current.identity) {
                        checked.identity = now;
                    }
                    false
                });
                Ok(())
            }
            Ok(_) => Err(CredentialEnd::PermissionsChanged),
            Err(CredentialError::Expired) => Err(CredentialEnd::Expired),
            Err(_) if current.identity.left() == Some(Duration::ZERO) => Err(CredentialEnd::Expired),
            Err(error) if error.is_temporary() => Err(CredentialEnd::Unverifiable),
            Err(_) => Err(CredentialEnd::Revoked),
        }
    }
}

impl Identity {
    /// Returns the credential's remaining lifetime, or `None` if it does not expire.
    fn left(&self) -> Option<Duration> {
        self.expires.map(|end| end.duration_since(SystemTime::now()).unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use rollcall_registry::model::{ids::Etag, policy::AccessRules};
    use sha2::{Digest, Sha256};
    use tokio::time::{sleep, timeout};

    use super::{super::StoredAccess, *};

    /// Returns rules in which each of `secrets` is a token of the same identity.
    fn rules(secrets: &[&str]) -> String {
        let token = |secret| format!("[[tokens]]\nname = \"a\"\nsha256 = \"{:x}\"\n", Sha256::digest(secret));
        let role =
            "[[roles]]\nname = \"all\"\nmembers = [\"*\"]\nallow = [{ may = [\"read\"], groups = [\"*\"] }]";
        secrets.iter().map(token).collect::<String>() + role
    }

    #[tokio::test(start_paused = true)]
    async fn revocation_ends_the_stream_at_its_next_poll() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("access.toml");
        for has_earlier_change in [false, true] {
            fs::write(&path, rules(&["old"])).unwrap();
            let control = AccessControl::load(path.clone(), None).unwrap();
            let identity = control.identify(CredentialRef::Token("old")).unwrap();
            let credential =
                SessionCredential::new(control.clone(), Credential::Token("old".into()), identity);
            let mut ended = pin!(credential.ended());
            assert_eq!(futures::poll!(&mut ended), Poll::Pending);
            if has_earlier_change {
                fs::write(&path, rules(&["old"]) + "\n# A harmless change.").unwrap();
                control.refresh().unwrap();
                assert_eq!(futures::poll!(&mut ended), Poll::Pending);
            }
            fs::write(&path, rules(&["new"])).unwrap();
            control.refresh().unwrap();
            assert_eq!(futures::poll!(&mut ended), Poll::Ready(CredentialEnd::Revoked));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn token_that_is_revoked_during_renewal_ends_the_stream() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("access.toml");
        fs::write(&path, rules(&["old"])).unwrap();
        let control = AccessControl::load(path, None).unwrap();
        let both = Arc::new(AccessRules { etag: Etag(1), text: rules(&["old", "new"]).into() });
        control.refresh_with(|| StoredAccess { rules: Some(both), ..StoredAccess::default() }).unwrap();
        let identity = control.identify(CredentialRef::Token("old")).unwrap();
        let credential = SessionCredential::new(control.clone(), Credential::Token("old".into()), identity);
        let ended = tokio::spawn(credential.clone().ended());

        let renewed = credential.identity_of("new").unwrap();
        control.refresh().unwrap();
        sleep(2 * REVIEW_SPREAD).await;
        assert!(!ended.is_finished(), "the old token should still be valid");
        credential.renew("new", renewed);

        let end = timeout(2 * REVIEW_SPREAD, ended).await.expect("the revoked token should end the stream");
        assert_eq!(end.unwrap(), CredentialEnd::Revoked);
    }
}
