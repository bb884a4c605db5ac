//! Name patterns used in access rules.

use super::file::AccessError;

/// A pattern: `*`, `prefix*`, `{name}` or an exact name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Pattern {
    Any,
    Beginning(String),
    Exactly(String),
    /// `{name}`, which matches the caller's own name.
    OwnName,
}

impl Pattern {
    pub(super) fn read(text: &str) -> Result<Self, AccessError> {
        let (prefix, is_prefix) = text.strip_suffix('*').map_or((text, false), |prefix| (prefix, true));
        if text.is_empty() || prefix.contains('*') {
            let problem = "is not a valid pattern: use a name, or a prefix followed by one `*`";
            return Err(AccessError::Entry(format!("`{text}` {problem}")));
        }
        Ok(match (prefix, is_prefix) {
            ("", true) => Self::Any,
            (_, true) => Self::Beginning(prefix.to_owned()),
            ("{name}", false) => Self::OwnName,
            (_, false) => Self::Exactly(text.to_owned()),
        })
    }

    /// Formats the pattern for display, expanding `{name}` to `own` unless `own` is empty or could
    /// be mistaken for a wildcard.
    pub(super) fn shown(&self, own: &str) -> String {
        match self {
            Self::Any => "*".to_owned(),
            Self::Beginning(prefix) => format!("{prefix}*"),
            Self::Exactly(exactly) => exactly.clone(),
            Self::OwnName if own.is_empty() || own.contains('*') => "{name}".to_owned(),
            Self::OwnName => own.to_owned(),
        }
    }

    /// Returns whether this pattern matches every name that `other` matches.
    pub(super) fn covers(&self, other: &Self, own: &str) -> bool {
        match (self, other) {
            (Self::Any, _) | (Self::OwnName, Self::OwnName) => true,
            (Self::Beginning(prefix), Self::Beginning(longer)) => longer.starts_with(prefix),
            (_, Self::Any | Self::Beginning(_)) => false,
            (_, Self::Exactly(name)) => self.matches(name, own),
            (_, Self::OwnName) => self.matches(own, own),
        }
    }

    /// Returns whether `name` matches, where `own` is the caller's name, which `{name}` expands to.
    pub(super) fn matches(&self, name: &str, own: &str) -> bool {
        match self {
            Self::Any => true,
            Self::Beginning(prefix) => name.starts_with(prefix),
            Self::Exactly(exactly) => name == exactly,
            Self::OwnName => !own.is_empty() && name == own,
        }
    }
}

/// Validates the syntax of a pattern.
///
/// # Errors
/// Fails if `text` is empty or has a `*` anywhere but at its end.
pub(crate) fn check_pattern(text: &str) -> Result<(), AccessError> {
    Pattern::read(text).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pattern_matches_exact_name_or_prefix() {
        let matches = |pattern: &str, name: &str| Pattern::read(pattern).unwrap().matches(name, "me");
        assert!(
            matches("*", "x")
                && matches("sign*", "sign")
                && matches("sign*", "sign-2")
                && matches("sign", "sign")
        );
        assert!(!matches("sign", "sign-2") && !matches("sign*", "resign"));
        assert!(matches("{name}", "me") && !matches("{name}", "you"));
        assert!(!Pattern::OwnName.matches("", ""), "empty name should not match the own-name pattern");
        let shown = |pattern: &str, own: &str| Pattern::read(pattern).unwrap().shown(own);
        assert_eq!(["*", "sign*", "sign", "{name}"].map(|it| shown(it, "me")), ["*", "sign*", "sign", "me"]);
        assert_eq!(
            shown("{name}", "*.example.com"),
            "{name}",
            "certificate name should not be shown as a pattern"
        );
        assert!(Pattern::read("").is_err() && Pattern::read("a*b").is_err() && Pattern::read("a**").is_err());
    }
}
