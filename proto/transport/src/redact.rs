//! Removes likely secrets from the input that logs and errors quote.

use std::ops::Range;

/// Returns `url` with `***` in place of its user information, query and fragment. It need not be valid.
pub fn redact_url(url: &str) -> String {
    let is_scheme = |end: &usize| !url[..*end].contains(['@', '?', '#']);
    let (scheme, rest) = url.split_at(url.find("://").filter(is_scheme).map_or(0, |end| end + 3));
    let (address, query) = rest.split_at(rest.find(['?', '#']).unwrap_or(rest.len()));
    if query.contains('@') {
        // Either the query contains the `@`, or a password contains the `?`.
        return format!("{scheme}***");
    }
    let (user, address) = address.rsplit_once('@').map_or(("", address), |(_, address)| ("***@", address));
    format!("{scheme}{user}{address}{}", if query.is_empty() { "" } else { "?***" })
}

/// Describes a parser's error in `text` by its position. Unlike the parser's own description, this quotes
/// neither the line nor a string of the wrong type.
pub fn redact_parse_error(text: &str, span: Option<Range<usize>>, message: &str) -> String {
    let quoted =
        message.split_once("string \"").and_then(|(start, rest)| Some((start, rest.rsplit_once('"')?.1)));
    let message = quoted.map_or_else(|| message.to_owned(), |(start, end)| format!("{start}string{end}"));
    let Some(before) = span.and_then(|span| text.get(..span.start)) else { return message };
    let line = before.matches('\n').count() + 1;
    let column = before.chars().rev().take_while(|letter| *letter != '\n').count() + 1;
    format!("line {line}, column {column}: {}", message.trim_end())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_loses_its_user_and_query() {
        for (url, expected) in [
            ("http://h:1/print", "http://h:1/print"),
            ("https://me:p@s/s@h/a?key=1#top", "https://***@h/a?***"),
            ("me:secret@h:1", "***@h:1"),
            ("http://h/?mail=a@b&key=1", "http://***"),
            ("http://me:wh?t@h", "http://***"),
            ("h/?key=1&next=http://other", "h/?***"),
        ] {
            assert_eq!(redact_url(url), expected);
        }
    }

    #[test]
    fn parse_error_has_a_position_and_no_value() {
        let message = r#"invalid type: string "se\"cret", expected a sequence"#;
        assert_eq!(
            redact_parse_error("a = 1\né = 'x'", Some(11..14), message),
            "line 2, column 5: invalid type: string, expected a sequence"
        );
    }
}
