//! Converts an imported file to text.
//!
//! Only a byte-order mark or the user selects an encoding other than UTF-8. A device list has too few
//! non-ASCII characters to tell code pages apart, and a wrong guess would store wrong labels.

use encoding_rs::{Encoding, UTF_8};

/// The first bytes of `.xlsx` and `.ods` files, and of `.xls` files.
const WORKBOOK_SIGNATURES: [&[u8]; 2] = [b"PK\x03\x04", b"\xd0\xcf\x11\xe0"];

/// Parses the value of `--encoding`.
pub fn encoding(name: &str) -> Result<&'static Encoding, &'static str> {
    Encoding::for_label_no_replacement(name.as_bytes())
        .ok_or("expected an encoding such as windows-1252, gbk or utf-16le")
}

pub(super) fn decode(bytes: &[u8], given: Option<&'static Encoding>) -> Result<String, String> {
    if WORKBOOK_SIGNATURES.iter().any(|signature| bytes.starts_with(signature)) {
        return Err("this is a workbook or an archive: save the sheet as \"CSV UTF-8\"".to_owned());
    }
    let (text, encoding, is_malformed) = given.unwrap_or(UTF_8).decode(bytes);
    let is_invalid = |char| char == '\0' || (is_malformed && char == char::REPLACEMENT_CHARACTER);
    match text.lines().position(|line| line.contains(is_invalid)) {
        None => Ok(text.into_owned()),
        Some(index) => Err(format!(
            "line {} is not valid {}: save the file as \"CSV UTF-8\", or name its encoding with --encoding, \
             such as windows-1252 for Western European text",
            index + 1,
            encoding.name()
        )),
    }
}

#[cfg(test)]
mod tests {
    use encoding_rs::{GBK, WINDOWS_1250, WINDOWS_1251, WINDOWS_1252};

    use super::*;

    #[test]
    fn unicode_needs_no_option() {
        let text = "id\nGröße 5 € \u{fffd}";
        let marked = format!("\u{feff}{text}");
        let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(decode(text.as_bytes(), None).as_deref(), Ok(text));
        for bytes in [marked.as_bytes(), &utf16] {
            assert_eq!(decode(bytes, None).as_deref(), Ok(text));
            assert_eq!(decode(bytes, Some(GBK)).as_deref(), Ok(text));
        }
    }

    #[test]
    fn other_encodings_must_be_named() {
        for (encoding, text) in [
            (GBK, "id\n杭州"),
            (WINDOWS_1250, "id\nŁódź"),
            (WINDOWS_1251, "id\nМосква"),
            (WINDOWS_1252, "id\nLiège"),
        ] {
            let bytes = encoding.encode(text).0;
            assert!(decode(&bytes, None).unwrap_err().starts_with("line 2 is not valid UTF-8"));
            assert_eq!(decode(&bytes, Some(encoding)).as_deref(), Ok(text));
        }
        assert!(decode(b"i\0d\0", None).unwrap_err().contains("--encoding"));
        assert!(decode(b"PK\x03\x04", None).unwrap_err().contains("workbook"));
    }
}
