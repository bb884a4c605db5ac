//! Compares the entries of `revoked` and `members` with the tokens and issuers that the same rules
//! declare, to find the identity that a mistyped entry stands for.

use std::collections::{BTreeMap, HashMap};

use rollcall_proto::names;
use sha2::{Digest, Sha256};

use super::{
    file::RulesFile,
    issuer_entry::IssuerEntry,
    member_names::{self, JWT, TOKEN},
};
use crate::spelling;

/// The entries of `[[tokens]]` and `[[issuers]]`.
pub(super) struct Declared<'a> {
    /// The names of the tokens as written, by their lower-case form.
    tokens: BTreeMap<String, Vec<&'a str>>,
    /// The names that share each hash, which is in lower case.
    pub(super) by_hash: HashMap<String, Vec<&'a str>>,
    issuers: &'a [IssuerEntry],
}

impl<'a> Declared<'a> {
    pub(super) fn of(rules: &'a RulesFile) -> Self {
        let mut declared = Self { tokens: BTreeMap::new(), by_hash: HashMap::new(), issuers: &rules.issuers };
        for token in &rules.tokens {
            declared.tokens.entry(token.name.to_lowercase()).or_default().push(&token.name);
            declared.by_hash.entry(token.sha256.to_lowercase()).or_default().push(&token.name);
        }
        declared
    }

    /// Returns the tokens whose names match `pattern` if case is ignored.
    pub(super) fn tokens_like(&self, pattern: &str) -> impl Iterator<Item = &'a str> {
        let is_prefix = pattern.ends_with('*');
        let start = pattern.trim_end_matches('*').to_lowercase();
        let following = self.tokens.range(start.clone()..);
        let similar = following
            .take_while(move |(name, _)| if is_prefix { name.starts_with(&start) } else { **name == start });
        similar.flat_map(|(_, names)| names).copied()
    }

    /// Returns whether `entry` matches a declared token as it is written.
    pub(super) fn has_token(&self, entry: &str) -> bool {
        let Some(pattern) = names::unescape_pattern(entry).strip_prefix(TOKEN) else { return false };
        let start = pattern.strip_suffix('*').unwrap_or(pattern);
        self.tokens_like(pattern).any(|name| name.starts_with(start))
    }

    /// Returns the issuers that `pattern`, of the form `ISSUER/VALUE`, can match.
    pub(super) fn issuers_of(&self, pattern: &str) -> impl Iterator<Item = &'a IssuerEntry> {
        self.issuers.iter().filter(move |issuer| {
            // An issuer's name may itself contain `/`.
            let start = format!("{}/", issuer.name);
            pattern.starts_with(&start) || pattern.strip_suffix('*').is_some_and(|it| start.starts_with(it))
        })
    }

    pub(super) fn has_issuers(&self) -> bool {
        !self.issuers.is_empty()
    }

    /// Returns the identities of the tokens whose secret or hash is in `entry`.
    pub(super) fn pasted_into(&self, entry: &str) -> Vec<String> {
        let parts = names::meant(entry);
        let words = parts.iter().flat_map(|part| part.split([':', ' ']));
        let whole = entry.trim().trim_start_matches(TOKEN);
        let texts = words.chain([whole]).filter(|text| self.tokens_like(text).next().is_none());
        let hashes = texts.flat_map(|text| [format!("{:x}", Sha256::digest(text)), text.to_lowercase()]);
        let tokens = hashes.filter_map(|hash| self.by_hash.get(&hash)).flatten();
        tokens.map(|name| format!("{TOKEN}{name}")).collect()
    }

    /// Returns the declared identities that `entry` misses only by its spelling.
    pub(super) fn near_misses(&self, entry: &str) -> Vec<String> {
        let mut found = Vec::new();
        if self.has_token(entry) {
            return found;
        }
        for meant in member_names::meant(entry) {
            match (meant.strip_prefix(TOKEN), meant.strip_prefix(JWT)) {
                (Some(name), _) => found.extend(self.tokens_like(name).map(|name| format!("{TOKEN}{name}"))),
                (_, Some(name)) if self.issuers_of(name).next().is_none() => {
                    found.extend(self.issuers.iter().filter_map(|issuer| with_issuer(name, issuer)));
                }
                _ => {}
            }
        }
        found
    }
}

/// Corrects `ISSUER/SUBJECT` if it misspells the name of `issuer`, or has its URL instead.
fn with_issuer(name: &str, issuer: &IssuerEntry) -> Option<String> {
    let by_url = || name.strip_prefix(issuer.issuer.as_ref()?.trim_end_matches('/'))?.strip_prefix('/');
    let by_name = name.split_once('/').filter(|(written, subject)| {
        // With a wildcard, a wrong guess would revoke all users of the issuer.
        written.eq_ignore_ascii_case(&issuer.name)
            || (!subject.ends_with('*') && spelling::suggestion(written, [&issuer.name]).is_some())
    });
    let subject = by_url().or(by_name.map(|(_, subject)| subject))?;
    Some(format!("{JWT}{}/{subject}", issuer.name))
}
