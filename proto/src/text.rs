//! Truncates strings to a maximum length.

/// Returns the beginning of `text`, at most `bytes` long.
pub fn head(text: &str, bytes: usize) -> &str {
    let end = (0..=bytes.min(text.len())).rfind(|end| text.is_char_boundary(*end));
    &text[..end.unwrap_or(0)]
}

/// Returns the longest suffix of `text` that fits in `bytes` bytes. The end is kept because failing
/// programs usually print the cause last.
#[must_use]
pub fn tail(text: &str, bytes: usize) -> &str {
    let mut start = text.len().saturating_sub(bytes);
    while !text.is_char_boundary(start) {
        start += 1;
    }
    &text[start..]
}

/// Truncates `text` to its [`tail`], without allocating if it already fits.
#[must_use]
pub fn shortened(text: String, bytes: usize) -> String {
    if text.len() <= bytes { text } else { tail(&text, bytes).to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tail_truncates_at_character_boundary() {
        assert_eq!(tail("short", 5), "short");
        assert_eq!(tail("longer", 5), "onger");
        assert_eq!(tail("ошибка", 5), "ка");
        assert_eq!(tail("é", 1), "");
    }
}
