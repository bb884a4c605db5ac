//! Combines the sources of the access rules, and reloads them on change.
//!
//! The stored rules, if there are any, replace the file. The file's `revoked` list and the stored
//! tokens apply in either case. No fault of a local file can hold back a change from the cluster:
//! the last valid contents of that file are used instead.

use std::{
    collections::{BTreeSet, HashMap},
    fmt,
    path::{Path, PathBuf},
    sync::Arc,
};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use rollcall_transport::as_utf8;
use sha2::{Digest, Sha256};

use super::{
    discovery::{Endpoints, Fetched, IssuerKeys, Remote, Source},
    file::{self, AccessError, RulesFile},
    issuer_entry::Keys,
    jwt::{Issuer, usable_keys},
    listener::Listener,
    member_names::{self, TOKEN},
    rule_set::RuleSet,
    stored::StoredAccess,
    tokens::TokenIndex,
};
use crate::limits::ACCESS_FILE_BYTES;

/// The current access rules. They are rebuilt when the rules file, a key set or the stored state
/// changes.
pub(super) struct RuleFiles {
    path: PathBuf,
    current: ArcSwap<RuleSet>,
    urls: ArcSwap<Vec<Remote>>,
    fetched: Mutex<Fetches>,
    loaded: Mutex<Loaded>,
}

/// The sources of the current rules.
#[derive(Default)]
struct Loaded {
    /// The last valid contents of the file.
    file: Vec<u8>,
    /// The invalid contents that the file has now, so that their error is reported only once.
    invalid_file: Option<Vec<u8>>,
    /// The `revoked` entries of `file`, and the credentials that later, refused versions withdraw.
    revoked: BTreeSet<String>,
    stored: StoredAccess,
    /// A digest of the rules and the key sets, used to detect changes.
    digest: [u8; 32],
}

impl Loaded {
    fn text(&self) -> &[u8] {
        self.stored.rules.as_ref().map_or(&self.file, |rules| rules.text.as_bytes())
    }

    /// Returns the identities of the file's tokens that are in effect, and whose secrets `text` lacks.
    fn tokens_removed_in(&self, text: &[u8]) -> Vec<String> {
        let (None, Ok(before), Ok(after)) = (&self.stored.rules, file::read(&self.file), file::read(text))
        else {
            return Vec::new();
        };
        // A malformed hash may be a damaged copy of any of them.
        let Some(kept) = after.tokens.iter().map(|token| token.hash()).collect::<Option<BTreeSet<_>>>()
        else {
            return Vec::new();
        };
        let removed = before.tokens.iter().filter(|token| {
            !token.hash().is_some_and(|hash| kept.contains(&hash))
                && !self.stored.tokens.contains_key(&token.name)
        });
        removed.map(|token| format!("token:{}", token.name)).collect()
    }

    /// Builds the rules `parsed`, with the file's revocations and the stored tokens.
    fn combine(&self, mut parsed: RulesFile, keys: &[IssuerKeys]) -> Result<RuleSet, AccessError> {
        parsed.revoked = BTreeSet::from_iter(parsed.revoked).union(&self.revoked).cloned().collect();
        // The rules do not declare stored tokens, so a name in the wrong case cannot be refused.
        let listed: BTreeSet<String> = parsed.revoked.iter().map(|entry| entry.to_lowercase()).collect();
        let stored = self.stored.tokens.keys().map(|name| format!("token:{name}"));
        parsed.revoked.extend(stored.filter(|identity| listed.contains(&identity.to_lowercase())));
        Ok(RuleSet { stored_tokens: TokenIndex::new(&self.stored.tokens), ..file::policy(parsed, keys)? })
    }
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
    /// The error of a key file, whose issuer keeps its previous keys.
    key_error: Option<AccessError>,
    digest: [u8; 32],
}

impl RuleFiles {
    /// Loads the rules file and the key files that it refers to.
    ///
    /// # Errors
    /// Fails if any of them is unreadable or invalid.
    pub(super) fn load(path: PathBuf) -> Result<Self, AccessError> {
        let rules = Self {
            path,
            current: ArcSwap::default(),
            urls: ArcSwap::default(),
            fetched: Mutex::default(),
            loaded: Mutex::default(),
        };
        rules.refresh(&StoredAccess::default()).map(|()| rules)
    }

    /// Builds a rule set from `text` without activating it. Paths are resolved relative to this
    /// node's rules file.
    ///
    /// # Errors
    /// Fails if the rules are invalid or do not mean what they say.
    pub(super) fn check(&self, text: &str) -> Result<RuleSet, AccessError> {
        self.validate(text.as_bytes())?;
        let sources = self.read_sources(text.as_bytes())?;
        let (rules, current) = (self.loaded.lock().combine(sources.parsed, &sources.keys)?, self.current());
        let is_listed = |name: &str| rules.is_revoked(&format!("{TOKEN}{name}"), name);
        for old in current.tokens.iter().filter(|old| is_listed(&old.name)) {
            if let Some(new) =
                rules.tokens.iter().find(|new| new.sha256 == old.sha256 && !is_listed(&new.name))
            {
                let (old, new) = (member_names::shown(&old.name), member_names::shown(&new.name));
                return Err(AccessError::Entry(format!(
                    "the token {new} has the secret of the revoked token {old}"
                )));
            }
        }
        // An entry may outlive its token, but a new one that matches no token is a mistake.
        let is_unknown = |entry: &String| {
            entry.starts_with(TOKEN)
                && !entry.ends_with('*')
                && !current.is_revoked(entry, "")
                && [&rules, &*current].iter().all(|rules| rules.assume(Listener::Native, entry).is_none())
        };
        match revoked_in(text.as_bytes()).into_iter().find(is_unknown) {
            Some(entry) => Err(AccessError::Entry(format!(
                "{} in `revoked` matches no token: see `rollcall token list`",
                member_names::shown(&entry)
            ))),
            None => Ok(rules),
        }
    }

    /// Checks rules that are not in use yet.
    fn validate(&self, text: &[u8]) -> Result<(), AccessError> {
        let sources = self.read_sources(text)?;
        file::policy(sources.parsed, &sources.keys)?.checked()?;
        sources.key_error.map_or(Ok(()), Err)
    }

    pub(super) fn current(&self) -> Arc<RuleSet> {
        self.current.load_full()
    }

    /// Returns whether the file was invalid when it was last read.
    pub(super) fn has_invalid_file(&self) -> bool {
        self.loaded.lock().invalid_file.is_some()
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

    /// Returns a digest of the rules that ignores their layout and comments.
    pub(super) fn digest(&self) -> Vec<u8> {
        let loaded = self.loaded.lock();
        let mut table: toml::Table = toml::from_slice(&as_utf8(loaded.text().to_vec())).unwrap_or_default();
        let revoked = &revoked_in(loaded.text()) | &loaded.revoked;
        table.insert("revoked".to_owned(), Vec::from_iter(revoked).into());
        Sha256::digest(serde_json::to_vec(&table).unwrap_or_default()).to_vec()
    }

    /// Returns the `revoked` entries of `text` that the file does not have.
    pub(super) fn revoked_only_in(&self, text: &str) -> Vec<String> {
        revoked_in(text.as_bytes()).difference(&self.loaded.lock().revoked).cloned().collect()
    }

    /// Rebuilds the rules if `stored` or any other source has changed. Performs blocking file I/O.
    ///
    /// # Errors
    /// Fails if a file is unreadable or invalid, after applying the changes of all other sources. The
    /// same invalid contents are reported only once.
    pub(super) fn refresh(&self, stored: &StoredAccess) -> Result<(), AccessError> {
        let mut loaded = self.loaded.lock();
        let revoked_before = loaded.revoked.clone();
        let file_result = self.reread(&mut loaded);
        let are_tokens_same = loaded.stored.tokens == stored.tokens;
        loaded.stored = stored.clone();
        let sources = self.read_sources(loaded.text())?;
        let is_text_same = std::mem::replace(&mut loaded.digest, sources.digest) == sources.digest;
        if is_text_same && are_tokens_same && loaded.revoked == revoked_before {
            return file_result;
        }
        let rules = loaded.combine(sources.parsed, &sources.keys)?;
        log_problems(&rules);
        self.urls.store(Arc::new(sources.urls));
        self.fetched
            .lock()
            .retain(|source, _| self.urls.load().iter().any(|remote| remote.source == *source));
        self.current.store(Arc::new(rules));
        file_result.and(sources.key_error.map_or(Ok(()), Err))
    }

    /// Takes over the file's contents if they are valid, and otherwise only the credentials that they withdraw.
    fn reread(&self, loaded: &mut Loaded) -> Result<(), AccessError> {
        let text = read(&self.path)?;
        let reported = loaded.invalid_file.take();
        if text == loaded.file && reported.is_none() {
            return Ok(());
        }
        let Err(error) = self.validate(&text) else {
            // A file is empty for a moment while it is rewritten.
            if !text.is_empty() {
                loaded.revoked = revoked_in(&text);
            }
            loaded.file = text;
            return Ok(());
        };
        let removed = loaded.tokens_removed_in(&text);
        loaded.revoked.extend(revoked_in(&text).into_iter().chain(removed));
        loaded.invalid_file = Some(text);
        if reported == loaded.invalid_file { Ok(()) } else { Err(error) }
    }

    fn read_sources(&self, text: &[u8]) -> Result<SourceSnapshot, AccessError> {
        read_sources(&self.path, text, &self.fetched, &self.current().issuers)
    }
}

/// Returns the `revoked` entries of `text`, even if the rest of it does not match the schema.
fn revoked_in(text: &[u8]) -> BTreeSet<String> {
    #[derive(Default, serde::Deserialize)]
    struct Revocations {
        revoked: BTreeSet<String>,
    }
    toml::from_slice::<Revocations>(&as_utf8(text.to_vec())).unwrap_or_default().revoked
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
    let mut key_error = None;
    for issuer in &parsed.issuers {
        let ca = issuer.keys_ca.as_ref().map(|ca| directory.join(ca));
        let mut sources = Vec::from_iter(issuer.endpoints());
        let previous = || {
            let is_same = |it: &&Issuer| it.entry.name == issuer.name && it.entry.issuer == issuer.issuer;
            current.iter().find(is_same).map(|it| it.key_set.clone()).unwrap_or_default()
        };
        keys.push(match issuer.keys() {
            Keys::File(name) => read_keys(&directory.join(name), &issuer.name).unwrap_or_else(|error| {
                key_error = Some(error);
                previous()
            }),
            Keys::Remote(source) => {
                let known = fetched.lock().get(&source).cloned();
                sources.push(source);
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
    hash.update([u8::from(key_error.is_some())]);
    Ok(SourceSnapshot { parsed, keys, urls, key_error, digest: hash.finalize().into() })
}

fn read_keys(path: &Path, issuer: &str) -> Result<IssuerKeys, AccessError> {
    let set = read(path)?;
    usable_keys(&set).map_err(|problem| AccessError::Entry(format!("issuer `{issuer}`: {problem}")))?;
    Ok(IssuerKeys { set: set.into(), ..IssuerKeys::default() })
}

fn read(path: &Path) -> Result<Vec<u8>, AccessError> {
    rollcall_transport::read_file(path, ACCESS_FILE_BYTES)
        .map_err(|cause| AccessError::Unreadable { path: path.to_owned(), cause })
}

#[cfg(test)]
mod tests;
