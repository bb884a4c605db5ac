//! Detects the protocol of a connection from its first bytes.

use super::packet::MAGIC;

/// The protocol of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    /// HTTP of any version, WebSockets included.
    Http,
    /// Sekiro's binary protocol.
    Packets,
    Unknown,
}

/// The prefixes of HTTP connections: a method and the start of a path, or the HTTP/2 preface.
const HTTP: [&[u8]; 9] = [
    b"GET /",
    b"POST /",
    b"PUT /",
    b"HEAD /",
    b"OPTIONS /",
    b"PATCH /",
    b"DELETE /",
    b"TRACE /",
    b"PRI * HTTP/2.0",
];

impl Protocol {
    pub(super) fn of(first: [u8; 8]) -> Self {
        let begins = |text: &&[u8]| text.iter().zip(&first).all(|(expected, byte)| expected == byte);
        match first {
            MAGIC => Self::Packets,
            _ if HTTP.iter().any(begins) => Self::Http,
            _ => Self::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn protocol_is_detected_from_first_eight_bytes() {
        for (first, protocol) in [
            (b"sekiro01", Protocol::Packets),
            (b"GET / HT", Protocol::Http),
            (b"OPTIONS ", Protocol::Http),
            (b"PRI * HT", Protocol::Http),
            (b"sekiro02", Protocol::Unknown),
            (b"GET http", Protocol::Unknown),
            (b"get / HT", Protocol::Unknown),
            (b"SSH-2.0-", Protocol::Unknown),
        ] {
            assert_eq!(Protocol::of(*first), protocol, "{}", String::from_utf8_lossy(first));
        }
    }
}
