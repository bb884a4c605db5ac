//! Checks the names and name patterns that people write in rules, settings and flags.
//!
//! A device may choose any name without control characters, so `doors, gates` is a legal group. In
//! a rule, it is far more likely a mistake that silently matches nothing. Such a name is therefore
//! refused unless a leading backslash confirms it, as in `\doors, gates`.

use std::fmt;

use crate::control::is_control;

/// The characters with which people separate the items of a list.
const SEPARATORS: [char; 3] = [',', ';', '，'];

/// The reason that a name probably does not mean what its author intended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mistake {
    /// The empty string, which often comes from an unset variable.
    Empty,
    /// Leading or trailing white space.
    Space,
    /// A character that is not displayed, or that looks like a space.
    Invisible,
    /// Several names in one string.
    List,
    /// A `*` where only an exact name is supported.
    Wildcard,
    /// A `*` before the end of a pattern.
    InnerWildcard,
    /// Braces that are not expanded.
    Placeholder,
    /// A leading `!`.
    Negation,
}

/// Completes a sentence whose subject is the name.
impl fmt::Display for Mistake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Empty => "is empty",
            Self::Space => "has white space before or after a name",
            Self::Invisible => "has an invisible character",
            Self::List => "has several names in one string",
            Self::Wildcard => "is a pattern, but only exact names are supported here",
            Self::InnerWildcard => "has a `*` that is not at its end",
            Self::Placeholder => "has a placeholder that is not expanded there",
            Self::Negation => "starts with `!`, but names cannot be excluded",
        })
    }
}

impl Mistake {
    /// Describes the mistake in `written`, for a place that accepts the backslash.
    pub fn explain(self, written: &str) -> String {
        format!("{} {self}{}", quoted(written), self.advice())
    }

    /// Returns the clause that explains the backslash, if one can confirm the name.
    pub fn advice(self) -> &'static str {
        match self {
            Self::Empty | Self::InnerWildcard => "",
            _ => "; if it is meant literally, start it with a backslash",
        }
    }
}

/// Checks a name, without regard to a confirming backslash.
///
/// # Errors
/// Returns the first mistake.
pub fn check(name: &str) -> Result<(), Mistake> {
    // Commas are part of a distinguished name, such as `CN=Admins,DC=corp`.
    let is_list = name.contains(SEPARATORS) && !name.split(SEPARATORS).all(|part| part.contains('='));
    // Joiners are part of the spelling of some scripts and emoji.
    let has_script = name.chars().any(|letter| !letter.is_ascii() && !is_invisible(letter));
    let is_stray =
        |letter| is_invisible(letter) && !(has_script && matches!(letter, '\u{200c}' | '\u{200d}'));
    let mistakes = [
        (name.is_empty(), Mistake::Empty),
        (name.contains(is_stray), Mistake::Invisible),
        (name.trim() != name, Mistake::Space),
        (is_list, Mistake::List),
        (name.contains('*'), Mistake::Wildcard),
        (has_placeholder(name), Mistake::Placeholder),
        (name.starts_with('!'), Mistake::Negation),
    ];
    mistakes.into_iter().find(|(is_found, _)| *is_found).map_or(Ok(()), |(_, mistake)| Err(mistake))
}

/// Returns the exact name that `written` stands for.
///
/// # Errors
/// Returns the first mistake, unless a backslash confirms the name.
pub fn exact(written: &str) -> Result<&str, Mistake> {
    match unescape(written) {
        name if name == written => check(name).map(|()| name),
        confirmed => Ok(confirmed),
    }
}

/// Checks a pattern: an exact name, `*`, or a prefix followed by `*`.
///
/// # Errors
/// Returns the first mistake, unless a backslash confirms the pattern.
pub fn pattern(written: &str) -> Result<(), Mistake> {
    // A prefix may end with a space, so check a name that it matches.
    let name = written.strip_suffix('*').map_or_else(|| written.to_owned(), |prefix| format!("{prefix}x"));
    match exact(&name) {
        Err(Mistake::List) => Err(Mistake::List),
        _ if name.contains('*') => Err(Mistake::InnerWildcard),
        checked => checked.map(drop),
    }
}

/// Removes the confirming backslash from a name. Before a name that cannot be a [`Mistake`], a
/// backslash is part of the name.
pub fn unescape(written: &str) -> &str {
    let is_suspect = |letter: char| {
        letter.is_whitespace()
            || is_invisible(letter)
            || SEPARATORS.contains(&letter)
            || "*{}!".contains(letter)
    };
    written.strip_prefix('\\').filter(|name| name.contains(is_suspect)).unwrap_or(written)
}

/// Like [`unescape`], for a pattern. A final `*` remains a wildcard.
pub fn unescape_pattern(written: &str) -> &str {
    let prefix = written.strip_suffix('*').unwrap_or(written);
    &written[prefix.len() - unescape(prefix).len()..]
}

/// Returns the names that a string with a [`Mistake`] probably stands for.
pub fn meant(written: &str) -> Vec<String> {
    let visible = written.replace(|letter: char| is_invisible(letter) && !letter.is_whitespace(), "");
    let parts = visible.split(|letter| SEPARATORS.contains(&letter) || letter == '\n');
    let parts = parts.map(|part| part.split_whitespace().collect::<Vec<_>>().join(" "));
    parts.filter(|part| !part.is_empty()).collect()
}

/// Formats `text` for an error message, with invisible characters as escape sequences.
pub fn quoted(text: &str) -> String {
    let shown = |letter: char| {
        if is_invisible(letter) { letter.escape_default().to_string() } else { letter.to_string() }
    };
    format!("`{}`", text.chars().map(shown).collect::<String>())
}

fn is_invisible(letter: char) -> bool {
    is_control(letter)
        || matches!(
            letter,
            '\u{a0}' | '\u{ad}' | '\u{2000}'..='\u{200d}' | '\u{202f}' | '\u{205f}'..='\u{2064}' | '\u{3164}' | '\u{feff}'
        )
}

/// Returns whether `name` has a brace that does not enclose a GUID.
fn has_placeholder(name: &str) -> bool {
    let is_guid = |text: &str| !text.is_empty() && text.chars().all(|it| it.is_ascii_hexdigit() || it == '-');
    name.matches('{').count() != name.matches('}').count()
        || name.split('{').skip(1).any(|rest| !rest.split_once('}').is_some_and(|(inner, _)| is_guid(inner)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mistakes_are_refused_unless_a_backslash_confirms_them() {
        for (name, mistake) in [
            (" a", Mistake::Space),
            ("a ", Mistake::Space),
            ("a\u{200b}", Mistake::Invisible),
            ("a\u{200d}b", Mistake::Invisible),
            ("a\u{a0}b", Mistake::Invisible),
            ("a\nb", Mistake::Invisible),
            ("a,b", Mistake::List),
            ("a; b", Mistake::List),
            ("门，灯", Mistake::List),
            ("a*", Mistake::Wildcard),
            ("*", Mistake::Wildcard),
            ("pi-{name}", Mistake::Placeholder),
            ("pi-{serial", Mistake::Placeholder),
            ("!a", Mistake::Negation),
        ] {
            assert_eq!(exact(name), Err(mistake), "{name:?}");
            assert_eq!(exact(&format!("\\{name}")), Ok(name));
        }
        assert_eq!(exact(""), Err(Mistake::Empty));
        assert_eq!(exact(r"\\a,b"), Ok(r"\a,b"));
    }

    #[test]
    fn ordinary_names_need_no_backslash() {
        for name in [
            "Living Room",
            "東京",
            "a/b:c",
            r"\a",
            r"\",
            "{6ba7b810-9dad}",
            "CN=a,DC=b",
            "می\u{200c}رود",
            "a|b",
        ] {
            assert_eq!(exact(name), Ok(name));
        }
    }

    #[test]
    fn pattern_has_only_a_final_wildcard() {
        for (written, read) in [("*", "*"), ("Hall *", "Hall *"), (r"\*", r"\*"), (r"\a,b*", "a,b*")] {
            assert_eq!((pattern(written), unescape_pattern(written)), (Ok(()), read));
        }
        for (written, mistake) in [
            ("*a", Mistake::InnerWildcard),
            ("* ", Mistake::InnerWildcard),
            (r"\a*b", Mistake::InnerWildcard),
            ("a*,b*", Mistake::List),
            (" *", Mistake::Space),
            ("{name}-*", Mistake::Placeholder),
        ] {
            assert_eq!(pattern(written), Err(mistake), "{written}");
        }
    }

    #[test]
    fn meant_names_are_split_and_cleaned() {
        assert_eq!(meant(" a\u{200b}, b\u{a0}c;\nd* ,"), ["a", "b c", "d*"]);
        assert_eq!(quoted("é\u{200b}\n"), r"`é\u{200b}\n`");
    }
}
