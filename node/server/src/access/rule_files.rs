//! Loads the access rules from their sources and reloads them on change.

use std::{
    collections::HashMap,
    fmt,
    path::{Path, PathBuf},
    sync::Arc,
};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use rollcall_transport::Reloaded;
use sha2::{Digest, Sha256};

use super::{
    discovery::{Endpoints, Fetched, IssuerKeys, Remote, Source},
    file::{self, AccessError, RulesFile},
    issuer_entry::Keys,
    jwt::Issuer,
    rule_set::RuleSet,
};
use crate::limits::ACCESS_FILE_BYTES;

/// The current access rules. They are rebuilt when the rules file, the rules stored in the cluster
/// or a key set changes. If a change is invalid, the previous rules remain in effect.
pub(super) struct RuleFiles {
    path: PathBuf,
    /// The rules stored in the cluster, which override the file.
    stored: Mutex<Option<Arc<str>>>,
    current: ArcSwap<RuleSet>,
    urls: ArcSwap<Vec<Remote>>,
    fetched: Mutex<Fetches>,
    /// A digest of the most recently read sources, used to detect changes and to report each error
    /// only once. The lock also serializes reloads.
    seen: Mutex<[u8; 32]>,
}

/// The last successful fetch from each source, or the latest error if there has been none.
type Fetches = HashMap<Source, Result<Fetched, String>>;

impl fmt::Debug for RuleFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RuleFiles").field("path", &self.path).finish_non_exhaustive()
    }
}

/// A snapshot of all sources of the rules.
struct SourceSnapshot {
    parsed: RulesFile,
    keys: Vec<IssuerKeys>,
    urls: Vec<Remote>,
    digest: [u8; 32],
}

impl RuleFiles {
    /// Loads the rules file and the key files that it refers to.
    ///
    /// # Errors
    /// Fails if any of them is unreadable or invalid.
    pub(super) fn load(path: PathBuf) -> Result<Self, AccessError> {
        let fetched = Mutex::default();
        let sources = read_sources(&path, &read(&path)?, &fetched, &[])?;
        let policy = file::policy(sources.parsed, &sources.keys)?.checked()?;
        Ok(Self {
            path,
            stored: Mutex::default(),
            current: ArcSwap::from_pointee(policy),
            urls: ArcSwap::from_pointee(sources.urls),
            fetched,
            seen: Mutex::new(sources.digest),
        })
    }

    /// Sets or clears the stored rules. Takes effect at the next refresh.
    pub(super) fn store(&self, text: Option<Arc<str>>) {
        *self.stored.lock() = text;
    }

    /// Builds a rule set from `text` without activating it. Paths are resolved relative to this
    /// node's rules file.
    ///
    /// # Errors
    /// Fails if the rules are invalid or do not mean what they say.
    pub(super) fn check(&self, text: &str) -> Result<RuleSet, AccessError> {
        let sources = read_sources(&self.path, text.as_bytes(), &self.fetched, &self.current().issuers)?;
        file::policy(sources.parsed, &sources.keys)?.checked()
    }

    pub(super) fn current(&self) -> Arc<RuleSet> {
        self.current.load_full()
    }

    /// Returns the key sets that must be fetched.
    pub(super) fn urls(&self) -> Arc<Vec<Remote>> {
        self.urls.load_full()
    }

    /// Stores the result of a fetch. Returns whether the keys may have changed, which needs a refresh.
    pub(super) fn fetched(&self, source: &Source, result: Result<Fetched, String>) -> bool {
        let mut fetches = self.fetched.lock();
        let has_new_keys = match (fetches.get_mut(source), &result) {
            (Some(Ok(before)), Err(problem)) => {
                before.failure = Some(problem.clone());
                return false;
            }
            (Some(Ok(before)), Ok(now)) => before.keys != now.keys,
            (Some(Err(_)), result) => result.is_ok(),
            (None, _) => true,
        };
        fetches.insert(source.clone(), result);
        has_new_keys
    }

    /// Returns the state of the fetches from `source`, or `None` until the first one has ended.
    pub(super) fn last_fetch(&self, source: &Source) -> Option<Result<Fetched, String>> {
        self.fetched.lock().get(source).cloned()
    }

    /// Returns the sign-in endpoints from `source`, or why none are known.
    pub(super) fn endpoints(&self, source: &Source) -> Result<Endpoints, String> {
        Ok(self.last_fetch(source).ok_or("OIDC discovery has not completed yet")??.endpoints)
    }

    /// Reloads the rules if any source has changed. Performs blocking file I/O.
    ///
    /// # Errors
    /// Fails if a source is unreadable or invalid, leaving the previous rules in effect. The same
    /// invalid contents are reported only once.
    pub(super) fn refresh(&self) -> Result<Reloaded, AccessError> {
        let mut seen = self.seen.lock();
        let stored = self.stored.lock().clone();
        let is_stored = stored.is_some();
        let text = stored.map_or_else(|| read(&self.path), |text| Ok(text.as_bytes().to_vec()))?;
        let sources = match read_sources(&self.path, &text, &self.fetched, &self.current().issuers) {
            Ok(sources) => sources,
            Err(error) => {
                // Report the error once per version of the rules. An unreadable key file is still
                // retried on every refresh.
                let found = Sha256::digest(&text).into();
                let is_new = std::mem::replace(&mut *seen, found) != found;
                return if is_new { Err(error) } else { Ok(Reloaded::Unchanged) };
            }
        };
        // A text that was refused as a file must still load once it is the stored one.
        let digest = if is_stored { Sha256::digest(sources.digest).into() } else { sources.digest };
        if std::mem::replace(&mut *seen, digest) == digest {
            return Ok(Reloaded::Unchanged);
        }
        let policy = file::policy(sources.parsed, &sources.keys)?;
        let policy = if is_stored { policy } else { policy.checked()? };
        log_problems(&policy);
        self.urls.store(Arc::new(sources.urls));
        self.fetched
            .lock()
            .retain(|source, _| self.urls.load().iter().any(|remote| remote.source == *source));
        self.current.store(Arc::new(policy));
        Ok(Reloaded::Changed)
    }
}

/// Logs the problems of stored rules.
fn log_problems(policy: &RuleSet) {
    for problem in &policy.problems {
        tracing::warn!(problem, "the stored access rules have a mistake, and apply with their safe meaning");
    }
}

/// An issuer whose keys have moved to another source keeps those that it has in `current` until the
/// first fetch ends, so that its clients stay connected.
fn read_sources(
    path: &Path,
    text: &[u8],
    fetched: &Mutex<Fetches>,
    current: &[Issuer],
) -> Result<SourceSnapshot, AccessError> {
    let parsed = file::read(text)?;
    let directory = path.parent().map(PathBuf::from).unwrap_or_default();
    let (mut keys, mut urls) = (Vec::new(), Vec::new());
    for issuer in &parsed.issuers {
        let ca = issuer.keys_ca.as_ref().map(|ca| directory.join(ca));
        let mut sources = Vec::from_iter(issuer.endpoints());
        keys.push(match issuer.keys() {
            Keys::File(name) => {
                IssuerKeys { set: read(&directory.join(name))?.into(), ..IssuerKeys::default() }
            }
            Keys::Remote(source) => {
                let known = fetched.lock().get(&source).cloned();
                sources.push(source);
                let previous = || {
                    let is_same =
                        |it: &&Issuer| it.entry.name == issuer.name && it.entry.issuer == issuer.issuer;
                    current.iter().find(is_same).map(|it| it.key_set.clone()).unwrap_or_default()
                };
                known.map_or_else(previous, |result| result.unwrap_or_default().keys)
            }
        });
        sources.dedup();
        urls.extend(sources.into_iter().map(|source| Remote { source, ca: ca.clone() }));
    }
    let mut hash = Sha256::new();
    for content in std::iter::once(text).chain(keys.iter().flat_map(|it| [&it.set[..], it.issuer.as_bytes()]))
    {
        hash.update((content.len() as u64).to_be_bytes());
        hash.update(content);
    }
    Ok(SourceSnapshot { parsed, keys, urls, digest: hash.finalize().into() })
}

fn read(path: &Path) -> Result<Vec<u8>, AccessError> {
    rollcall_transport::read_file(path, ACCESS_FILE_BYTES)
        .map_err(|cause| AccessError::Unreadable { path: path.to_owned(), cause })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::{
        super::{credential::CredentialRef, device_keys::DeviceKeys},
        *,
    };

    #[test]
    fn invalid_change_keeps_previous_rules_and_is_reported_once() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("access.toml");
        fs::write(&path, "").unwrap();
        let rules = RuleFiles::load(path.clone()).unwrap();
        assert_eq!(rules.refresh().unwrap(), Reloaded::Unchanged);
        fs::write(&path, "nonsense = 1").unwrap();
        assert!(rules.refresh().is_err());
        assert_eq!(rules.refresh().unwrap(), Reloaded::Unchanged, "the error should be reported only once");
        fs::write(&path, "[[tokens]]\nname = \"a\"\nsha256 = \"short\"").unwrap();
        assert!(rules.refresh().is_err());
        assert!(rules.current().tokens.is_empty());
        fs::write(&path, format!("[[tokens]]\nname = \"a\"\nsha256 = \"{}\"", "0a".repeat(32))).unwrap();
        assert_eq!(rules.refresh().unwrap(), Reloaded::Changed);
        assert_eq!(rules.current().tokens[0].sha256, [10; 32]);
    }

    #[test]
    fn stored_rules_override_file_until_removed() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("access.toml");
        let token = |name: &str| format!("[[tokens]]\nname = \"{name}\"\nsha256 = \"{}\"", "0a".repeat(32));
        fs::write(&path, token("file")).unwrap();
        let rules = RuleFiles::load(path.clone()).unwrap();
        let name = || rules.current().tokens[0].name.clone();
        rules.store(Some(token("stored").into()));
        assert_eq!((rules.refresh().unwrap(), name()), (Reloaded::Changed, "stored".to_owned()));
        fs::write(&path, token("changed")).unwrap();
        assert_eq!((rules.refresh().unwrap(), name()), (Reloaded::Unchanged, "stored".to_owned()));
        rules.store(Some("nonsense".into()));
        assert!(rules.refresh().is_err());
        assert_eq!(name(), "stored");
        rules.store(None);
        assert_eq!((rules.refresh().unwrap(), name()), (Reloaded::Changed, "changed".to_owned()));
    }

    #[test]
    fn mistake_is_refused_in_new_rules_but_loads_from_the_cluster() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("access.toml");
        let valid = format!("[[tokens]]\nname = 'shop'\nsha256 = '{:x}'", Sha256::digest(b"secret"));
        for (revoked, is_revoked) in
            [("token:Shop", true), ("shop", true), ("sh*", true), ("tokens:shop", true), ("tokens:*", false)]
        {
            fs::write(&path, &valid).unwrap();
            let rules = RuleFiles::load(path.clone()).unwrap();
            let text = format!("revoked = ['{revoked}']\n{valid}");
            fs::write(&path, &text).unwrap();
            assert!(rules.refresh().is_err() && rules.check(&text).is_err(), "{revoked}");
            assert!(RuleFiles::load(path.clone()).is_err(), "{revoked}");

            rules.store(Some(text.into()));
            assert_eq!(rules.refresh().unwrap(), Reloaded::Changed);
            let identity = rules.current().evaluate(CredentialRef::Token("secret"), &DeviceKeys::default());
            assert_eq!(identity.is_err(), is_revoked, "{revoked}");
        }
    }

    #[test]
    fn parse_error_includes_line_number() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("access.toml");
        fs::write(&path, "").unwrap();
        let wrong = RuleFiles::load(path).unwrap().check("[[roles]]\nname = \"a\"\nmember = []").unwrap_err();
        assert!(wrong.to_string().contains("line 3"), "{wrong}");
    }

    #[test]
    fn issuer_loads_before_fetch_and_rejects_invalid_key_sources() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("access.toml");
        let issuer = |keys: &str| {
            format!("[[issuers]]\nname = \"a\"\nissuer = \"b\"\naudience = \"c\"\nkeys = \"{keys}\"")
        };
        fs::write(&path, issuer("https://issuer.test/keys")).unwrap();
        let rules = RuleFiles::load(path.clone()).unwrap();
        let source = Source::KeySet("https://issuer.test/keys".to_owned());
        assert_eq!(rules.urls()[0].source, source);
        let keys = IssuerKeys { set: r#"{"keys": []}"#.into(), ..IssuerKeys::default() };
        assert!(rules.fetched(&source, Ok(Fetched { keys, ..Fetched::default() })));
        assert!(rules.refresh().is_err(), "empty key set should be rejected");
        fs::write(&path, issuer("http://issuer.test/keys")).unwrap();
        assert!(rules.refresh().is_err(), "plaintext key URL should be rejected");
        fs::write(&path, issuer("no-such-file.json")).unwrap();
        assert!(rules.refresh().is_err());
    }
}
