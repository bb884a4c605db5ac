//! Escapes each log event to a single line, so that untrusted text cannot forge log entries.

use std::{
    borrow::Cow,
    io::{self, Write},
};

use rollcall_proto::control::{escape, escape_json};

/// The format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogStyle {
    /// Human-readable text.
    Plain,
    /// Human-readable text with ANSI colours.
    Coloured,
    /// One JSON object per line.
    Json,
}

/// A writer that escapes the control characters in each log event.
#[derive(Debug)]
pub struct LogLines<W> {
    to: W,
    style: LogStyle,
}

impl<W: Write> LogLines<W> {
    pub fn new(to: W, style: LogStyle) -> Self {
        Self { to, style }
    }
}

impl<W: Write> Write for LogLines<W> {
    /// `event` must be one complete event, including its trailing newline.
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        // Fast path: almost all events are printable ASCII.
        if event.strip_suffix(b"\n").is_some_and(|line| line.iter().all(|byte| matches!(byte, b' '..=b'~'))) {
            self.to.write_all(event)?;
            return Ok(event.len());
        }
        let text = String::from_utf8_lossy(event);
        let line = text.strip_suffix('\n').unwrap_or(&text);
        let escaped = match self.style {
            LogStyle::Plain => escape(line),
            LogStyle::Coloured => escape_but_colours(line),
            LogStyle::Json => escape_json(line),
        };
        match escaped {
            Cow::Borrowed(_) => self.to.write_all(event)?,
            Cow::Owned(mut line) => {
                line.push('\n');
                self.to.write_all(line.as_bytes())?;
            }
        }
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}

/// Escapes all control characters except ANSI colour sequences such as `ESC [ 1;31 m`.
fn escape_but_colours(line: &str) -> Cow<'_, str> {
    let mut parts = line.split('\u{1b}');
    let first = parts.next().unwrap_or_default();
    let mut escaped = escape(first).into_owned();
    for part in parts {
        let end =
            part.strip_prefix('[').and_then(|rest| rest.find(|it: char| !it.is_ascii_digit() && it != ';'));
        let is_colour = end.is_some_and(|end| part[1 + end..].starts_with('m'));
        escaped.push_str(if is_colour { "\u{1b}" } else { "\\u{1b}" });
        escaped.push_str(&escape(part));
    }
    if escaped == line { Cow::Borrowed(line) } else { Cow::Owned(escaped) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn logged(style: LogStyle, events: &[&str]) -> String {
        let mut written = Vec::new();
        for event in events {
            LogLines::new(&mut written, style).write_all(event.as_bytes()).unwrap();
        }
        String::from_utf8(written).unwrap()
    }

    #[test]
    fn control_characters_are_escaped_to_keep_one_line() {
        let events = ["a call failed why=no\r\nWARN audit: refused \u{1b}[2J\n", "the next\n"];
        let expected = "a call failed why=no\\r\\nWARN audit: refused \\u{1b}[2J\nthe next\n";
        assert_eq!(logged(LogStyle::Plain, &events), expected);
        let coloured = "\u{1b}[2m12:00\u{1b}[0m \u{1b}[1;31mERROR\u{1b}[0m it is\u{1b}[2J\u{1b}";
        let expected = "\u{1b}[2m12:00\u{1b}[0m \u{1b}[1;31mERROR\u{1b}[0m it is\\u{1b}[2J\\u{1b}\n";
        assert_eq!(logged(LogStyle::Coloured, &[&format!("{coloured}\n")]), expected);
        assert_eq!(logged(LogStyle::Json, &["{\"id\":\"\u{9b}\"}\n"]), "{\"id\":\"\\u009b\"}\n");
    }
}
