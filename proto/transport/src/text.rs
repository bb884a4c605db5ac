//! Reads text files, tolerating the byte-order marks and encodings that editors and shells produce.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};

use encoding_rs::Encoding;

use crate::limits;

/// Strips a UTF-8 byte-order mark, and converts UTF-16 with a byte-order mark (as PowerShell writes
/// it) to UTF-8. Anything else is returned unchanged.
#[must_use]
pub fn as_utf8(contents: Vec<u8>) -> Vec<u8> {
    let Some((encoding, mark)) = Encoding::for_bom(&contents) else { return contents };
    let decode = |bytes| encoding.decode_without_bom_handling_and_without_replacement(bytes);
    // Tolerate a trailing one-byte newline, which shells append regardless of the encoding.
    let text = decode(&contents[mark..]).or_else(|| decode(contents[mark..].strip_suffix(b"\n")?));
    text.map(|text| text.into_owned().into_bytes()).unwrap_or(contents)
}

/// Reads a file of at most `max_bytes` and converts it with [`as_utf8`].
///
/// # Errors
///
/// Fails if the file is unreadable or too large.
pub fn read_file(path: &Path, max_bytes: u64) -> io::Result<Vec<u8>> {
    let mut contents = Vec::new();
    File::open(path)?.take(max_bytes + 1).read_to_end(&mut contents)?;
    if contents.len() as u64 > max_bytes {
        return Err(io::Error::other(format!("the file is larger than {max_bytes} bytes")));
    }
    Ok(as_utf8(contents))
}

/// Reads a text file of at most 1 MiB.
///
/// # Errors
///
/// Fails if the file is unreadable, too large, or not valid UTF-8 or UTF-16.
pub fn read_text(path: &Path) -> io::Result<String> {
    read_text_up_to(path, limits::FILE_BYTES)
}

/// Reads a text file of at most `max_bytes`.
///
/// # Errors
///
/// Fails if the file is unreadable, too large, or not valid UTF-8 or UTF-16.
pub fn read_text_up_to(path: &Path, max_bytes: u64) -> io::Result<String> {
    let text = String::from_utf8(read_file(path, max_bytes)?);
    text.map_err(|_| io::Error::new(io::ErrorKind::InvalidData, "the file is not valid UTF-8 or UTF-16"))
}

/// Extracts the token from a token file, stripping any quotes and `Authorization: Bearer` prefix
/// that were copied along with it.
///
/// # Errors
///
/// Returns a description of the problem, which never includes the token.
pub fn token_in(text: &[u8]) -> Result<&str, &'static str> {
    let text = std::str::from_utf8(text).map_err(|_| "the file is not valid UTF-8 or UTF-16")?;
    let mut token = text.trim();
    loop {
        let before = token;
        let (first, rest) = token.split_once(char::is_whitespace).unwrap_or((token, ""));
        if ["authorization:", "bearer"].iter().any(|word| first.eq_ignore_ascii_case(word)) {
            token = rest.trim_start();
        }
        for quote in ['"', '\''] {
            let inner = token.strip_prefix(quote).and_then(|rest| rest.strip_suffix(quote));
            token = inner.map_or(token, str::trim);
        }
        if token == before {
            break;
        }
    }
    match token {
        "" => Err("the token is empty"),
        _ if token.contains(['\n', '\r']) => Err("the file has more than one line"),
        _ if token.starts_with('{') => Err("the file is JSON, but must contain only the token"),
        _ if !token.bytes().all(|byte| matches!(byte, b' '..=b'~')) => {
            Err("the token contains characters other than printable ASCII")
        }
        _ => Ok(token),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_with_bom_is_converted_to_utf8() {
        let utf16 = |unit: fn(u16) -> [u8; 2]| "\u{feff}é1".encode_utf16().flat_map(unit).collect::<Vec<_>>();
        for saved in ["\u{feff}é1".into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes), "é1".into()] {
            assert_eq!(as_utf8(saved), "é1".as_bytes());
        }
        assert_eq!(as_utf8(vec![0x30, 0x82]), [0x30, 0x82]);
        // A lone surrogate and a truncated file must not be converted to different text.
        for damaged in [&[0xff, 0xfe, 0x3d, 0xd8][..], &[0xff, 0xfe, b'a', 0, b'b']] {
            assert!(String::from_utf8(as_utf8(damaged.to_vec())).is_err());
        }
    }

    #[test]
    fn token_is_extracted_from_pasted_text() {
        for text in [
            "abc.d-e_f=",
            " abc.d-e_f=\r\n\r\n",
            "Bearer abc.d-e_f=\n",
            "\"abc.d-e_f=\"\n",
            "'Bearer abc.d-e_f='",
            "bearer \"abc.d-e_f=\"",
            "Authorization: Bearer abc.d-e_f=",
        ] {
            assert_eq!(token_in(text.as_bytes()), Ok("abc.d-e_f="), "{text:?}");
        }
        for (text, problem) in [
            ("", "empty"),
            ("Bearer \n", "empty"),
            ("\"\"", "empty"),
            ("one\ntwo", "one line"),
            ("{\"token\": \"a\"}", "JSON"),
            ("“abc”", "characters"),
        ] {
            assert!(token_in(text.as_bytes()).unwrap_err().contains(problem), "{text:?}");
        }
    }
}
