//! Orders names as people do, so that `pi-101` precedes `pi-1000`.

/// Returns a string whose byte order is the natural order of `name`. Different names have different keys.
pub fn key(name: &str) -> String {
    // UTF-8 preserves the order of code points.
    let length = |length: usize| char::from(u8::try_from(length).unwrap_or(u8::MAX));
    let mut key = String::with_capacity(name.len() + 6);
    let mut rest = name;
    while let Some(start) = rest.find(|c: char| c.is_ascii_digit()) {
        let (text, from_number) = rest.split_at(start);
        let (digits, tail) = from_number.split_at(from_number.bytes().take_while(u8::is_ascii_digit).count());
        let number = digits.trim_start_matches('0');
        key.push_str(text);
        key.extend(['0', length(number.len())]);
        key.push_str(number);
        key.push(length(digits.len()));
        rest = tail;
    }
    key + rest
}

#[cfg(test)]
mod tests {
    #[test]
    fn numbers_are_ordered_by_value() {
        let names =
            ["9", "10", "pi", "pi-0", "pi-7", "pi-007", "pi-101", "pi-101.9", "pi-101.10", "pi-1000", "pi-a"];
        assert!(names.map(super::key).is_sorted_by(|one, next| one < next));
    }
}
