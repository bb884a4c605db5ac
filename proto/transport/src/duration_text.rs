//! Parses durations such as `1m 30s`.

use std::time::Duration;

use humantime::{DurationError, parse_duration};

/// Like [`parse_duration`], which panics if the nanoseconds of the terms add up to exactly one
/// second while their seconds add up to `u64::MAX`. This function checks the sum first.
///
/// # Errors
/// Fails if `text` is malformed or exceeds [`Duration::MAX`].
pub fn parse(text: &str) -> Result<Duration, DurationError> {
    let mut sum = Duration::ZERO;
    let mut rest = text;
    while !rest.is_empty() {
        let unit = rest.trim_start_matches(|c: char| !c.is_alphabetic());
        let following = unit.trim_start_matches(char::is_alphabetic);
        match parse_duration(&rest[..rest.len() - following.len()]) {
            Ok(term) => sum = sum.checked_add(term).ok_or(DurationError::NumberOverflow)?,
            Err(error @ DurationError::NumberOverflow) => return Err(error),
            // Reported below, with its position in the whole string.
            Err(_) => break,
        }
        rest = following;
    }
    parse_duration(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overflow_by_carried_second_is_an_error() {
        for carried in ["s 1000ms", "s1000000µs", ".5s 0.5s", "s 1000.0000001ms", "s 1000ms ?"] {
            assert_eq!(parse(&format!("{}{carried}", u64::MAX)), Err(DurationError::NumberOverflow));
        }
    }

    #[test]
    fn other_input_has_the_result_of_humantime() {
        for text in ["", "0", "5", " 1h 2.5 m3s ", "1s 0", "1s 2é", "18446744073709551615s 999ms"] {
            assert_eq!(parse(text), parse_duration(text), "{text}");
        }
    }
}
