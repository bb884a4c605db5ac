//! Accepts the unescaped characters in URLs that Sekiro's HTTP server tolerates and hyper refuses.
//!
//! Scripts put JSON into a query without escaping it. Only the first request of a connection is
//! rewritten: that covers curl and Python's `urllib`, whereas clients that reuse connections escape
//! their URLs themselves.

use percent_encoding::percent_encode_byte;
use rollcall_transport::Connection;
use tokio::io::AsyncReadExt;

/// Reads a connection's first line, up to about `max_bytes`, escapes it, and pushes it back for
/// hyper to read.
pub(super) async fn escape_first(mut connection: Connection, max_bytes: usize) -> Option<Connection> {
    let mut received = Vec::with_capacity(1024);
    loop {
        let searched = received.len();
        let read = connection.read_buf(&mut received).await.ok()?;
        // Pass on a truncated or overlong line too, so that hyper reports the error.
        if read == 0 || received.len() >= max_bytes || received[searched..].contains(&b'\n') {
            return Some(connection.unread(escape_line(&received).into()));
        }
    }
}

fn escape_line(received: &[u8]) -> Vec<u8> {
    let (line, rest) = received.split_at(received.iter().take_while(|byte| **byte != b'\n').count());
    let mut escaped = Vec::with_capacity(received.len());
    for &byte in line {
        match byte {
            b'"' | b'<' | b'>' | 0x80.. => escaped.extend_from_slice(percent_encode_byte(byte).as_bytes()),
            _ => escaped.push(byte),
        }
    }
    escaped.extend_from_slice(rest);
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_request_line_is_escaped() {
        let escaped = escape_line(b"GET /?a={\"x\":\"<\xd6>\"}&b=%41 HTTP/1.1\r\nif-match: \"1\"\r\n");
        assert_eq!(escaped, b"GET /?a={%22x%22:%22%3C%D6%3E%22}&b=%41 HTTP/1.1\r\nif-match: \"1\"\r\n");
    }
}
