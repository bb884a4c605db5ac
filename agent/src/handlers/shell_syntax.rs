//! Recognizes commands that were written for a shell. Without one, `echo 1 > file` would succeed and write
//! nothing.

/// Returns the first unquoted character that begins an operator or a variable.
pub(super) fn find(command: &str) -> Option<char> {
    let mut characters = command.chars().peekable();
    let (mut quote, mut previous) = (None, ' ');
    while let Some(character) = characters.next() {
        let next = characters.peek().copied().unwrap_or(' ');
        match (quote, character) {
            (None | Some('"'), '\\') if cfg!(unix) => _ = characters.next(),
            (Some(open), _) if open == character => quote = None,
            (Some(_), _) => {}
            (None, '"' | '\'') => quote = Some(character),
            (None, '#') if cfg!(unix) && previous.is_whitespace() => _ = characters.find(|it| *it == '\n'),
            (None, '<' | '>' | '|' | ';' | '`') => return Some(character),
            // A URL's query is no operator.
            (None, '&') if previous.is_whitespace() || !next.is_alphanumeric() => return Some(character),
            (None, '$') if cfg!(unix) && (next.is_ascii_alphabetic() || "_{(".contains(next)) => {
                return Some(character);
            }
            (None, _) => {}
        }
        previous = character;
    }
    None
}

/// Explains what to do about the character that [`find`] has returned.
pub(super) fn advice(found: char) -> String {
    let shell = if cfg!(windows) { "cmd /c" } else { "sh -c" };
    format!(
        "`{found}` needs a shell, so write {shell} 'COMMAND', or put the argument in quotes to pass it as text"
    )
}

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn unquoted_operators_and_variables_are_found() {
        let found =
            ["echo 1 > f", "echo 1>f", "a|b", "a; b", "a&&b", "a &", "a <f", "a `b`", "a $(b)", "a $HOME"];
        assert_eq!(found.map(find).iter().flatten().collect::<String>(), ">>|;&&<`$$");
        let plain = [
            "sh -c 'a > f; b'",
            r#"sh -c "echo \"$A\" | b""#,
            r"find . -exec rm {} \;",
            "curl http://host/?a=1&b=2",
            "grep ok$ log",
            "uptime # not > this",
        ];
        assert_eq!(plain.map(find), [None; 6]);
    }
}
