//! Escapes control characters in untrusted text, such as device names, for terminals and logs.

use std::{borrow::Cow, fmt::Write as _};

/// Returns true if `letter` can control a terminal or reorder displayed text: C0 and C1 controls,
/// DEL, line and paragraph separators, and bidirectional formatting characters.
pub fn is_control(letter: char) -> bool {
    letter.is_control()
        || matches!(letter, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Returns true if `text` contains a character for which [`is_control`] is true. Newly created
/// names, such as device IDs, must not contain such characters.
pub fn has_control(text: &str) -> bool {
    text.chars().any(is_control)
}

/// Escapes `text` for display on one line. Control characters become `\n` or `\u{1b}`, for example.
pub fn escape(text: &str) -> Cow<'_, str> {
    escape_with(text, is_control, |letter, out| out.extend(letter.escape_default()))
}

/// Like [`escape`], but preserves newlines and tabs.
pub fn escape_lines(text: &str) -> Cow<'_, str> {
    let is_escaped = |letter| is_control(letter) && !matches!(letter, '\n' | '\t');
    escape_with(text, is_escaped, |letter, out| out.extend(letter.escape_default()))
}

/// Escapes the control characters in a JSON or TOML document as `\uXXXX`, except for newlines and
/// tabs. The document's value is unchanged.
pub fn escape_json(document: &str) -> Cow<'_, str> {
    // Newlines and tabs occur only outside strings, and all other control characters only inside.
    escape_with(document, |letter| is_control(letter) && !matches!(letter, '\n' | '\t'), json_escape)
}

fn json_escape(letter: char, out: &mut String) {
    // Four hex digits are enough, because all control characters are below U+10000.
    let _ = write!(out, "\\u{:04x}", u32::from(letter));
}

fn escape_with(text: &str, is_escaped: impl Fn(char) -> bool, escape: fn(char, &mut String)) -> Cow<'_, str> {
    if !text.chars().any(&is_escaped) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len() + 16);
    for letter in text.chars() {
        if is_escaped(letter) { escape(letter, &mut escaped) } else { escaped.push(letter) }
    }
    Cow::Owned(escaped)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOSTILE: &str = "a\u{1b}[2K\r\n\t\u{7f}\u{9b}1A\u{202e}\u{2066}\u{2028}é";

    #[test]
    fn control_characters_are_escaped() {
        let shown = escape(HOSTILE);
        assert_eq!(shown, r"a\u{1b}[2K\r\n\t\u{7f}\u{9b}1A\u{202e}\u{2066}\u{2028}é");
        assert!(has_control(HOSTILE) && !has_control(&shown));
        assert!(matches!(escape("größer, 東京, \u{5e9}\u{5dc}"), Cow::Borrowed(_)));
        assert_eq!(escape_lines("a\n\tb\u{1b}"), "a\n\tb\\u{1b}");
    }

    #[test]
    fn json_escaping_preserves_value() {
        let document = "{\n  \"id\": \"\u{9b}1A\u{202e}\"\n}";
        assert_eq!(escape_json(document), "{\n  \"id\": \"\\u009b1A\\u202e\"\n}");
    }
}
