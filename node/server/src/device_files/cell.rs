//! Converts between strings and spreadsheet cells, so that `import` reads back exactly what `export`
//! wrote.
//!
//! Devices choose their own ids and labels, and a spreadsheet evaluates a cell that begins with `=`,
//! `+`, `-` or `@` as a formula. An apostrophe in front makes the cell text. A spreadsheet that
//! expects another delimiter may start a cell in the middle of a field, so the text after each
//! possible delimiter is protected in the same way.

const GUARD: char = '\'';
/// The characters that start a formula, including their full-width forms.
const FORMULA_STARTS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];
/// The characters at which a spreadsheet may start a new cell.
const BOUNDARIES: [char; 6] = [',', ';', '\t', '|', '\r', '\n'];
/// The characters that separate the entries of a list in one cell.
const LIST_SEPARATORS: [char; 4] = [',', ';', '\r', '\n'];

/// Returns the cell for `text`.
pub fn write(text: &str) -> String {
    let mut cell = String::new();
    if has_padding(text) && !is_unsafe(text) {
        cell.push(GUARD);
    }
    for part in text.split_inclusive(BOUNDARIES) {
        if is_unsafe(part) {
            cell.push(GUARD);
        }
        cell.push_str(part);
    }
    cell
}

/// Returns the text of `cell`, without surrounding whitespace unless [`write()`] protected it.
pub fn read(cell: &str) -> String {
    let cell = match cell.strip_prefix(GUARD) {
        Some(rest) if is_unsafe(rest) => cell,
        Some(rest) if has_padding(rest) => rest,
        _ => cell.trim_matches(is_padding),
    };
    let parts = cell.split_inclusive(BOUNDARIES);
    parts.map(|part| part.strip_prefix(GUARD).filter(|rest| is_unsafe(rest)).unwrap_or(part)).collect()
}

/// Returns whether a spreadsheet could evaluate `text`, or a part of it, as a formula. An integer with
/// a sign, such as a phone number, is only a number.
pub fn has_formula(text: &str) -> bool {
    let digits = text.strip_prefix(['+', '-']).unwrap_or_default();
    let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    let is_formula = |part: &str| first_visible(part).is_some_and(|first| FORMULA_STARTS.contains(&first));
    !is_number && text.split(BOUNDARIES).any(is_formula)
}

/// Returns whether `text`, up to its first boundary, could be taken for a formula or for a
/// protected cell.
fn is_unsafe(text: &str) -> bool {
    first_visible(text).is_some_and(|first| first == GUARD || FORMULA_STARTS.contains(&first))
}

fn first_visible(text: &str) -> Option<char> {
    text.chars().find(|c| BOUNDARIES.contains(c) || !(is_padding(*c) || *c == '"'))
}

fn has_padding(text: &str) -> bool {
    text.starts_with(is_padding) || text.ends_with(is_padding)
}

/// Returns whether `c` is whitespace or one of the invisible characters that come with pasted text.
pub(super) fn is_padding(c: char) -> bool {
    c.is_whitespace() || matches!(c, '\u{200b}' | '\u{feff}')
}

/// Joins names with commas, or writes them as a JSON array if that would be ambiguous.
pub(super) fn write_list(names: &[String]) -> String {
    let joined = names.join(",");
    if !joined.starts_with('[') && read_list(&joined) == names {
        joined
    } else {
        serde_json::json!(names).to_string()
    }
}

/// Splits the text of a cell into names.
pub(super) fn read_list(text: &str) -> Vec<String> {
    serde_json::from_str(text).unwrap_or_else(|_| {
        let names = text.split(LIST_SEPARATORS).map(|name| name.trim_matches(is_padding));
        names.filter(|name| !name.is_empty()).map(String::from).collect()
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const TEXT: &str = "[-=+@＝'\",;|\t\r\n \\[\\]a]{0,8}";

    #[test]
    fn only_unsafe_text_is_marked() {
        for (text, cell) in
            [("a-1", "a-1"), ("o'neil", "o'neil"), ("=1+1", "'=1+1"), ("a;@b", "a;'@b"), (" a", "' a")]
        {
            assert_eq!(write(text), cell);
        }
        assert_eq!([" a\u{a0}", "'t Hooft"].map(read), ["a", "'t Hooft"]);
    }

    proptest! {
        #[test]
        fn no_part_of_a_cell_is_a_formula(text in TEXT) {
            for part in write(&text).split([',', ';', '\t', '\r', '\n']) {
                prop_assert!(!part.trim_start_matches([' ', '"']).starts_with(FORMULA_STARTS), "{part:?}");
            }
        }

        #[test]
        fn text_and_lists_round_trip(text in TEXT, names in prop::collection::vec(TEXT, 0..3)) {
            prop_assert_eq!(read(&write(&text)), text);
            prop_assert_eq!(read_list(&read(&write(&write_list(&names)))), names);
        }
    }
}
