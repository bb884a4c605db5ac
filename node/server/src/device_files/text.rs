//! Determines the encoding of an imported file.

use encoding_rs::{Encoding, UTF_8, WINDOWS_1252};

/// The first bytes of `.xlsx` and `.ods` files, and of `.xls` files.
const WORKBOOK_SIGNATURES: [&[u8]; 2] = [b"PK\x03\x04", b"\xd0\xcf\x11\xe0"];

/// Parses the value of `--encoding`.
pub fn encoding(name: &str) -> Result<&'static Encoding, &'static str> {
    Encoding::for_label_no_replacement(name.as_bytes())
        .ok_or("expected an encoding such as windows-1252, gbk or utf-16le")
}

pub(super) fn decode(
    bytes: &[u8],
    given: Option<&'static Encoding>,
    notes: &mut Vec<String>,
) -> Result<String, String> {
    if WORKBOOK_SIGNATURES.iter().any(|signature| bytes.starts_with(signature)) {
        return Err("this is a workbook or an archive: save the sheet as \"CSV UTF-8\"".to_owned());
    }
    let declared = Encoding::for_bom(bytes).map(|(encoding, _)| encoding).or(given);
    let encoding = match (declared, std::str::from_utf8(bytes)) {
        (Some(encoding), _) => encoding,
        (None, Ok(_)) => UTF_8,
        (None, Err(_)) if is_western(bytes) => {
            notes.push(
                "the file is not UTF-8, so it is read as windows-1252; --encoding overrides this".to_owned(),
            );
            WINDOWS_1252
        }
        (None, Err(error)) => {
            let line = bytes[..error.valid_up_to()].split(|byte| *byte == b'\n').count();
            return Err(format!(
                "line {line} is not valid UTF-8: save the file as \"CSV UTF-8\", or name its encoding with \
                 --encoding"
            ));
        }
    };
    let (text, is_malformed) = encoding.decode_with_bom_removal(bytes);
    if is_malformed || text.contains('\0') {
        return Err(format!(
            "the file is not text in {}: save it as \"CSV UTF-8\", or name its encoding with --encoding",
            encoding.name()
        ));
    }
    Ok(text.into_owned())
}

/// Returns whether the non-ASCII bytes look like Western European text, in which they occur singly,
/// or in pairs next to an ASCII letter. Other scripts produce longer runs, and a file that contains
/// valid UTF-8 sequences is damaged UTF-8.
///
/// A statistical detector such as `chardetng` fails on files with few non-ASCII values. It takes `Liège`
/// for windows-1250 and, with a hint for Western Europe, `Лима` and `巴黎` for windows-1252.
fn is_western(bytes: &[u8]) -> bool {
    let mut at = 0_usize;
    bytes.chunk_by(|a, b| a.is_ascii() == b.is_ascii()).all(|run| {
        let neighbours = [at.checked_sub(1), Some(at + run.len())];
        at += run.len();
        let is_in_word =
            neighbours.iter().flatten().any(|at| bytes.get(*at).is_some_and(u8::is_ascii_alphabetic));
        run.is_ascii()
            || run.len() == 1
            || (run.len() == 2 && is_in_word && std::str::from_utf8(run).is_err())
    })
}

#[cfg(test)]
mod tests {
    use encoding_rs::{GBK, WINDOWS_1251};

    use super::*;

    fn decode(bytes: &[u8], given: Option<&'static Encoding>) -> Result<String, String> {
        super::decode(bytes, given, &mut Vec::new())
    }

    #[test]
    fn common_encodings_are_detected() {
        let text = "id\nGröße 5 €";
        let utf16: Vec<u8> =
            "\u{feff}".encode_utf16().chain(text.encode_utf16()).flat_map(u16::to_le_bytes).collect();
        for bytes in
            [text.as_bytes(), format!("\u{feff}{text}").as_bytes(), &utf16, &WINDOWS_1252.encode(text).0]
        {
            assert_eq!(decode(bytes, None).as_deref(), Ok(text));
        }
    }

    #[test]
    fn other_encodings_must_be_named() {
        for (encoding, text) in [(GBK, "id\n杭州"), (WINDOWS_1251, "id\nМосква")] {
            let bytes = encoding.encode(text).0;
            assert!(decode(&bytes, None).unwrap_err().starts_with("line 2 is not valid UTF-8"));
            assert_eq!(decode(&bytes, Some(encoding)).as_deref(), Ok(text));
        }
        assert!(decode(b"i\0d\0", None).unwrap_err().contains("--encoding"));
        assert!(decode(b"PK\x03\x04", None).unwrap_err().contains("workbook"));
    }
}
