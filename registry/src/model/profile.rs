//! Device profiles, in the canonical form that is replicated and shared between rows.

use std::collections::BTreeMap;

use compact_str::CompactString;

/// Sorts names and removes duplicates.
pub fn canonical_names<S: Into<CompactString>>(names: impl IntoIterator<Item = S>) -> Vec<CompactString> {
    let mut names: Vec<CompactString> = names.into_iter().map(Into::into).collect();
    names.sort_unstable();
    names.dedup();
    names
}

/// Sorts labels by key. If a key appears more than once, the last value wins.
pub fn canonical_labels<S: Into<CompactString>>(
    labels: impl IntoIterator<Item = (S, S)>,
) -> Vec<(CompactString, CompactString)> {
    let labels: BTreeMap<CompactString, CompactString> =
        labels.into_iter().map(|(key, value)| (key.into(), value.into())).collect();
    labels.into_iter().collect()
}

/// The wildcard action, offered by a device that accepts any action.
pub const ANY_ACTION: &str = "*";

/// The key by which a label selector matches [`Profile::agent`].
pub const AGENT_LABEL: &str = "rollcall.agent";

/// The groups, labels, actions and capacity that a device announces when it attaches. The lists are
/// sorted and deduplicated, so equivalent profiles compare equal.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Profile {
    pub groups: Vec<CompactString>,
    /// Sorted by key.
    pub labels: Vec<(CompactString, CompactString)>,
    /// [`ANY_ACTION`] matches every action.
    pub actions: Vec<CompactString>,
    /// The maximum number of concurrent calls, at least 1.
    pub capacity: u32,
    /// The descriptions of actions, sorted by action.
    pub descriptions: Box<[(CompactString, CompactString)]>,
    /// The agent's name and version, or empty if it is unknown.
    pub agent: CompactString,
}

impl Profile {
    /// Creates a profile, canonicalizing the lists and raising `capacity` to at least 1.
    pub fn new<S: Into<CompactString>>(
        groups: impl IntoIterator<Item = S>,
        labels: impl IntoIterator<Item = (S, S)>,
        actions: impl IntoIterator<Item = S>,
        capacity: u32,
    ) -> Self {
        Self {
            groups: canonical_names(groups),
            labels: canonical_labels(labels),
            actions: canonical_names(actions),
            capacity: capacity.max(1),
            ..Self::default()
        }
    }

    /// Sets the descriptions of actions.
    #[must_use]
    pub fn described<S: Into<CompactString>>(self, descriptions: impl IntoIterator<Item = (S, S)>) -> Self {
        Self { descriptions: canonical_labels(descriptions).into(), ..self }
    }

    /// Like [`Self::new`], but faster when the lists are already canonical.
    pub(crate) fn canonical(
        groups: Vec<CompactString>,
        labels: Vec<(CompactString, CompactString)>,
        actions: Vec<CompactString>,
        capacity: u32,
    ) -> Self {
        let is_canonical = is_strictly_sorted(&groups)
            && is_strictly_sorted(&actions)
            && labels.is_sorted_by(|a, b| a.0 < b.0);
        if !is_canonical {
            return Self::new(groups, labels, actions, capacity);
        }
        Self { groups, labels, actions, capacity: capacity.max(1), ..Self::default() }
    }

    /// Returns the profile of a device that has never attached.
    pub fn unknown() -> Self {
        Self { capacity: 1, ..Self::default() }
    }

    /// Returns whether the device offers `action`, by name or through the wildcard.
    pub fn offers(&self, action: &str) -> bool {
        let has = |action: &str| self.actions.binary_search_by(|probe| probe.as_str().cmp(action)).is_ok();
        has(action) || has(ANY_ACTION)
    }

    pub fn belongs_to(&self, group: &str) -> bool {
        self.groups.binary_search_by(|probe| probe.as_str().cmp(group)).is_ok()
    }

    /// Returns whether the device matches all of `labels`. A leading `!` negates a label:
    /// `("!key", value)` matches if the device does not have the label `key=value`.
    pub fn carries<'a>(&self, labels: impl IntoIterator<Item = (&'a str, &'a str)>) -> bool {
        labels.into_iter().all(|(key, value)| {
            self.has_label(key, value) || key.strip_prefix('!').is_some_and(|key| !self.has_label(key, value))
        })
    }

    fn has_label(&self, key: &str, value: &str) -> bool {
        self.label(key) == Some(value)
    }

    /// Returns the value of a label, or of [`AGENT_LABEL`].
    pub fn label(&self, key: &str) -> Option<&str> {
        match self.labels.binary_search_by(|(probe, _)| probe.as_str().cmp(key)) {
            Ok(at) => Some(&self.labels[at].1),
            Err(_) => (key == AGENT_LABEL && !self.agent.is_empty()).then_some(&self.agent),
        }
    }

    /// Estimates the encoded size of the profile. The estimate is never significantly too low.
    pub fn encoded_bytes(&self) -> usize {
        let names = self.groups.iter().chain(&self.actions).map(|name| name.len() + 2);
        let labels =
            self.labels.iter().chain(&self.descriptions).map(|(key, value)| key.len() + value.len() + 6);
        12 + self.agent.len() + names.chain(labels).sum::<usize>()
    }
}

fn is_strictly_sorted(names: &[CompactString]) -> bool {
    names.is_sorted_by(|a, b| a < b)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcard_action_matches_all_actions() {
        let offers =
            |actions: &[&str], action| Profile::new([], [], actions.iter().copied(), 1).offers(action);
        assert!(offers(&["echo", "sleep"], "sleep") && !offers(&["echo", "sleep"], "sign"));
        assert!(offers(&["echo", "*", "!"], "sign") && !offers(&["e*"], "echo"));
        assert!(!offers(&[], "echo"));
    }
}
