//! Keeps the bytes of a device's reply from controlling the operator's terminal.

use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;

use rollcall_proto::control::escape_lines;

use super::blocking::Blocking;

/// Writes a reply that may arrive in pieces. On a terminal, control characters other than line
/// endings and tabs are escaped, and so is invalid UTF-8. Any other destination gets the exact bytes.
pub(super) struct ReplyWriter<W> {
    out: W,
    is_terminal: bool,
    /// The end of the previous piece, if it was part of a character or of a CRLF.
    held: Vec<u8>,
}

impl<W: AsFd + IsTerminal> ReplyWriter<Blocking<W>> {
    pub(super) fn new(out: W) -> Self {
        Self { is_terminal: out.is_terminal(), out: Blocking(out), held: Vec::new() }
    }
}

impl<W: Write> ReplyWriter<W> {
    pub(super) fn write(&mut self, piece: &[u8]) -> io::Result<()> {
        if !self.is_terminal {
            return self.out.write_all(piece);
        }
        self.held.extend_from_slice(piece);
        let unfinished = match self.held.utf8_chunks().last() {
            Some(chunk) if chunk.invalid().is_empty() => usize::from(chunk.valid().ends_with('\r')),
            Some(chunk) => chunk.invalid().len(),
            None => 0,
        };
        let rest = self.held.split_off(self.held.len() - unfinished);
        self.out.write_all(escaped(&std::mem::replace(&mut self.held, rest)).as_bytes())
    }

    /// Writes what is held back at the end of the reply.
    pub(super) fn finish(mut self) -> io::Result<()> {
        self.out.write_all(escaped(&self.held).as_bytes())?;
        self.out.flush()
    }
}

fn escaped(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(&escape_lines(&chunk.valid().replace("\r\n", "\n")));
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    const REPLY: &[u8] = b"gr\xc3\xb6\xc3\x9fe\t1\r\n\x1b]52;c;aGk=\x07\xc2\x9b2J\x9b\rend\xe2\x82";

    fn written(is_terminal: bool, piece_bytes: usize) -> Vec<u8> {
        let mut out = Vec::new();
        let mut writer = ReplyWriter { out: &mut out, is_terminal, held: Vec::new() };
        REPLY.chunks(piece_bytes).for_each(|piece| writer.write(piece).unwrap());
        writer.finish().unwrap();
        out
    }

    #[test]
    fn terminal_gets_the_same_text_however_the_reply_is_split() {
        let expected = concat!("größe\t1\n", r"\u{1b}]52;c;aGk=\u{7}\u{9b}2J\x9b\rend\xe2\x82");
        for piece_bytes in 1..=REPLY.len() {
            assert_eq!(String::from_utf8(written(true, piece_bytes)).unwrap(), expected, "{piece_bytes}");
        }
    }

    #[test]
    fn pipe_gets_the_exact_bytes() {
        assert_eq!(written(false, 3), REPLY);
    }
}
