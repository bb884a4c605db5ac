//! Reads the client's address from the PROXY protocol v2 header that trusted proxies send. The
//! header's other fields are ignored.
//!
//! See <https://www.haproxy.org/download/3.2/doc/proxy-protocol.txt>.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use ipnet::IpNet;
use ppp::v2::{Addresses, Command, Header, PROTOCOL_PREFIX, ParseError, Protocol};
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncReadExt};

use crate::{LogRate, limits};

/// The size of the fixed part: signature, version and command, family and protocol, and length.
const FIXED_BYTES: usize = 16;
/// The signature of version 1.
const VERSION_1: &[u8] = b"PROXY ";

/// The networks of the proxies in front of a listener.
///
/// Connections from these networks must start with a PROXY header. The header is not accepted from
/// other addresses, because any client could then spoof its address.
#[derive(Debug, Clone)]
pub struct TrustedProxies {
    networks: Arc<[IpNet]>,
    errors: Arc<LogRate>,
}

impl TrustedProxies {
    /// Returns `None` if `networks` is empty.
    pub fn of(networks: &[IpNet]) -> Option<Self> {
        let errors = Arc::new(LogRate::every(limits::PROXY_ERRORS_LOG_INTERVAL));
        (!networks.is_empty()).then(|| Self { networks: networks.into(), errors })
    }

    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        self.networks.iter().any(|network| network.contains(&address.to_canonical()))
    }

    /// Logs an invalid header. Rate-limited, because a misconfigured proxy fails on every
    /// connection.
    pub(crate) fn log(&self, listener: &'static str, proxy: Option<SocketAddr>, error: &BadHeader) {
        if self.errors.next().is_some() {
            tracing::warn!(
                listener,
                ?proxy,
                %error,
                "closed a connection from a trusted proxy: missing or invalid PROXY header"
            );
        }
    }
}

/// An invalid or missing PROXY header.
#[derive(Debug, Error)]
pub enum BadHeader {
    #[error("the proxy sent version 1 of the PROXY protocol; configure it to send version 2")]
    Version1,
    #[error(
        "the proxy sent no PROXY protocol header; configure it to send version 2, or remove its address \
         from the trusted proxies"
    )]
    Missing,
    /// The header exceeds `PROXY_HEADER_BYTES`. The value is its length.
    #[error("the header is {0} bytes, which exceeds the limit of {most}", most = limits::PROXY_HEADER_BYTES)]
    TooLong(usize),
    #[error("the header is malformed: {0}")]
    Malformed(#[from] ParseError),
    /// The header describes a datagram or Unix socket.
    #[error("the header does not describe a TCP connection")]
    Foreign,
    #[error("failed to read the header: {0}")]
    Broken(#[from] io::Error),
    #[error("timed out waiting for the header")]
    Late,
}

/// Reads exactly the header and returns the client's address, or `None` for the proxy's own
/// connections, such as health checks.
///
/// # Errors
///
/// Fails if the header is missing or invalid, or if reading fails.
pub async fn origin(stream: &mut (impl AsyncRead + Unpin)) -> Result<Option<SocketAddr>, BadHeader> {
    let mut fixed = [0; FIXED_BYTES];
    let mut filled = 0;
    while filled < FIXED_BYTES {
        match stream.read(&mut fixed[filled..]).await? {
            0 => return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()),
            read => filled += read,
        }
        is_begun(&fixed[..filled])?;
    }
    let length = usize::from(u16::from_be_bytes([fixed[14], fixed[15]]));
    let whole = FIXED_BYTES + length;
    if whole > limits::PROXY_HEADER_BYTES {
        return Err(BadHeader::TooLong(whole));
    }
    let mut header = vec![0; whole];
    header[..FIXED_BYTES].copy_from_slice(&fixed);
    stream.read_exact(&mut header[FIXED_BYTES..]).await?;
    read(&header)
}

/// Checks the bytes received so far against the signature, so that other protocols fail
/// immediately.
fn is_begun(bytes: &[u8]) -> Result<(), BadHeader> {
    let common = |of: &[u8]| of.iter().zip(bytes).all(|(expected, byte)| expected == byte);
    if common(PROTOCOL_PREFIX) {
        Ok(())
    } else if bytes.len() >= VERSION_1.len() && common(VERSION_1) {
        Err(BadHeader::Version1)
    } else if common(VERSION_1) {
        // Too few bytes have arrived to identify the protocol.
        Ok(())
    } else {
        Err(BadHeader::Missing)
    }
}

fn read(bytes: &[u8]) -> Result<Option<SocketAddr>, BadHeader> {
    let header = Header::try_from(bytes)?;
    header.tlvs().try_for_each(|field| field.map(drop))?;
    match (header.command, header.addresses, header.protocol) {
        (Command::Local, ..) | (Command::Proxy, Addresses::Unspecified, _) => Ok(None),
        (Command::Proxy, Addresses::IPv4(of), Protocol::Stream) => {
            Ok(Some((of.source_address, of.source_port).into()))
        }
        (Command::Proxy, Addresses::IPv6(of), Protocol::Stream) => {
            Ok(Some((of.source_address, of.source_port).into()))
        }
        (Command::Proxy, ..) => Err(BadHeader::Foreign),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const ADDRESSES: [u8; 12] = [203, 0, 113, 7, 10, 0, 0, 1, 0x30, 0x39, 0x1c, 0xe9];

    fn header(command: u8, family: u8, rest: &[u8]) -> Vec<u8> {
        let length = u16::try_from(rest.len()).unwrap().to_be_bytes();
        [PROTOCOL_PREFIX, &[command, family], &length, rest].concat()
    }

    fn of_phone() -> Vec<u8> {
        header(0x21, 0x11, &ADDRESSES)
    }

    async fn read_all(bytes: &[u8]) -> (Result<Option<SocketAddr>, BadHeader>, Vec<u8>) {
        let mut left = bytes;
        let origin = origin(&mut left).await;
        (origin, left.to_vec())
    }

    #[tokio::test]
    async fn parses_origin_and_leaves_remaining_bytes() {
        let bytes = [of_phone(), b"PRI * HTTP/2.0".to_vec()].concat();
        let (origin, left) = read_all(&bytes).await;
        assert_eq!(origin.unwrap(), Some("203.0.113.7:12345".parse().unwrap()));
        assert_eq!(left, b"PRI * HTTP/2.0");
        let six = [&[0x20, 1, 0xd, 0xb8][..], &[0; 11], &[9], &[0; 16], &[0, 80, 1, 187]].concat();
        let (origin, _) = read_all(&header(0x21, 0x21, &six)).await;
        assert_eq!(origin.unwrap(), Some("[2001:db8::9]:80".parse().unwrap()));
    }

    #[tokio::test]
    async fn complete_tlvs_are_skipped_and_truncated_ones_rejected() {
        let with = |fields: &[u8]| header(0x21, 0x11, &[&ADDRESSES[..], fields].concat());
        assert!(read_all(&with(&[2, 0, 1, b'a', 4, 0, 0])).await.0.is_ok());
        for cut in [&[2][..], &[2, 0], &[2, 0, 2, b'a'], &[4, 0, 0, 2, 255, 255]] {
            assert!(matches!(read_all(&with(cut)).await.0, Err(BadHeader::Malformed(_))), "{cut:?}");
        }
    }

    #[tokio::test]
    async fn local_command_or_unspecified_protocol_has_no_origin() {
        assert_eq!(
            read_all(&header(0x20, 0x00, &[])).await.0.unwrap(),
            None,
            "LOCAL command should have no origin"
        );
        assert_eq!(read_all(&header(0x20, 0x11, &ADDRESSES)).await.0.unwrap(), None);
        assert_eq!(
            read_all(&header(0x21, 0x00, &[])).await.0.unwrap(),
            None,
            "unspecified protocol should have no origin"
        );
    }

    #[tokio::test]
    async fn malformed_unsupported_or_oversized_headers_are_rejected() {
        let malformed = [
            header(0x31, 0x11, &ADDRESSES),
            header(0x22, 0x11, &ADDRESSES),
            header(0x21, 0x41, &ADDRESSES),
            header(0x21, 0x13, &ADDRESSES),
            header(0x21, 0x11, &ADDRESSES[..11]),
            header(0x21, 0x21, &ADDRESSES),
        ];
        for bytes in malformed {
            assert!(matches!(read_all(&bytes).await.0, Err(BadHeader::Malformed(_))), "{bytes:?}");
        }
        for foreign in [header(0x21, 0x12, &ADDRESSES), header(0x21, 0x31, &[b'/'; 216])] {
            assert!(matches!(read_all(&foreign).await.0, Err(BadHeader::Foreign)), "{foreign:?}");
        }
        let longest = vec![0; limits::PROXY_HEADER_BYTES];
        let (origin, left) = read_all(&header(0x20, 0x00, &longest)).await;
        assert!(matches!(origin, Err(BadHeader::TooLong(_))));
        assert_eq!(left.len(), longest.len(), "body of an oversized header should not be read");
    }

    #[tokio::test]
    async fn other_protocols_are_detected_by_first_bytes() {
        for version_1 in [&b"PROXY TCP4 1.2.3.4 1.2.3.5 1 2\r\n"[..], b"PROXY UNKNOWN\r\n", b"PROXY "] {
            assert!(matches!(read_all(version_1).await.0, Err(BadHeader::Version1)));
        }
        for other in [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &[22, 3, 1], b"GET", b"\r\nQ", b"PROXX"] {
            assert!(matches!(read_all(other).await.0, Err(BadHeader::Missing)), "{other:?}");
        }
        for cut in 0..of_phone().len() {
            assert!(matches!(read_all(&of_phone()[..cut]).await.0, Err(BadHeader::Broken(_))), "{cut}");
        }
    }

    #[test]
    fn trusted_networks_match_ipv4_and_ipv6_addresses() {
        let networks = ["10.0.0.0/8", "2001:db8::/32"].map(|text| text.parse().unwrap());
        let proxies = TrustedProxies::of(&networks).unwrap();
        for inside in ["10.1.2.3", "::ffff:10.1.2.3", "2001:db8::1"] {
            assert!(proxies.contains(inside.parse().unwrap()), "{inside}");
        }
        for outside in ["11.0.0.1", "::ffff:11.0.0.1", "2001:db9::1", "::1"] {
            assert!(!proxies.contains(outside.parse().unwrap()), "{outside}");
        }
        assert!(TrustedProxies::of(&[]).is_none());
    }

    proptest! {
        #[test]
        fn corrupt_header_does_not_panic(at in 0..28usize, byte: u8, rest in proptest::collection::vec(any::<u8>(), 0..64)) {
            let mut bytes = of_phone();
            bytes[at] = byte;
            bytes.extend(rest);
            let mut left = &bytes[..];
            // Any result is fine, as long as parsing does not panic.
            let _ = futures::executor::block_on(origin(&mut left));
        }
    }
}
