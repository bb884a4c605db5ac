//! Resolves credentials to identities, and caches the result.
//!
//! Verifying a credential can cost a signature check, so identities are cached by token or
//! certificate fingerprint. A change of the rules or of the trusted CAs clears the cache and
//! increments a version number, which makes long-lived streams verify their credentials again.

use std::{collections::HashMap, fmt, path::PathBuf, sync::Arc, time::SystemTime};

use futures::{FutureExt, future::BoxFuture};
use metrics::counter;
use parking_lot::{Mutex, RwLock};
use rollcall_registry::{RegistryView, model::ids::UnixMillis};
use rollcall_transport::{ConnectionBudget, PeerCertificate, Reloaded, ServerTls};
use tokio::{
    sync::{Notify, Semaphore, watch},
    time::timeout,
};

use super::{
    credential::CredentialRef,
    device_keys::DeviceKeys,
    file::AccessError,
    identity::Identity,
    listener::Listener,
    origins::Origins,
    rule_files::RuleFiles,
    rule_set::{CredentialError, RuleSet},
    stored::StoredAccess,
};
use crate::{
    limits::{IDENTITY_CACHE_ENTRIES, KEYS_WAIT, KEYS_WAITERS},
    telemetry::metric_names::{ACCESS_RELOAD_FAILING, ACCESS_RELOADS},
};

/// The access rules and a cache of verified identities. Cheap to clone.
#[derive(Clone)]
pub struct AccessControl {
    inner: Arc<Inner>,
    origins: Origins,
    listener: Listener,
}

struct Inner {
    /// `None` if access control is disabled.
    rules: Option<RuleFiles>,
    enrolled: DeviceKeys,
    /// The [`StoredAccess::key_revocations`] that streams were notified of. The lock serializes reloads.
    key_revocations: Mutex<u64>,
    /// The listeners' TLS configuration, including the trusted client CAs. If `None`, no
    /// certificate is accepted.
    listeners: Option<Arc<ServerTls>>,
    everybody: Arc<Identity>,
    /// The second cache is for the Sekiro listener, on which a credential can have more roles.
    cache: RwLock<[IdentityCache; 2]>,
    /// Incremented whenever credentials must be verified again.
    version: watch::Sender<u64>,
    /// Notified when a token is signed by an unknown key.
    key_missed: Notify,
    /// Whether a round of key fetches is running. Receivers are notified only when one ends.
    fetches: watch::Sender<bool>,
    /// Limits the number of requests that wait for the next round of key fetches.
    waiters: Arc<Semaphore>,
}

/// Verified identities, keyed by credential.
#[derive(Default)]
struct IdentityCache {
    tokens: HashMap<Arc<str>, Arc<Identity>>,
    certificates: HashMap<[u8; 32], Arc<Identity>>,
    nobody: Option<Arc<Identity>>,
}

/// Omits the cache, whose keys are secret tokens.
impl fmt::Debug for AccessControl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AccessControl").field("rules", &self.inner.rules).finish_non_exhaustive()
    }
}

impl AccessControl {
    /// Disables access control: every request is allowed.
    pub fn open() -> Self {
        Self::new(None, None)
    }

    /// Loads the access rules from `path`. Client certificates are checked against the CAs that
    /// `listeners` trusts.
    ///
    /// Performs blocking file I/O. Remote key sets are fetched later, in the background.
    ///
    /// # Errors
    /// Fails if the file, or a file that it refers to, is unreadable or invalid.
    pub fn load(path: PathBuf, listeners: Option<Arc<ServerTls>>) -> Result<Self, AccessError> {
        RuleFiles::load(path).map(|rules| Self::new(Some(rules), listeners))
    }

    fn new(rules: Option<RuleFiles>, listeners: Option<Arc<ServerTls>>) -> Self {
        let inner = Inner {
            rules,
            enrolled: DeviceKeys::default(),
            key_revocations: Mutex::default(),
            listeners,
            everybody: Arc::new(Identity::everybody()),
            cache: RwLock::default(),
            version: watch::channel(0).0,
            key_missed: Notify::new(),
            fetches: watch::channel(false).0,
            waiters: Arc::new(Semaphore::new(KEYS_WAITERS)),
        };
        Self { inner: Arc::new(inner), origins: Origins::default(), listener: Listener::Native }
    }

    /// Sets the trusted browser origins. By default, none is trusted.
    #[must_use]
    pub fn with_origins(self, origins: Origins) -> Self {
        Self { origins, ..self }
    }

    /// Sets the kind of listener whose clients this handle identifies.
    #[must_use]
    pub fn on(self, listener: Listener) -> Self {
        Self { listener, ..self }
    }

    pub(super) fn listener(&self) -> Listener {
        self.listener
    }

    /// Returns the trusted browser origins.
    pub fn origins(&self) -> &Origins {
        &self.origins
    }

    /// Returns whether access control is disabled.
    pub fn is_open(&self) -> bool {
        self.inner.rules.is_none()
    }

    /// Applies any changes of the files and of the registry. Performs blocking file I/O.
    ///
    /// # Errors
    /// Fails if a file is unreadable or invalid. Its previous contents remain in effect.
    pub fn refresh(&self) -> Result<Reloaded, AccessError> {
        self.refresh_with(|| self.inner.enrolled.view().map(StoredAccess::of).unwrap_or_default())
    }

    pub(super) fn refresh_with(
        &self,
        stored: impl FnOnce() -> StoredAccess,
    ) -> Result<Reloaded, AccessError> {
        let Some(rules) = &self.inner.rules else { return Ok(Reloaded::Unchanged) };
        // Held until the cache is cleared, so that no concurrent call returns before that.
        let mut key_revocations = self.inner.key_revocations.lock();
        let stored = stored();
        if std::mem::replace(&mut *key_revocations, stored.key_revocations) != stored.key_revocations {
            self.inner.version.send_modify(|version| *version += 1);
        }
        let before = rules.current();
        let result = rules.refresh(&stored);
        if Arc::ptr_eq(&before, &rules.current()) {
            return result.map(|()| Reloaded::Unchanged);
        }
        self.forget();
        result.map(|()| Reloaded::Changed)
    }

    /// Returns a digest that is equal on nodes with the same rules.
    pub(crate) fn digest(&self) -> Vec<u8> {
        self.rules().map_or_else(|| b"open".to_vec(), RuleFiles::digest)
    }

    /// Returns the entries of `revoked` that would be lost if the stored rules were removed.
    pub(crate) fn revoked_only_in(&self, stored: &str) -> Vec<String> {
        self.rules().map(|rules| rules.revoked_only_in(stored)).unwrap_or_default()
    }

    /// Like [`Self::refresh`], but logs and counts the result. Performs blocking file I/O.
    pub(crate) fn reload(&self) {
        let refreshed = self.refresh();
        let is_failing = refreshed.is_err() || self.rules().is_some_and(RuleFiles::has_invalid_file);
        metrics::gauge!(ACCESS_RELOAD_FAILING).set(u8::from(is_failing));
        let result = match refreshed {
            Ok(Reloaded::Unchanged) => return,
            Ok(Reloaded::Changed) => {
                tracing::info!(target: "audit", "the access rules have changed");
                "done"
            }
            Err(error) => {
                tracing::error!(%error, "failed to reload the access rules; keeping the previous rules");
                "failed"
            }
        };
        counter!(ACCESS_RELOADS, "result" => result).increment(1);
    }

    /// Clears the identity cache. Call this after the rules or the trusted CAs have changed.
    pub(crate) fn forget(&self) {
        // Clear the cache and increment the version under one write lock. A task woken by the new
        // version then cannot find a stale identity, and no stale identity can be inserted
        // afterwards.
        let mut cache = self.inner.cache.write();
        self.inner.version.send_modify(|version| *version += 1);
        *cache = Default::default();
    }

    /// Sets the replica that holds the enrolled device keys, the stored rules and the stored tokens.
    pub fn know_devices(&self, view: RegistryView) {
        self.inner.enrolled.know(view);
    }

    pub(super) fn enrolled(&self) -> &DeviceKeys {
        &self.inner.enrolled
    }

    /// Subscribes to the version number, which changes whenever credentials must be checked again.
    pub(super) fn versions(&self) -> watch::Receiver<u64> {
        self.inner.version.subscribe()
    }

    /// Returns the rules, or `None` if access control is disabled.
    pub(super) fn rules(&self) -> Option<&RuleFiles> {
        self.inner.rules.as_ref()
    }

    /// Waits until a token signed by an unknown key is presented.
    pub(super) async fn key_missed(&self) {
        self.inner.key_missed.notified().await;
    }

    /// Records the start of a round of key fetches.
    pub(super) fn begin_fetches(&self) {
        self.inner.fetches.send_if_modified(|is_running| {
            *is_running = true;
            false
        });
    }

    /// Signals that a round of key fetches has completed and taken effect.
    pub(super) fn notify_keys_fetched(&self) {
        self.inner.fetches.send_replace(false);
    }

    /// Returns a future that resolves after the next round of key fetches, or after `KEYS_WAIT` if
    /// none has started by then.
    ///
    /// Returns `None` if there are no remote key sets or too many requests are already waiting.
    pub(super) fn next_keys(&self) -> Option<BoxFuture<'static, ()>> {
        if self.inner.rules.as_ref()?.urls().is_empty() {
            return None;
        }
        let permit = Arc::clone(&self.inner.waiters).try_acquire_owned().ok()?;
        let mut fetches = self.inner.fetches.subscribe();
        let mut versions = self.versions();
        let wait = async move {
            if timeout(KEYS_WAIT, fetches.changed()).await.is_err() && *fetches.borrow() {
                tokio::select! {
                    _ = fetches.changed() => {}
                    // New keys have arrived, and the round may be waiting for another issuer.
                    _ = versions.changed() => {}
                }
            }
            drop(permit);
        };
        Some(wait.boxed())
    }

    /// Resolves a credential presented on a connection. After repeated invalid tokens on that
    /// connection, verification of uncached tokens is throttled.
    pub(super) fn identify_on(
        &self,
        budget: &ConnectionBudget,
        presented: CredentialRef<'_>,
    ) -> Result<Arc<Identity>, CredentialError> {
        if !matches!(presented, CredentialRef::Token(_) | CredentialRef::Proof(_)) {
            return self.identify(presented);
        }
        let identity = self.identify_if(presented, || budget.may_try_credentials());
        // A token with an unknown key may be valid, so it counts only once admission has refused it.
        if !identity.as_ref().is_err_and(|error| *error == CredentialError::Key || error.is_temporary()) {
            budget.tried_credentials(identity.is_ok());
        }
        identity
    }

    /// Resolves a credential to an identity. Does not allocate on a cache hit.
    pub(super) fn identify(&self, presented: CredentialRef<'_>) -> Result<Arc<Identity>, CredentialError> {
        self.identify_if(presented, || true)
    }

    /// Returns the name of a credential that was refused with `error`, or an empty string if the
    /// credential does not reveal it.
    pub(super) fn name_of_refused(&self, presented: CredentialRef<'_>, error: CredentialError) -> String {
        use CredentialError::{Authority, Expired, KeyRevoked, NoKey, Revoked};
        // Do not verify an invalid token a second time.
        let rules =
            self.rules().filter(|_| matches!(error, Expired | Revoked | Authority | NoKey | KeyRevoked));
        rules
            .and_then(|rules| rules.current().name_of_refused(presented, self.enrolled()))
            .unwrap_or_default()
    }

    /// Returns the identity of the caller with `name`, or why its credentials would be refused.
    /// Returns `None` if access control is disabled or no credential can have that name.
    pub(crate) fn assume(&self, name: &str) -> Option<Result<Identity, String>> {
        Some(self.rules()?.current().assume(self.listener, name)?.map_err(|error| error.to_string()))
    }

    /// Returns the time before which the stored requests of the identity `name` are revoked. That is the
    /// end of time while the identity is revoked, or its token or issuer is removed.
    pub(crate) fn revoked_before(&self, name: &str) -> UnixMillis {
        let Some(rules) = self.rules().map(RuleFiles::current) else { return UnixMillis(0) };
        let is_revoked = match rules.assume(self.listener, name) {
            Some(identity) => identity.is_err(),
            None => name.starts_with("token:") || name.starts_with("jwt:"),
        };
        let token = name.strip_prefix("token:").and_then(|name| rules.stored_tokens.get(name));
        UnixMillis(if is_revoked { u64::MAX } else { token.map_or(0, |(token, _)| token.reinstated_unix_ms) })
    }

    /// Returns a number that changes whenever the result of [`Self::revoked_before`] may.
    pub(crate) fn version(&self) -> u64 {
        *self.inner.version.borrow()
    }

    /// Like `identify`, but verifies an uncached credential only if `may_verify` returns true.
    fn identify_if(
        &self,
        presented: CredentialRef<'_>,
        may_verify: impl FnOnce() -> bool,
    ) -> Result<Arc<Identity>, CredentialError> {
        let Some(rules) = &self.inner.rules else { return Ok(Arc::clone(&self.inner.everybody)) };
        let slot = usize::from(self.listener == Listener::Sekiro);
        let found = self.inner.cache.read()[slot].find(presented);
        if let Some(identity) = found {
            return check_expiry(identity);
        }
        if !may_verify() {
            return Err(CredentialError::Unseen);
        }
        // Read the version first, so that a result based on outdated rules is not cached.
        let version = *self.inner.version.borrow();
        let verified = self.evaluate(&rules.current(), presented)?;
        let identity = check_expiry(Arc::new(verified))?;
        let mut cache = self.inner.cache.write();
        // Devices sign a new token for every connection, so caching those would be useless.
        if *self.inner.version.borrow() == version && identity.proof.is_none() {
            cache[slot].keep(presented, &identity);
        }
        drop(cache);
        Ok(identity)
    }

    fn evaluate(&self, policy: &RuleSet, presented: CredentialRef<'_>) -> Result<Identity, CredentialError> {
        if let CredentialRef::Certificate(certificate) = presented
            && !self.inner.trusts_certificate(certificate)
        {
            return Err(CredentialError::Authority);
        }
        policy.evaluate_on(self.listener, presented, &self.inner.enrolled).map_err(|error| {
            match (error, presented) {
                (CredentialError::Key, CredentialRef::Token(token)) => {
                    self.inner.key_missed.notify_one();
                    self.explain_unknown_key(policy, token)
                }
                _ => error,
            }
        })
    }
}

impl Inner {
    /// Returns whether the current CAs trust `certificate`. They may have changed since the TLS
    /// handshake.
    fn trusts_certificate(&self, certificate: &PeerCertificate) -> bool {
        self.listeners.as_ref().is_some_and(|tls| tls.current().trusts_certificate(certificate))
    }
}

fn check_expiry(identity: Arc<Identity>) -> Result<Arc<Identity>, CredentialError> {
    let is_expired = identity.expires.is_some_and(|end| end <= SystemTime::now());
    if is_expired { Err(CredentialError::Expired) } else { Ok(identity) }
}

impl IdentityCache {
    fn find(&self, presented: CredentialRef<'_>) -> Option<Arc<Identity>> {
        match presented {
            CredentialRef::Token(token) => self.tokens.get(token).cloned(),
            CredentialRef::Certificate(certificate) => {
                self.certificates.get(&certificate.fingerprint).cloned()
            }
            CredentialRef::Proof(_) => None,
            CredentialRef::Nothing => self.nobody.clone(),
        }
    }

    /// Inserts an identity. A full cache is cleared, which costs one more verification per
    /// credential.
    fn keep(&mut self, presented: CredentialRef<'_>, identity: &Arc<Identity>) {
        if self.tokens.len() + self.certificates.len() >= IDENTITY_CACHE_ENTRIES {
            *self = Self::default();
        }
        let identity = Arc::clone(identity);
        match presented {
            CredentialRef::Token(token) => drop(self.tokens.insert(token.into(), identity)),
            CredentialRef::Certificate(certificate) => {
                drop(self.certificates.insert(certificate.fingerprint, identity));
            }
            CredentialRef::Proof(_) => {}
            CredentialRef::Nothing => self.nobody = Some(identity),
        }
    }
}
