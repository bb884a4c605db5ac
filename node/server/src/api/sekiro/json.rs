//! Reads JSON without changing its member order, its numbers or its strings.
//!
//! `serde_json` validates the text, without recursion. Its `Value` cannot be used: it sorts
//! members, rounds numbers, and rejects the lone surrogates that JavaScript produces whenever it
//! cuts a string inside an emoji.

mod sort;

use std::{borrow::Cow, fmt, iter};

use serde::{
    Deserializer,
    de::{self, IgnoredAny, Visitor},
};

pub(super) use self::sort::{Edit, sorted_object};
use super::text;

/// Encodes `text` as a JSON string literal.
pub(super) fn string(text: &str) -> String {
    // Writing a string cannot fail.
    serde_json::to_string(text).unwrap_or_default()
}

/// Checks the syntax of any JSON value.
pub(super) fn validate(text: &str) -> serde_json::Result<()> {
    serde_json::from_str::<IgnoredAny>(text).map(drop)
}

/// Returns whether `text` is a valid JSON value.
pub(super) fn is_valid(text: &str) -> bool {
    validate(text).is_ok()
}

/// Iterates over an object's quoted keys and raw values. Returns `None` if `text` is not an object.
pub(super) fn members(text: &str) -> Option<impl Iterator<Item = (&str, &str)>> {
    let mut reader = Reader::of_object(text)?;
    reader.at += 1;
    Some(iter::from_fn(move || Some((reader.key()?, reader.value()))))
}

/// Returns the first value of each of `names` in an object, without allocating for other members.
pub(super) fn pick<'a, const N: usize>(text: &'a str, names: [&str; N]) -> Option<[Option<&'a str>; N]> {
    let mut values = [None; N];
    for (key, value) in members(text)? {
        let key = unquote(key);
        if let Some(index) = names.iter().position(|name| *name.as_bytes() == *key) {
            values[index].get_or_insert(value);
        }
    }
    Some(values)
}

/// Writes an object from quoted keys and JSON values.
pub(super) fn object<'a>(members: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let mut text = String::from("{");
    for (key, value) in members {
        // Reserve space for the closing brace too, so that appending it after a large value does
        // not double the buffer.
        text.reserve(key.len() + value.len() + 3);
        if text.len() > 1 {
            text.push(',');
        }
        text.extend([key, ":", value]);
    }
    text.push('}');
    text
}

/// Decodes a valid string literal to WTF-8, which is UTF-8 that can hold lone surrogates.
pub(super) fn unquote(quoted: &str) -> Cow<'_, [u8]> {
    let content = quoted.get(1..quoted.len().saturating_sub(1)).unwrap_or_default();
    if !content.contains('\\') {
        return content.as_bytes().into();
    }
    let decoded = serde_json::Deserializer::from_str(quoted).deserialize_bytes(Wtf8);
    decoded.map_or(content.as_bytes().into(), Cow::Owned)
}

/// Returns the content of a JSON string, in which lone surrogates stay escaped. Any other JSON
/// value is returned unchanged.
pub(super) fn to_text(value: &str) -> String {
    let content = value.starts_with('"').then(|| text::from_wtf8(&unquote(value)));
    content.flatten().unwrap_or_else(|| value.to_owned())
}

/// Removes unnecessary escapes from a string literal. A literal with a lone surrogate is returned
/// unchanged.
pub(super) fn normalize(quoted: &str) -> Cow<'_, str> {
    if !quoted.contains('\\') {
        return quoted.into();
    }
    str::from_utf8(&unquote(quoted)).map_or(quoted.into(), |content| string(content).into())
}

/// A serde visitor that reads a string as bytes, because `serde_json` allows lone surrogates only
/// in that mode.
struct Wtf8;

impl Visitor<'_> for Wtf8 {
    type Value = Vec<u8>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a string")
    }

    fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<Vec<u8>, E> {
        Ok(bytes.to_vec())
    }
}

/// A cursor over JSON that has already been validated.
struct Reader<'a> {
    text: &'a str,
    at: usize,
}

impl<'a> Reader<'a> {
    /// Starts at the opening brace. `None` if `text` is not a valid object.
    fn of_object(text: &'a str) -> Option<Self> {
        let mut reader = Self { text, at: 0 };
        (reader.next() == Some(b'{') && is_valid(text)).then_some(reader)
    }

    fn rest(&self) -> &'a [u8] {
        self.text.as_bytes().get(self.at..).unwrap_or_default()
    }

    /// Skips whitespace and peeks at the next byte.
    fn next(&mut self) -> Option<u8> {
        self.at += self.rest().iter().take_while(|byte| byte.is_ascii_whitespace()).count();
        self.rest().first().copied()
    }

    /// Like `next`, but first skips a comma if there is one.
    fn next_item(&mut self) -> Option<u8> {
        if self.next() == Some(b',') {
            self.at += 1;
        }
        self.next()
    }

    /// Returns the text from `begin` to the cursor.
    fn since(&self, begin: usize) -> &'a str {
        self.text.get(begin..self.at.min(self.text.len())).unwrap_or_default()
    }

    /// Consumes a string literal, including its quotes.
    fn quoted(&mut self) -> &'a str {
        let begin = self.at;
        self.at += 1;
        loop {
            match self.rest().first() {
                Some(b'\\') => self.at += 2,
                Some(b'"') | None => break,
                Some(_) => self.at += 1,
            }
        }
        self.at += 1;
        self.since(begin)
    }

    /// Consumes a value of any type.
    fn value(&mut self) -> &'a str {
        let (first, begin, mut depth) = (self.next(), self.at, 0_usize);
        match first {
            Some(b'"') => return self.quoted(),
            Some(b'{' | b'[') => {}
            _ => {
                let ends = |byte: &u8| byte.is_ascii_whitespace() || matches!(byte, b',' | b'}' | b']');
                self.at += self.rest().iter().take_while(|byte| !ends(byte)).count();
                return self.since(begin);
            }
        }
        while let Some(byte) = self.next() {
            match byte {
                b'"' => {
                    self.quoted();
                    continue;
                }
                b'{' | b'[' => depth += 1,
                b'}' | b']' => depth = depth.saturating_sub(1),
                _ => {}
            }
            self.at += 1;
            if depth == 0 {
                break;
            }
        }
        self.since(begin)
    }

    /// The next key of the current object, with its quotes. `None` at the closing brace.
    fn key(&mut self) -> Option<&'a str> {
        if self.next_item() != Some(b'"') {
            return None;
        }
        let key = self.quoted();
        // Skip the colon.
        self.next();
        self.at += 1;
        Some(key)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::Value;

    use super::*;
    use crate::scaling::assert_linear;

    /// Sorts an object. `sorted_object` always sets a member, so this helper sets one that sorts
    /// last and then removes it.
    fn sorted(text: &str) -> Option<String> {
        let last = "\u{10ffff}".repeat(5);
        let sorted = sorted_object(text, &Edit { remove: "remove", set: (&last, "0") })?;
        Some(sorted.replace(&format!(",\"{last}\":0"), "").replace(&format!("\"{last}\":0"), ""))
    }

    #[test]
    fn members_keep_order_and_formatting() {
        let text = r#" { "b" : 1.10, "a":{"y":[1e400 ,"}"],"x":null} ,"b":"\u4e2d\"","":true } "#;
        let expected = r#"{"b":1.10,"a":{"y":[1e400 ,"}"],"x":null},"b":"\u4e2d\"","":true}"#;
        assert_eq!(object(members(text).unwrap()), expected);
        assert_eq!(pick(text, ["b", "", "x"]), Some([Some("1.10"), Some("true"), None]));
        for other in ["", "[]", "1", "{", "{\"a\":}", "nonsense"] {
            assert!(members(other).is_none(), "{other}");
        }
        assert_eq!(members("{ }").unwrap().count(), 0);
    }

    #[test]
    fn sorting_is_recursive_and_preserves_numbers() {
        let text = r#"{"b":[{"d":1.0,"c":1e2},[],{}],"a":"\u4e2d\u001f\/","b":[{"d":12345678901234567890123,"c":-0}]}"#;
        let expected = "{\"a\":\"中\\u001f/\",\"b\":[{\"c\":-0,\"d\":12345678901234567890123}]}";
        assert_eq!(sorted(text).unwrap(), expected);
        let deep = format!("{{\"a\":{}{}}}", "[".repeat(100_000), "]".repeat(100_000));
        assert_eq!(sorted(&deep).unwrap(), deep);
    }

    #[test]
    fn lone_surrogates_survive_in_keys_and_values() {
        let text = r#"{"a":"line\n\"\ud83d","\ud83d":["\ude00\\"],"\ud83e":"\ud83d\ud83d\ude00"}"#;
        assert_eq!(sorted(text).unwrap(), text);
        assert_eq!(to_text(r#""line\n\"\ud83d\ud83d\ude00""#), "line\n\"\\ud83d😀");
    }

    #[test]
    fn object_with_too_many_members_is_left_unsorted() {
        let members: Vec<_> = (0..=sort::SORTED_MEMBERS).rev().map(|key| format!("\"{key}\":0")).collect();
        let text = format!("{{{}}}", members.join(","));
        assert!(sorted(&text).unwrap() == text);
    }

    #[test]
    fn reading_and_sorting_are_linear() {
        let keys = |count: usize| (0..count).rev().map(|key| format!("\"{key:06}\":0,")).collect::<String>();
        let shapes: [(&str, &dyn Fn(usize) -> String); 5] = [
            ("keys", &|count| format!("{{{}\"a\":0}}", keys(count))),
            ("equal keys", &|count| format!("{{{}\"a\":0}}", r#""\u0061":0,"#.repeat(count))),
            ("items", &|count| format!("{{\"a\":[{}0]}}", "0,".repeat(count))),
            ("escapes", &|count| format!("{{\"a\":\"{}\"}}", r"\ud83d\n".repeat(count))),
            ("depth", &|count| format!("{}0{}", r#"{"b":0,"a":"#.repeat(count), "}".repeat(count))),
        ];
        for (name, make) in shapes {
            assert_linear(name, 500, make, |text| {
                pick(text, ["a"]).unwrap();
                sorted(text).unwrap();
            });
        }
    }

    #[test]
    fn sorting_a_list_needs_no_memory_per_item() {
        let text = format!("{{\"a\":[{}0]}}", "0,".repeat(50_000));
        let edit = Edit { remove: "", set: ("b", "0") };
        let peak = allocation_counter::measure(|| drop(sorted_object(&text, &edit))).bytes_max;
        assert!(peak < 2 * text.len() as u64, "peak allocation too large: {peak} bytes");
    }

    fn any_json() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(Value::from),
            any::<i64>().prop_map(Value::from),
            ".{0,8}".prop_map(Value::from),
        ];
        leaf.prop_recursive(4, 32, 4, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
                prop::collection::btree_map(".{0,4}", inner, 0..4)
                    .prop_map(|members| members.into_iter().collect::<serde_json::Map<_, _>>().into()),
            ]
        })
    }

    proptest! {
        #[test]
        fn rewriting_preserves_json_value(value in prop::collection::btree_map(".{0,4}", any_json(), 0..4)) {
            let value: Value = value.into_iter().collect::<serde_json::Map<_, _>>().into();
            for text in [value.to_string(), serde_json::to_string_pretty(&value).unwrap()] {
                let rebuilt = object(members(&text).unwrap());
                prop_assert_eq!(&serde_json::from_str::<Value>(&rebuilt).unwrap(), &value);
                // `serde_json` sorts keys in the same order, so its output is the reference.
                prop_assert_eq!(sorted(&text).unwrap(), value.to_string());
            }
        }

        #[test]
        fn arbitrary_input_does_not_panic(text in ".{0,40}") {
            let _ = (members(&text).map(Iterator::count), sorted(&text));
        }
    }
}
