//! Reports the issuers whose keys may be outdated. An unknown signing key proves a token invalid only
//! if the latest fetch from its issuer has succeeded.

use rollcall_proto::api::FailingIssuer;

use super::{
    control::AccessControl,
    issuer_entry::Keys,
    jwt::{self, Issuer},
    rule_set::{CredentialError, RuleSet},
};

enum KeyStatus {
    /// The keys come from a file, or the latest fetch has succeeded.
    Current,
    /// The first fetch has not ended, or the rules have not been reloaded with the fetched keys.
    Pending,
    Failing(FailingIssuer),
}

impl AccessControl {
    /// Returns whether any issuer's keys or endpoints come from a server.
    pub(super) fn fetches_keys(&self) -> bool {
        self.rules().is_some_and(|rules| !rules.urls().is_empty())
    }

    /// Returns the issuers for which the latest fetch of keys has failed.
    pub(crate) fn failing_issuers(&self) -> Vec<FailingIssuer> {
        let Some(rules) = self.rules() else { return Vec::new() };
        let failing = |issuer: &Issuer| match self.key_status(issuer) {
            KeyStatus::Failing(failing) => Some(failing),
            KeyStatus::Current | KeyStatus::Pending => None,
        };
        rules.current().issuers.iter().filter_map(failing).collect()
    }

    /// Returns the error for a `token` whose signing key is not in `policy`.
    pub(super) fn explain_unknown_key(&self, policy: &RuleSet, token: &str) -> CredentialError {
        let issuers = jwt::issuers_of(&policy.issuers, token).unwrap_or_default();
        let temporary = issuers.into_iter().find_map(|issuer| match self.key_status(issuer) {
            KeyStatus::Current => None,
            KeyStatus::Pending => Some(CredentialError::KeysPending),
            KeyStatus::Failing(_) => Some(CredentialError::KeysUnavailable),
        });
        temporary.unwrap_or(CredentialError::Key)
    }

    fn key_status(&self, issuer: &Issuer) -> KeyStatus {
        let (Some(rules), Keys::Remote(source)) = (self.rules(), issuer.entry.keys()) else {
            return KeyStatus::Current;
        };
        let failing = |error, has_keys| {
            KeyStatus::Failing(FailingIssuer { name: issuer.entry.name.clone(), error, has_keys })
        };
        match rules.last_fetch(&source) {
            None => KeyStatus::Pending,
            Some(Ok(fetched)) if fetched.keys != issuer.key_set => KeyStatus::Pending,
            Some(Ok(fetched)) => fetched.failure.map_or(KeyStatus::Current, |error| failing(error, true)),
            Some(Err(error)) => failing(error, false),
        }
    }
}
